"""`coord top`: the busiest users, hosts and subtrees of all replicas."""

import json
import sys
from collections.abc import Iterator
from contextlib import suppress
from functools import partial
from typing import Any, Final

import attrs
import click
import trio
from rich.console import Console, Group
from rich.live import Live
from rich.table import Table

from coord.cli.connecting import client_config, hosts_option, no_answer, run_connected, super_login
from coord.cli.ensemble.status_queries import ask_all
from coord.cli.options import flag, json_option
from coord.cli.output import (
    REFUSED,
    UNAVAILABLE,
    WRONG,
    Ends,
    compact_table,
    explained,
    give_up,
    table_console,
    warn,
)
from coord.client import Client, ClientConfig, ZooKeeperError
from coord.core.status.diagnosis import members_of
from coord.programs import admin_requests

TABLES: Final = {"users": "user", "hosts": "host", "subtrees": "subtree"}
FIGURES: Final = {
    "reads": "reads/s",
    "writes": "writes/s",
    "bytes": "bytes/s",
    "sessions": "sessions",
    "watches": "watches",
}
USUAL_ROWS: Final = 10
ASK_AGAIN_S: Final = 0.1
PATIENCE_S: Final = 30.0
UNABLE: Final = (
    "no server can tell its load: each is ZooKeeper or an older release of coord. Check --hosts, or"
    " upgrade the replicas"
)
CONFINED: Final = "access is closed, so you see only your own clients. To see all, set {login}"

Load = dict[str, Any]


class _UnsupportedError(Exception):
    """The server does not support the load statistics that `coord top` requests."""


@click.command()
@hosts_option
@click.option(
    "--rows",
    type=click.IntRange(1, 100),
    metavar="N",
    help=f"Rows in each table; by default {USUAL_ROWS}, and 100 with --json.",
)
@flag("--once", help="Print once, even on a terminal.")
@json_option()
def top(*, hosts: str, rows: int | None, once: bool, as_json: bool) -> None:
    """Show the busiest users, hosts and subtrees of all replicas.

    The replicas sample their requests for 2 s. For the order, a write counts as ten reads. On a
    terminal the tables refresh until Ctrl-C. While access is closed, only a super user sees the
    clients of other users.

    Exit status: 0 done, even if a warning names a replica that is not counted; 1 the servers refuse
    or are too old; 2 wrong usage; 69 no server answers.
    """
    is_live = sys.stdout.isatty() and not (once or as_json)
    work = partial(_refresh, rows=rows) if is_live else partial(_print, rows=rows, as_json=as_json)
    ends: Ends = {
        trio.TooSlowError: (UNAVAILABLE, lambda error: no_answer(hosts, error)),
        ZooKeeperError: (REFUSED, lambda error: f"{type(error).__name__}: {error}"),
        ValueError: (WRONG, str),
    }
    with explained(ends):
        config = client_config(hosts)
        with suppress(_UnsupportedError):
            run_connected(config, work)
            return
        # This server is too old. During a rolling upgrade another member may be newer, so try each.
        for member in _each_member(config):
            with suppress(_UnsupportedError, trio.TooSlowError):
                run_connected(member, work)
                return
    give_up(UNABLE, REFUSED)


def _each_member(config: ClientConfig) -> list[ClientConfig]:
    tls = None if config.tls is None else config.tls.context()
    members = members_of(trio.run(ask_all, config.hosts.addresses, tls))
    return [attrs.evolve(config, hosts=address) for address in members.values() if address]


async def _measure(zk: Client) -> Load:
    survey = 0
    with trio.fail_after(PATIENCE_S):
        while reply := await admin_requests.top(zk, survey):
            if reply.tables is not None:
                load: Load = json.loads(reply.tables)
                return load
            survey = reply.survey
            await trio.sleep(ASK_AGAIN_S)
        # If the server rejects every request of this client, `sync` raises the real reason.
        await zk.sync()
    raise _UnsupportedError


async def _print(zk: Client, *, rows: int | None, as_json: bool) -> None:
    load = await _measure(zk)
    if as_json:
        print(json.dumps(load | {key: load[key][:rows] for key in TABLES}, indent=2))
    else:
        rows = rows or USUAL_ROWS
        table_console().print(_summary(load, rows), _table(load, rows))
    for line in _warnings(load):
        warn(line)


async def _refresh(zk: Client, *, rows: int | None) -> None:
    console = Console(highlight=False, markup=False, emoji=False)
    with Live("Measuring the load...", console=console, auto_refresh=False) as live:
        while True:
            load = await _measure(zk)
            warnings = [*_warnings(load)]
            free_lines = console.height - 2 * (1 + len(TABLES) + len(warnings))
            shown = rows or max(1, min(USUAL_ROWS, free_lines // len(TABLES)))
            live.update(Group(_summary(load, shown), *warnings, _table(load, shown)), refresh=True)


def _summary(load: Load, rows: int) -> str:
    replicas = ", ".join(map(str, load["replicas"]))
    return f"Replicas sampled: {replicas}. Each table shows the busiest {rows} at most."


def _warnings(load: Load) -> Iterator[str]:
    for each in load["missing"]:
        yield f"the clients of replica {each['replica']} are not counted: {each['reason']}"
    if load["is_confined"]:
        yield CONFINED.format(login=super_login())


def _table(load: Load, rows: int) -> Table:
    """Draw the three tables as one, so that their columns line up."""
    table = compact_table(["name", *FIGURES])
    table.show_header = False
    for column in table.columns[1:]:
        column.justify = "right"
    for key, heading in TABLES.items():
        table.add_row()
        table.add_row(heading, *FIGURES.values(), style="bold")
        for row in load[key][:rows]:
            table.add_row(_printable(row["name"]), *(f"{row[each]:,}" for each in FIGURES))
    return table


def _printable(name: str) -> str:
    """Escape control characters: clients choose these names, and a terminal would obey them."""
    return "".join(each if each.isprintable() else ascii(each)[1:-1] for each in name)
