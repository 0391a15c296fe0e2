"""The options of `coord locks`. The module `report` does the work."""

import sys

import click

from coord.base.lazy import lasting_imports
from coord.cli.connecting import hosts_option
from coord.cli.options import flag, json_option, path_argument


@click.command()
@hosts_option
@json_option(help="Print one JSON list; with --watch, one object for each change of a lock.")
@flag("--watch", "-w", help="Keep running, and print a lock again whenever it changes.")
@flag("--all", "-a", "lists_all", help="List each lock, even in a folder of many.")
@path_argument(default="/")
def locks(*, hosts: str, path: str, watch: bool, lists_all: bool, as_json: bool) -> None:
    """Show who holds and who waits for the locks at and below PATH, which is / by default.

    This includes elections, semaphores and leases, and the locks of kazoo and Curator. SINCE is
    when the client joined the queue. To follow the leader of an election, add --watch.

    On a terminal, a folder of many locks is summarised by holder, unless you add --all or --watch.

    Exit status: 0 shown, even if nothing is held; 1 the servers refuse; 2 wrong usage; 69 no server
    answers.
    """
    with lasting_imports():
        from coord.cli.locks.report import LockReport
        from coord.cli.znodes.put_get import Access

    access = Access(hosts, path, as_json=as_json)
    is_terminal = sys.stdout is not None and sys.stdout.isatty()
    summarises = is_terminal and not lists_all
    report = LockReport(path, access.output, summarises=summarises, counts_shards=is_terminal)
    access.run(report.follow if watch else report.show, is_endless=watch)
