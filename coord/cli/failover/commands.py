"""The group `coord failover`, and its commands `status`, `switch` and `forget`."""

import json
import sys
from collections.abc import Awaitable, Callable
from functools import partial
from typing import Final

import click
import trio

from coord.cli.connecting import hosts_option
from coord.cli.failover.hooks import run
from coord.cli.failover.postgres import postgres
from coord.cli.failover.redis import redis
from coord.cli.failover.running import config_of
from coord.cli.options import Group, duration_option, flag, json_option, path_argument
from coord.cli.output import (
    NOT_YET,
    REFUSED,
    checked_output,
    compact_table,
    explained,
    give_up,
    table_console,
    warn,
)
from coord.client import Client
from coord.programs.failover import operations
from coord.programs.failover.rules.standing import Standing, Verdict, advice, status_record, verdict
from coord.programs.failover.znodes import RefusedError
lazy from coord.cli.znodes.reviewing import in_session  # a restarting sidecar has no time for it

_EXIT_STATUSES: Final = {Verdict.WELL: 0, Verdict.AT_RISK: 5, Verdict.DOWN: NOT_YET}


@click.group(cls=Group)
def failover() -> None:
    """Elect the primary of a service that is already running, such as a database.

    Start a sidecar beside each copy: `redis run`, `postgres run`, or `run` with your own shell
    lines. The znode PATH then holds the primary's name, or nothing: follow it with `coord watch`.
    """


failover.add_command(run)
failover.add_command(redis)
failover.add_command(postgres)


def _in_session[Result](
    hosts: str, work: Callable[[Client], Awaitable[Result]], *, writes: bool = False
) -> Result:
    with explained({RefusedError: (REFUSED, str)}):
        return in_session(hosts, config_of(hosts), work, writes=writes)


@failover.command()
@hosts_option
@json_option()
@path_argument()
def status(*, hosts: str, path: str, as_json: bool) -> None:
    """Show the primary, and why each other copy could or could not replace it.

    Exit status: 0 all is well; 1 refused, or no sidecar has run at PATH; 2 wrong usage; 5 none of
    the other copies could replace the primary, or a server's settings are unsafe; 69 no server
    answers; 75 there is no primary, it has no sidecar, or no other voter acknowledges its commits.
    """
    view = _in_session(hosts, partial(operations.read, path=path))
    record = status_record(view)
    with checked_output():
        if as_json:
            print(json.dumps(record))
        else:
            table = compact_table(Standing._fields)
            for each in record["members"]:
                table.add_row(*("" if cell is None else str(cell) for cell in each.values()))
            table_console().print(table)
            if record["voters"]:
                print("voters:", *record["voters"])
        if remark := advice(view, path):
            warn(remark)
        sys.exit(_EXIT_STATUSES[verdict(view)])


@failover.command()
@hosts_option
@click.option("--to", metavar="NAME", help="The next primary; by default the best standby.")
@flag("--force", help="Promote it even if it lacks writes, which are then lost.")
@duration_option("--wait", default="60s", help="How long to wait for the next primary.")
@path_argument(is_written=True)
def switch(*, hosts: str, path: str, to: str | None, force: bool, wait: float) -> None:
    """Make a standby the primary, without losing a write, and print its name.

    If the standby does not catch up within half the sidecars' timeout, an ordinary election
    follows. At an unused PATH, --to names the first primary, which may already be running as one.
    If NAME is the primary already, nothing changes, except that --force renews a term with voters.

    Exit status: 0 done; 1 refused, or the switch was given up; 2 wrong usage;
    69 no server answers; 75 there is no result yet.
    """
    if force and to is None:
        raise click.UsageError("--force needs --to.")

    async def work(zk: Client) -> str | None:
        with trio.move_on_after(wait):
            return await operations.switch(zk, path, to, force=force, say=warn)
        return None

    primary = _in_session(hosts, work, writes=True)
    if primary is None:
        give_up(f"there is no result yet. See `coord failover status {path}`", NOT_YET)
    with checked_output():
        print(primary, flush=True)


@failover.command()
@hosts_option
@path_argument(is_written=True)
@click.argument("name")
def forget(*, hosts: str, path: str, name: str) -> None:
    """Forget a copy whose host is gone for good.

    `status` then no longer misses it, promotions no longer fence it, and elections no longer wait
    for it. Make sure first that it takes no writes.

    Exit status: 0 done; 1 refused, its sidecar lives, or NAME is unknown; 2 wrong usage;
    69 no server answers.
    """
    _in_session(hosts, partial(operations.forget, path=path, name=name), writes=True)
