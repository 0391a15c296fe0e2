"""The entry point of the command `coord` and of `python -m coord`."""

import sys

from coord.host import unix

SERVER_EXTRA = frozenset({"click", "h11", "lmdb", "prompt_toolkit", "rich"})
"""The modules that the commands need and the client library does not."""


def main() -> None:
    """Run the command line. SIGHUP stays blocked until the command has decided how to handle it."""
    if unix.IS_HERE:
        unix.pthread_sigmask(unix.SIG_BLOCK, {unix.SIGHUP})
    try:
        from coord.cli.main import main as run

        run()
    except ModuleNotFoundError as error:
        if (missing := (error.name or "").partition(".")[0]) not in SERVER_EXTRA:
            raise
        sys.exit(
            f"coord: this command needs the extra `server`, whose package {missing} is not"
            f" installed. Run: {sys.executable} -m pip install 'coord[server]'"
        )


if __name__ == "__main__":
    main()
