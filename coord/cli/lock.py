"""The options of `coord lock` and `coord elect`. The module `hold` does the work."""

import os
import socket
from typing import Any, Final, Literal

import click

from coord.cli.console import NOT_YET
from coord.cli.options import combined, command_argument, duration_option, option
from coord.cli.servers import hosts_option
from coord.lazy import lasting_imports

LAYOUTS: Final = ("coord", "kazoo", "curator", "zk")
"""The values of `client.LayoutName`."""


_options = combined(
    hosts_option,
    option(
        "--wait/--no-wait", default=True, help=f"If PATH is taken: wait, or exit with {NOT_YET}."
    ),
    duration_option(
        "--session-timeout",
        show_default="COORD_SESSION_TIMEOUT, else 10",
        help="The servers release PATH if they hear nothing from this process for this long.",
    ),
    option(
        "--data",
        default=lambda: f"{socket.gethostname()}:{os.getpid()}",
        show_default="HOST:PID",
        help="The text by which other clients see who holds PATH.",
    ),
    option(
        "--layout",
        default="coord",
        type=click.Choice(LAYOUTS),
        help="Name the znodes as this library does, to share PATH with programs that use it.",
    ),
    click.argument("path"),
    command_argument(required=True),
)


def _hold(what: Literal["lock", "lead"], options: dict[str, Any]) -> None:
    with lasting_imports():
        from coord.cli.hold import Holding

    Holding(what=what, **options).main()


@click.command()
@_options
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
    _hold("lock", options)


@click.command()
@_options
def elect(**options: Any) -> None:
    """Run COMMAND while being the leader of the election at PATH. Observers of PATH see --data.

    COMMAND's environment has COORD_TERM_TOKEN (greater than that of every earlier leader),
    COORD_TERM_PATH, COORD_TERM_ZNODE (the znode that a transaction should check) and COORD_HOSTS.
    The term ends when COMMAND exits. Signals, a lost term and the exit status are handled as in
    `coord lock`.
    """
    _hold("lead", options)
