"""The console's view of the groups of `coord failover`, in the words of that program's rules."""

from collections.abc import Generator, Iterable
from typing import Any, Final, NamedTuple

from coord.base.wire.locks.stored_names import contender
from coord.base.wire.records import StatRecord
from coord.core.console.paging import ROWS_AMONG_OTHERS, Pager, Query
from coord.core.console.tree import VisibleTree, child_names, first_names, text_of
from coord.core.state import record as znode
from coord.core.state.paths import ROOT, child_of
from coord.core.state.store import Store
from coord.programs.failover import znodes
from coord.programs.failover.rules.standing import advice, status_record
from coord.programs.failover.rules.state import Election, View

STATE: Final = znodes.STATE[1:].encode()
ALIVE: Final = znodes.ALIVE[1:].encode()
MEMBER: Final = znodes.MEMBER[1:].encode()
_SWITCH: Final = znodes.SWITCH[1:].encode()
_DATA_BYTES_MAX: Final = 16 << 10
_TELLING_NAMES: Final = 10
COPIES_MAX: Final = 100
"""A status takes quadratic time in one step, and any client can store a long list of copies."""


class _Stored(NamedTuple):
    data: bytes
    stat: StatRecord


def is_group(store: Store, path: bytes, *, was_one: bool) -> bool:
    """Whether sidecars have run at a path.

    Applications also name their znodes "state" and "alive". They must not pass for a damaged group,
    because the advice for that is to delete the state.
    """
    state = store.get(child_of(path, STATE))
    if state is None or path == ROOT:
        return False
    alive, _ = first_names(store, child_of(path, ALIVE), _TELLING_NAMES)
    if was_one or any(each and each.reads for each in map(contender, alive)):
        return True
    return not _view_of({b"": store.get(path) or state, STATE: state}).is_spoilt


def failovers(
    tree: VisibleTree, paths: Iterable[bytes], query: Query
) -> Generator[None, None, dict[str, Any]]:
    """Describe a page of the groups at these paths. Those without a primary come first."""
    pager = Pager(query, ROWS_AMONG_OTHERS, "failovers")
    for path in paths:
        if (record := tree.readable(path)) is not None:
            report = tree.store.get(child_of(path, _primarys_report(record)))
            pager.add([b"%d%b" % (report is not None, path)])
        yield
    groups = []
    for key in pager.keys:
        group = yield from _group(tree, key[1:])
        groups += [group] if group else []
    return {"failovers": groups, "failovers_page": pager.described()}


def may_read(tree: VisibleTree, path: bytes) -> bool:
    """Whether `coord failover status` would show a group to the user."""
    return all(map(tree.readable, (path, child_of(path, STATE))))


def _group(tree: VisibleTree, path: bytes) -> Generator[None, None, dict[str, Any] | None]:
    members = []
    for names in child_names(tree.store, path):
        members += [name for name in names if name.startswith(MEMBER)]
        yield
    # One step reads them all: a term and its reports must be of the same moment.
    announced = _primarys_report(tree.readable(path))
    names = [STATE, _SWITCH, announced, *members[:COPIES_MAX]]
    records = {name: record for name in names if (record := tree.readable(child_of(path, name)))}
    if STATE not in records or (own := tree.readable(path)) is None:
        return None
    view, text = _view_of({b"": own, **records}), text_of(path)
    if view.is_spoilt:
        return {"path": text, "members": [], "advice": znodes.spoilt_advice(text)}
    if max(len(members), len(view.names)) > COPIES_MAX:
        limit = f"the console lists up to {COPIES_MAX} copies: run coord failover status {text}"
        return {"path": text, **_summary(view), "advice": limit}
    unread = (child_of(path, name) for name in members if name not in records)
    shown = status_record(view)
    for each, key in [(shown, "token"), *((row, "position") for row in shown["members"])]:
        # A string, because JavaScript's numbers cannot hold all 64-bit integers.
        each[key] = None if each[key] is None else str(each[key])
    return {
        "path": text,
        **shown,
        "advice": advice(view, text),
        "has_unreadable": any(map(tree.store.get, unread)),
    }


def _primarys_report(record: bytes | None) -> bytes:
    """Return the name of the child that exists while the announced primary has a sidecar."""
    primary = text_of(znode.data_of(record, _DATA_BYTES_MAX)) if record else ""
    return znodes.member(primary)[1:].encode()


def _summary(view: View) -> dict[str, Any]:
    """Describe a group without its copies."""
    return {"primary": view.primary or None, "token": str(view.election.token), "members": []}


def _view_of(records: dict[bytes, bytes]) -> View:
    """Decode the records of a group's children, by name; b"" names the group's own znode."""
    subtree = {
        f"/{text_of(name)}": _Stored(znode.data_of(record, _DATA_BYTES_MAX), znode.stat_of(record))
        for name, record in records.items()
    }
    return znodes.view_of(subtree, if_missing=Election(), if_spoilt=Election())
