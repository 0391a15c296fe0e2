"""Reads the reports in which programs (readers) say which release of a configuration they use.

`coord config status` and `apply --wait` interpret the reports by these rules:

1. A reader counts if it reads the subtree, a part of it, or a subtree that contains it.
2. A reader whose report vanishes before it has accepted the release is *gone*. That is a failure,
   because the release may have crashed it. A new reader with the same name replaces it.
3. If a znode has data, a program reads only that value and ignores the files below it. `--wait`
   counts that as rejecting those files, unless they have readers of their own.
"""

from collections.abc import Collection, Mapping, Sequence
from contextlib import suppress
from functools import cache, partial
from typing import Final, NamedTuple

import attrs
import trio

from coord.base.parallel import AT_ONCE, for_each, results_of
from coord.base.text.difference import first_few
from coord.client import Client, NoAuth, NoNode, Znode
from coord.client._base.znodes import child_of, parent_of
from coord.client._settings.readers import ReaderReport, read_reports, watch_reports
from coord.client._settings.releases import REPORTS
from coord.programs.publishing.subtree import REPORTED, SubtreeCache, read_subtree

OTHERS_S: Final = 2.0
"""After the first refusal the other readers get this long to answer."""


class ReaderRow(NamedTuple):
    """One reader of one path."""

    path: str
    standing: str
    """One of: uses, refuses, behind, gone."""
    report: ReaderReport


async def read_readers(
    zk: Client, root: str, subtrees: SubtreeCache | None = None
) -> list[ReaderRow]:
    """Return the readers of a subtree (rule 1), sorted by path and name."""
    if subtrees is None:
        with SubtreeCache(zk) as own:
            return await read_readers(zk, root, own)
    inner = (await read_subtree(zk, root, subtrees=subtrees)).left_alone
    paths = {root, *(path.removesuffix(REPORTS) for path, why in inner.items() if why == REPORTED)}
    above = root
    while above != "/":
        above = parent_of(above)
        if above != "/" and await zk.exists(above + REPORTS):
            paths.add(above)
    reports = await results_of(lambda path: read_reports(zk, path), sorted(paths))
    read = [path for path, its in reports.items() if its]
    rows = [_rows(root, path, await subtrees.files(path), reports[path]) for path in read]
    return [row for some in rows for row in some]


def _rows(
    root: str, path: str, tree: Mapping[str, Znode], reports: Sequence[ReaderReport]
) -> list[ReaderRow]:
    rows = []
    standings = {}
    for report in reports:
        latest = report.refused or report.using
        if len(path) >= len(root) or latest is None or latest.is_subtree:
            if (key := (report.using, report.refused)) not in standings:
                standings[key] = report.standing(tree)  # which hashes the tree
            rows.append(ReaderRow(path, standings[key], report))
    return rows


def flag_ignored_files(rows: Sequence[ReaderRow], files: Collection[str]) -> list[ReaderRow]:
    """Mark a reader as refusing if it reads only a znode's data, and ignores the files below.

    `files` are the published paths that have data.
    """

    @cache
    def ignored_below(path: str) -> list[str]:
        others = tuple({f"{row.path}/" for row in rows if len(row.path) > len(path)})
        below = (each for each in files if each != path and each.startswith(child_of(path, "")))
        return sorted(each for each in below if not f"{each}/".startswith(others))

    def flagged(row: ReaderRow) -> ReaderRow:
        using = row.report.using
        if row.standing != "uses" or not using or using.is_subtree or not ignored_below(row.path):
            return row
        problem = (
            f"{row.path} has data, so this reader ignores {first_few(ignored_below(row.path))}."
            " Remove the data, as `coord config apply --delete` does, or put the settings into them"
        )
        return ReaderRow(row.path, "refuses", attrs.evolve(row.report, problems=(problem,)))

    return [flagged(row) for row in rows]


async def unreadable_reports(zk: Client, root: str, rows: Sequence[ReaderRow]) -> list[str]:
    """Return the paths of the reports that `rows` lack because this client may not read them."""
    found = []

    async def try_read(path: str) -> None:
        with suppress(NoNode):
            try:
                await zk.get(path)
            except NoAuth:
                found.append(path)

    for path in sorted({root, *(row.path for row in rows)}):
        with suppress(NoNode):
            names = await zk.get_children(folder := path + REPORTS)
            if len(names) > sum(row.path == path and row.standing != "gone" for row in rows):
                await for_each(try_read, [child_of(folder, name) for name in names])
    return sorted(found)


async def await_readers(
    zk: Client,
    root: str,
    before: Sequence[ReaderRow],
    at_least: int,
    timeout_s: float,
    *,
    subtrees: SubtreeCache,
) -> list[ReaderRow]:
    """Wait until all readers use the subtree as it is now, or one refuses; return the readers.

    before: the readers from before the release was written.
    """
    paths = {root, *(row.path for row in before)}
    rows = {p: [r._replace(standing="behind") for r in before if r.path == p] for p in paths}
    unheard = set(paths)

    async def follow(path: str) -> None:
        tree = await subtrees.files(path)
        async with watch_reports(zk, path) as lists:
            async for reports in lists:
                rows[path] = _rows(root, path, tree, reports) + _gone(reports, rows[path])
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


def _gone(now: Sequence[ReaderReport], earlier: Sequence[ReaderRow]) -> list[ReaderRow]:
    """Return the readers whose reports have vanished before they accepted the release."""
    names = {report.name for report in now}
    left = [row for row in earlier if row.report.name not in names and row.standing != "uses"]
    return [row if row.standing == "refuses" else row._replace(standing="gone") for row in left]


def _flat(rows: Mapping[str, Sequence[ReaderRow]]) -> list[ReaderRow]:
    return [row for path in sorted(rows) for row in rows[path]]
