"""The options of `coord lock` and `coord elect`. The module `hold` does the work."""

import os
import socket
from typing import Any, Final, Literal

import click

from coord.base.lazy import lasting_imports
from coord.base.text.duration import seconds_of
from coord.cli.connecting import hosts_option
from coord.cli.options import (
    LeadingOption,
    WithChild,
    combined,
    command_argument,
    duration_option,
    option,
    parsed,
)
from coord.cli.output import NOT_YET

LAYOUTS: Final = ("coord", "kazoo", "curator", "zk")
"""The values of `client.LayoutName`."""


def _timeout(text: str) -> float:
    """Parse --timeout. A negative time, such as a script's passed deadline, tries once."""
    seconds = seconds_of(text.removeprefix("-"))
    return 0.0 if text.startswith("-") else seconds


_options = combined(
    hosts_option,
    option(
        "--wait/--no-wait", default=True, help=f"If PATH is taken: wait, or exit with {NOT_YET}."
    ),
    option(
        "--skip", is_flag=True, help="If PATH is taken, print nothing and exit with 0: for cron."
    ),
    option(
        "--timeout",
        metavar="TIME",
        callback=parsed(_timeout),
        help=f"Wait for PATH this long, then exit with {NOT_YET}. 0 tries once.",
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
        help="The holder's name, as `coord locks` and other clients show it.",
    ),
    option(
        "--layout",
        default="coord",
        type=click.Choice(LAYOUTS),
        help=(
            "Name the znodes only as this library does; zk is go-zookeeper. The default shares"
            " PATH with kazoo and Curator. With another layout, a third library can hold PATH too."
        ),
    ),
    click.argument("path"),
    command_argument(required=True, metavar="-- COMMAND..."),
)


def _refuse_beside_limit(options: dict[str, Any]) -> None:
    if options["at_least"] is not None:
        raise click.UsageError(
            "--limit and --at-least exclude each other, because a permit ends with its process:"
            " give only one of them"
        )
    if options["layout"] not in ("coord", "kazoo"):
        raise click.UsageError(
            f"--limit does not work with --layout {options['layout']}, because that library stores"
            " no limit on the servers: omit --layout"
        )


def _hold(what: Literal["lock", "lead"], options: dict[str, Any]) -> None:
    if options["timeout"] and (options["skip"] or not options["wait"]):
        once = "--skip" if options["skip"] else "--no-wait"
        raise click.UsageError(f"{once} and --timeout exclude each other: give only one of them")
    if (at_least := options.get("at_least")) is not None:
        if not 1 <= at_least <= seconds_of("7d"):
            raise click.UsageError(f"--at-least must be from 1s to 7d, not {at_least:g}s")
        if options["layout"] != "coord":
            raise click.UsageError("--at-least works only in the default layout: omit --layout")
    if options.get("limit") is not None:
        _refuse_beside_limit(options)
    with lasting_imports():
        from coord.cli.locks.hold import Holding

    Holding(what=what, **options).main()


@click.command(cls=WithChild)
@duration_option(
    "--at-least",
    help="Keep PATH taken this long after COMMAND's start, even if it ends or this host dies."
    " Stay well below cron's period, such as 4m for a job every 5 minutes: with the full period,"
    " every second run is skipped.",
)
@option(
    "--limit",
    cls=LeadingOption,
    metavar="N",
    type=click.IntRange(min=1),
    help="Let up to N commands hold PATH at once, as a semaphore. All must give the same N. They"
    " hold different tokens at the same time, so they cannot share one fence.",
)
@option(
    "--background",
    cls=LeadingOption,
    metavar="TIME",
    callback=parsed(seconds_of),
    show_default="1m",
    help="Wait this long for the processes that COMMAND leaves running, then end them. With this"
    " option, the exit status stays COMMAND's.",
)
@_options
def lock(**options: Any) -> None:
    """Run COMMAND while holding the lock PATH.

    \b
      coord lock /locks/backup --skip --at-least 5m -- ./backup.sh
      coord lock /limits/exports --limit 2 -- ./export.sh

    COMMAND's environment has COORD_LOCK_TOKEN (the fencing token), COORD_LOCK_PATH,
    COORD_LOCK_ZNODE (the znode that a transaction should check) and COORD_HOSTS. COMMAND runs in
    its own process group, to which the signals HUP, INT, QUIT, TERM, USR1 and USR2 are forwarded.

    If the lock is lost, or `coord lock` is told to end, stopped or killed, all descendants of
    COMMAND are ended before the lock passes on; on macOS and BSD, only its group. If COMMAND ends
    by itself, the rest of its group gets a minute to finish under the lock, and is then ended.
    Daemons that have left the group stay. A process of another user cannot be ended, so write `sudo
    coord lock`, not `-- sudo COMMAND`. After `coord unlock` the lock passes on at once, while
    COMMAND may still run.

    Exit status: that of COMMAND, or 128 + n after signal n; 1 the servers refuse; 2 wrong usage, or
    PATH has another limit or kind of holder; 69 the lock was lost, or no server answers; 75 the
    lock is taken (--no-wait, --timeout); 124 COMMAND exited with 0, but a background process had to
    be ended; 126 or 127 COMMAND cannot be started.
    """
    _hold("lock", options)


@click.command(cls=WithChild)
@_options
def elect(**options: Any) -> None:
    """Wait to become the leader of the election at PATH, then run COMMAND.

    \b
      coord elect /leaders/web -- ./serve.sh

    Start it on several hosts: one runs COMMAND, and the next takes over when that one ends or
    fails. `coord locks PATH` shows who leads.

    COMMAND's environment has COORD_TERM_TOKEN (greater than that of every earlier leader),
    COORD_TERM_PATH, COORD_TERM_ZNODE (the znode that a transaction should check) and COORD_HOSTS.
    The term ends when COMMAND exits: the rest of its process group is ended at once, with a
    warning. Signals, a lost term and the exit status are handled as in `coord lock`.
    """
    _hold("lead", options)
