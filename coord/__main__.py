"""Where the command `coord` begins, and `python -m coord`."""

import signal


def main() -> None:
    """Run the command line; SIGHUP waits until that knows whether the command is a service."""
    signal.pthread_sigmask(signal.SIG_BLOCK, {signal.SIGHUP})
    from coord.cli.main import main as run

    run()


if __name__ == "__main__":
    main()
