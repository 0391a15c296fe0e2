"""Whether a release has arrived: the readers' reports, for `config status` and `apply --wait`.

1. A reader counts if it reads the subtree, a part of it, or a subtree that contains it.
2. A reader whose report vanishes before it has taken the release is *gone*, and has not taken it:
   the release may have crashed it. A new reader with its name takes its place.
"""

from collections.abc import Mapping, Sequence
from functools import partial
from typing import Final, NamedTuple

import trio

from coord.client import Client, Tree
from coord.client._configuration.readers import ReaderReport, read_reports, watch_reports
from coord.client._requests.parallel import AT_ONCE, for_each, results_of
from coord.client.releases import REPORTS
from coord.client.znodes import parent_of
from coord.publishing.subtree import REPORTED, read_subtree, read_tree

OTHERS_S: Final = 2.0
"""After the first refusal the other readers get this long to answer."""


class ReaderRow(NamedTuple):
    """One reader of one path."""

    path: str
    standing: str
    """One of: uses, refuses, behind, gone."""
    report: ReaderReport


async def read_readers(zk: Client, root: str) -> list[ReaderRow]:
    """Return the readers of a subtree (rule 1), sorted by path and name."""
    inner = (await read_subtree(zk, root)).left_alone
    paths = {root, *(path.removesuffix(REPORTS) for path, why in inner.items() if why == REPORTED)}
    above = root
    while above != "/":
        above = parent_of(above)
        if above != "/" and await zk.exists(above + REPORTS):
            paths.add(above)

    async def rows_of(path: str) -> list[ReaderRow]:
        reports = await read_reports(zk, path)
        return _rows(root, path, (await read_tree(zk, path))[0], reports) if reports else []

    return [row for rows in (await results_of(rows_of, sorted(paths))).values() for row in rows]


def _rows(root: str, path: str, tree: Tree, reports: Sequence[ReaderReport]) -> list[ReaderRow]:
    rows, standings = [], {}
    for report in reports:
        latest = report.refused or report.using
        if len(path) >= len(root) or latest is None or latest.is_subtree:
            if (key := (report.using, report.refused)) not in standings:
                standings[key] = report.standing(tree)  # which hashes the tree
            rows.append(ReaderRow(path, standings[key], report))
    return rows


async def await_readers(
    zk: Client, root: str, before: Sequence[ReaderRow], at_least: int, timeout_s: float
) -> list[ReaderRow]:
    """Wait until all readers use the subtree as it is now, or one refuses; return the readers.

    before: the readers from before the release was written.
    """
    paths = {root, *(row.path for row in before)}
    rows = {p: [r._replace(standing="behind") for r in before if r.path == p] for p in paths}
    unheard = set(paths)

    async def follow(path: str) -> None:
        tree, _ = await read_tree(zk, path)
        async with watch_reports(zk, path) as lists:
            async for reports in lists:
                rows[path] = _with_gone(_rows(root, path, tree, reports), rows[path])
                unheard.discard(path)
                standings = [row.standing for row in _flat(rows)]
                if "refuses" in standings:
                    waiting.deadline = min(waiting.deadline, trio.current_time() + OTHERS_S)
                is_answered = not unheard and not {"behind", "gone"} & {*standings}
                if is_answered and len(standings) >= at_least:
                    waiting.cancel()

    groups = [sorted(paths)[first : first + AT_ONCE] for first in range(0, len(paths), AT_ONCE)]
    with trio.move_on_after(timeout_s) as waiting:
        await for_each(partial(for_each, follow), groups)  # all at once, since none returns
    return _flat(rows)


def _with_gone(now: list[ReaderRow], earlier: Sequence[ReaderRow]) -> list[ReaderRow]:
    """Keep the readers that have left without taking the release (rule 2)."""
    names = {row.report.name for row in now}
    left = [row for row in earlier if row.report.name not in names and row.standing != "uses"]
    return now + [
        row if row.standing == "refuses" else row._replace(standing="gone") for row in left
    ]


def _flat(rows: Mapping[str, Sequence[ReaderRow]]) -> list[ReaderRow]:
    return [row for path in sorted(rows) for row in rows[path]]
