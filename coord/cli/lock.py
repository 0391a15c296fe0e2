"""The options of `coord lock` and `coord elect`. The module `hold` does the work."""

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

    COMMAND's environment has COORD_LOCK_TOKEN (the fencing token), COORD_LOCK_PATH,
    COORD_LOCK_ZNODE (the znode that a transaction should check) and COORD_HOSTS. COMMAND runs in
    its own process group, to which the signals HUP, INT, QUIT, TERM, USR1 and USR2 are forwarded.
    Processes left in that group are ended before the lock is released.

    If the lock is lost, or no server confirms it in time, the group gets SIGTERM. It gets SIGKILL
    before another client can get the lock, even if `coord lock` is stopped or killed.

    Exit status: that of COMMAND, or 128 + n after signal n; 1 the servers refuse; 2 wrong usage; 69
    the lock was lost, or no server answers; 75 the lock is taken (with --no-wait); 126 or 127
    COMMAND cannot be started.
    """
    _hold("lock", "COORD_LOCK", options)


@click.command()
@held_options
def elect(**options: Any) -> None:
    """Run COMMAND while being the leader of the election at PATH. Observers of PATH see --data.

    COMMAND's environment has COORD_TERM_TOKEN (greater than that of every earlier leader),
    COORD_TERM_PATH, COORD_TERM_ZNODE (the znode that a transaction should check) and COORD_HOSTS.
    The term ends when COMMAND exits. Signals, a lost term and the exit status are handled as in
    `coord lock`.
    """
    _hold("lead", "COORD_TERM", options)
