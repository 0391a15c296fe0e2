"""Where the command `coord` begins, and `python -m coord`."""

from coord import unix


def main() -> None:
    """Run the command line; SIGHUP waits until that knows whether the command is a service."""
    if unix.IS_HERE:
        unix.pthread_sigmask(unix.SIG_BLOCK, {unix.SIGHUP})
    from coord.cli.main import main as run

    run()


if __name__ == "__main__":
    main()
