"""The commands `coord failover postgres run` and `rewind`."""

import os
import shlex
from functools import partial
from pathlib import Path
from typing import Any

import click
import trio

from coord.cli.failover.running import (
    address,
    demand_extra,
    first_memory,
    run_sidecar,
    sidecar_options,
)
from coord.cli.options import Group, combined, parsed
from coord.cli.output import REFUSED, WRONG, explained, give_up, warn
from coord.programs.failover.driver import StepError, address_of
from coord.programs.failover.rules.voting import VOTERS
lazy from coord.programs.failover.postgres import debian
lazy from coord.programs.failover.postgres.copy import Copy
lazy from coord.programs.failover.postgres.driver import PostgresDriver
lazy from coord.programs.failover.postgres.rewinding import rewind_on_request
lazy from coord.programs.failover.postgres.server import Server
lazy from coord.programs.failover.postgres.source import words_in

_option = partial(click.option, show_envvar=True)
_folder_option = partial(_option, metavar="FOLDER", type=click.Path(readable=False, path_type=Path))
_server_options = combined(
    _folder_option("--pgdata", envvar="PGDATA", help="The data folder; by default Debian's."),
    _folder_option("--pgbin", envvar="PGBIN", help="The programs' folder; by default Debian's."),
    _option(
        "--pgstart",
        metavar="WORDS",
        envvar="PGSTART",
        callback=parsed(shlex.split, ()),
        help="The command that starts the server; by default Debian's unit.",
    ),
    _option("--user", metavar="NAME", envvar="PGUSER", default="postgres", help="A superuser."),
)


def _voters(text: str) -> tuple[str, ...]:
    names = tuple(map(address, text.replace(",", " ").split()))
    if names and not len(names) == len(set(names)) == VOTERS:
        raise ValueError(f"name exactly {VOTERS} different copies, each by its --data")
    return names


def _copy(name: str, options: dict[str, Any], actor: str) -> Copy:
    """Find the server on this host, or exit."""
    if not Path("/proc/self/cwd").exists():
        give_up("this command needs Linux, to find the server's processes", REFUSED)
    demand_extra("postgres", "psycopg")
    with explained({ValueError: (WRONG, "REPLICATION is wrong: {}".format)}):
        replication = words_in(os.environ.get("REPLICATION", ""))
    with explained({ValueError: (WRONG, str)}):
        port, start = address_of(name)[1], tuple(options["pgstart"])
        server = Server(debian.find(port, options["pgdata"], options["pgbin"], start))
    if home := server.home():
        os.environ.setdefault("PGPASSFILE", str(home / ".pgpass"))
    return Copy(name, server, options["user"], replication, actor=actor)


@click.group(cls=Group)
def postgres() -> None:
    """Fail-over for PostgreSQL 15 and later."""


@postgres.command()
@sidecar_options(is_address=True)
@click.option(
    "--voters",
    metavar="'A B C'",
    callback=parsed(_voters, ()),
    help="Three copies, of which two must have each commit. No acknowledged commit is lost.",
)
@click.option("--async", "is_async", is_flag=True, help="A fail-over may lose the last commits.")
@_server_options
def run(*, hosts: str, path: str, data: str, timeout: float, **options: Any) -> None:
    """Promote, demote and rewind the PostgreSQL of this host. Run it as root.

    The password comes from PGPASSFILE, by default ~postgres/.pgpass. REPLICATION holds further
    words of primary_conninfo. Nothing is promoted or demoted until `coord failover switch --to` has
    named the first primary. Signals and exit statuses are those of `coord failover run`.
    """
    voters = options["voters"]
    if bool(voters) == options["is_async"]:
        raise click.UsageError(
            "Give either --voters 'A B C' (VOTERS in postgres.sh), to lose no acknowledged commit,"
            " or --async (ASYNC=yes), with which a fail-over may lose the last commits."
        )
    memory = first_memory(data, timeout, voters=voters)
    run_sidecar(hosts, path, memory, PostgresDriver(_copy(data, options, "sidecar"), voters))


@postgres.command()
@click.option(
    "--data", metavar="IP:PORT", required=True, callback=parsed(address), help="This copy."
)
@_server_options
@click.argument("primary", metavar="PRIMARY", callback=parsed(address))
def rewind(*, data: str, primary: str, **options: Any) -> None:
    """Discard the commits of this host's standby that PRIMARY lacks, so that it can follow again.

    Its sidecar may go on running. If a rewind cannot help, the copy stays as it was, and the
    commands that rebuild it are printed. SIGINT, SIGTERM and SIGHUP do not interrupt a rewind.

    Exit status: 0 done, or the copy has not diverged; 1 refused, or failed; 2 wrong usage.
    """
    copy = _copy(data, options, "rewind")
    with explained({StepError: (REFUSED, f"{data} is not rewound: {{}}".format)}):
        is_rewound = trio.run(rewind_on_request, copy, primary)
    warn(f"{data} is rewound" if is_rewound else f"{data} has not diverged, so nothing was done")
