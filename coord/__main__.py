"""The entry point of the command `coord` and of `python -m coord`."""

from coord import unix


def main() -> None:
    """Run the command line. SIGHUP stays blocked until the command has decided how to handle it."""
    if unix.IS_HERE:
        unix.pthread_sigmask(unix.SIG_BLOCK, {unix.SIGHUP})
    from coord.cli.main import main as run

    run()


if __name__ == "__main__":
    main()
