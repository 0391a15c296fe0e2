"""The console's view of a configuration's readers: the release that each uses, or refuses.

The client library writes the reports and names the releases (`client/_settings/readers.py`,
`releases.py`). The server cannot import it, so a test holds the two to the same digests.
"""

import json
import re
from collections import Counter
from collections.abc import Generator, Sequence
from hashlib import sha256
from typing import Any, Final

from coord.core.console.answers import Steps
from coord.core.console.paging import ROWS_ALONE, Pager, Query
from coord.core.console.scans import scan
from coord.core.console.tree import VisibleTree, first_names, text_of
from coord.core.operations.slices import SLICE_NAMES
from coord.core.replica.replica import Replica
from coord.core.state import record as znode
from coord.core.state.paths import ROOT, child_of
from coord.core.state.record import NodeKind

REPORTS: Final = b".coord-readers"
PATHS_MAX: Final = 50
_PATHS_AT_ONCE: Final = 100
REPORT_BYTES_MAX: Final = 256 << 10
HASHED_BYTES_MAX: Final = 16 << 20
"""A larger subtree, or one of more than SLICE_NAMES znodes, gets no digest."""
_is_mark: Final = re.compile(rb"op-(once-)?[0-9a-f]{32}").fullmatch
_ORDER: Final = ("refuses", "behind", "unknown", "uses")


Reports = tuple[dict[bytes, list[bytes]], bool]
"""The paths of the reports about each configuration, and whether these are all."""


def find_reports(replica: Replica) -> Generator[None, None, Reports]:
    """Find the readers' reports among the ephemeral znodes."""
    found: dict[bytes, list[bytes]] = {}

    def visit(_session: int, paths: Sequence[bytes]) -> None:
        for path in paths:
            if (parent := path.rpartition(b"/")[0]).endswith(REPORTS):
                found.setdefault(parent.removesuffix(REPORTS), []).append(path)

    is_complete = yield from scan(replica, visit)
    return found, is_complete


def readers(tree: VisibleTree, reports: Reports, query: Query) -> Steps:
    """Describe the readers of a page of the configurations."""
    found, is_complete = reports
    pager = Pager(query, PATHS_MAX)
    for count, path in enumerate(found, 1):
        if tree.is_granted(path) and tree.is_granted(path + REPORTS):
            pager.add([path])
        if count % _PATHS_AT_ONCE == 0:
            yield
    described = []
    for path in pager.keys:
        one = yield from _configuration(tree, path, found[path], query)
        described.append(one)
    return {
        "configurations": described,
        "more": pager.total - len(described),
        "page": pager.described(),
        "is_cut_off": not is_complete,
    }


def _configuration(tree: VisibleTree, path: bytes, reports: list[bytes], query: Query) -> Steps:
    """Count a configuration's readers, and describe a page of them: those in trouble first."""
    digests: dict[bool, str | None] = {}
    rows = {}
    for each in reports:
        row = _report(tree.readable(each), text_of(each.rpartition(b"/")[2]))
        if (is_subtree := row.pop("is_subtree", None)) is not None:
            if is_subtree not in digests:
                digests[is_subtree] = yield from _digest(tree, path, is_subtree=is_subtree)
            if digests[is_subtree] not in (None, row["refused"] or row["using"]):
                row["standing"] = "behind"
            elif digests[is_subtree] or row["refused"]:
                row["standing"] = "refuses" if row["refused"] else "uses"
        order = f"{_ORDER.index(row['standing'])}{row['name']} ".encode(errors="replace")
        rows[order + each.rpartition(b"/")[2]] = row
        yield
    pager = Pager(query, ROWS_ALONE, text_of(path))
    yield from pager.fill(rows)
    standings = Counter(row["standing"] for row in rows.values())
    return {
        "path": text_of(path),
        "release": digests.get(True, digests.get(False)),
        "counts": {word: standings[word] for word in _ORDER},
        "readers": [rows[key] for key in pager.keys],
        "page": pager.described(),
    }


def _report(record: bytes | None, name: str) -> dict[str, Any]:
    """Read a report, which any client may have written."""
    unknown = {"name": name, "standing": "unknown"}
    if record is None:
        return unknown
    try:
        raw = json.loads(znode.data_of(record, REPORT_BYTES_MAX))
        latest = raw["refused"] or raw["using"]
        is_whole = latest and not latest.get("unreadable")
        return {
            "name": str(raw["name"])[:200],
            "standing": "unknown" if latest else "behind",
            "is_subtree": bool(latest["is_subtree"]) if is_whole else None,
            **{key: raw[key] and str(raw[key]["digest"])[:64] for key in ("using", "refused")},
            "problems": "\n".join(map(str, raw["problems"]))[:2000].splitlines(),
            "since": znode.stat_of(record).mtime,
            "host": str(raw["host"])[:255] if raw.get("host") else None,
            "pid": raw["pid"] if isinstance(raw.get("pid"), int) else None,
        }
    except ValueError, LookupError, TypeError, AttributeError, RecursionError:
        return unknown


def _digest(
    tree: VisibleTree, root: bytes, *, is_subtree: bool
) -> Generator[None, None, str | None]:
    """Name the release at a path; None if it is too large, or the user may not read all of it."""
    files = {}
    waiting = [root]
    size = 0
    for path in waiting:
        yield
        record = tree.store.get(path)
        if record is None or (path != root and record[znode.KIND_AT] == NodeKind.EPHEMERAL):
            continue
        size += len(record)
        names, has_all = first_names(tree.store, path) if is_subtree else ([], True)
        waiting += [child_of(path, n) for n in names if not (_is_mark(n) or n.endswith(REPORTS))]
        if not (has_all and tree.may_read(path, record)):
            return None
        if size > HASHED_BYTES_MAX or len(waiting) > SLICE_NAMES:
            return None
        files[path.removeprefix(root.rstrip(ROOT)) or ROOT] = znode.data_of(record)
    digest = sha256()
    for path in sorted(files):
        digest.update(b"%b\0%d\0%b" % (path, len(files[path]), files[path]))
        yield
    return digest.hexdigest()[:12]
