"""`coord lock` and `coord elect PATH -- COMMAND`: their command lines; `hold` does the work."""

import os
import socket
from collections.abc import Callable
from typing import Any, Final, Literal

import click

from coord.cli.console import NOT_YET, in_seconds
from coord.cli.servers import hosts_option
from coord.lazy import lasting_imports

LAYOUTS: Final = ("coord", "kazoo", "curator", "zk")
"""The values of `client.LayoutName`."""


def default_data() -> str:
    """Return what others see of the holder when it says nothing of itself."""
    return f"{socket.gethostname()}:{os.getpid()}"


_OPTIONS: Final = (
    hosts_option,
    click.option(
        "--wait/--no-wait",
        default=True,
        show_default=True,
        help=f"Whether to wait while another holds it, or to end with status {NOT_YET}.",
    ),
    click.option(
        "--session-timeout",
        show_default="COORD_SESSION_TIMEOUT, else 10",
        metavar="TIME",
        callback=in_seconds("s"),
        help="Time after which the servers give up a holder that is silent.",
    ),
    click.option(
        "--data",
        default=default_data,
        show_default="HOST:PID",
        help="What others see of the holder.",
    ),
    click.option(
        "--layout",
        default="coord",
        show_default=True,
        type=click.Choice(LAYOUTS),
        help="Whose contenders to contend with: programs that use the same exclude each other.",
    ),
    click.argument("path"),
    click.argument("command", nargs=-1, type=click.UNPROCESSED, required=True),
)


def held_options(command: Callable[..., None]) -> Callable[..., None]:
    """Give a function the command line of what holds something."""
    for option in reversed(_OPTIONS):
        option(command)
    return command


def _hold(what: Literal["lock", "lead"], prefix: str, options: dict[str, Any]) -> None:
    with lasting_imports():
        from coord.cli.hold import Holding, Wanted

    Holding(Wanted(what, prefix, **options)).main()


@click.command()
@held_options
def lock(**options: Any) -> None:
    """Run COMMAND while holding the lock PATH.

    COMMAND finds COORD_LOCK_TOKEN, the fencing token, COORD_LOCK_PATH, COORD_LOCK_ZNODE, the znode
    that a transaction should check, and COORD_HOSTS in its environment. It runs in a process group
    of its own, which gets the signals HUP, INT, QUIT, TERM, USR1 and USR2 sent to this process.
    What it leaves running there is ended before the lock is released.

    When the lock is lost, or cannot be proved any longer, the group gets SIGTERM, and SIGKILL
    before the servers can give the lock to another: also if this process is stopped or killed.

    Exit status: that of COMMAND, 128 + n when signal n ended it; 69 when the lock was lost or no
    server answers, 75 when another holds it (with --no-wait), 1 when the servers refuse, 2 for
    wrong usage, 126 or 127 when COMMAND cannot be started.
    """
    _hold("lock", "COORD_LOCK", options)


@click.command()
@held_options
def elect(**options: Any) -> None:
    """Run COMMAND while leading at PATH. Those who observe PATH see --data.

    COMMAND finds COORD_TERM_TOKEN, a number greater than that of every leader before,
    COORD_TERM_PATH, COORD_TERM_ZNODE, the znode that a transaction should check, and COORD_HOSTS in
    its environment. All else, signals, the end of a term that was lost and the exit status, is as
    with `coord lock`. When COMMAND ends, so does the term.
    """
    _hold("lead", "COORD_TERM", options)
