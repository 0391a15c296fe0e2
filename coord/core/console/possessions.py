"""Finds out what sessions hold, wait for and own, from their ephemeral znodes."""

from collections.abc import Generator, Mapping, Sequence
from typing import Any, NamedTuple

from coord.base.wire.locks.stored_names import contender, is_kazoos_permit, is_twin
from coord.core.console.answers import in_hex
from coord.core.console.contenders import semaphore_of
from coord.core.console.lock_counts import QueueReader
from coord.core.console.paging import Pager, Query
from coord.core.console.scans import scan
from coord.core.console.search import PathFilter
from coord.core.console.sidecar_locks import is_sidecars_lock
from coord.core.console.tree import text_of
from coord.core.replica.replica import Replica
from coord.core.state.access import TO_READ
from coord.core.state.paths import ROOT, child_of
from coord.core.status.viewer import Viewer


class Possessions(NamedTuple):
    """What some sessions own."""

    by_session: dict[int, dict[str, Any]]
    is_complete: bool


class _Owned(NamedTuple):
    every: Pager
    queued: Pager
    others: Pager


def owners(
    replica: Replica, viewer: Viewer, wanted: PathFilter
) -> Generator[None, None, tuple[set[int], bool]]:
    """Return the owners of the matching znodes that a viewer sees, and whether these are all."""
    found = set()

    def visit(session: int, paths: Sequence[bytes]) -> None:
        if session not in found and any(map(wanted.matches, _granted(viewer, paths))):
            found.add(session)

    is_complete = yield from scan(replica, visit, of_reservations=False)
    return found, is_complete


def possessions(
    replica: Replica,
    reader: QueueReader,
    viewer: Viewer,
    sessions: Sequence[int],
    query: Query,
    size: int,
) -> Generator[None, None, Possessions]:
    """Scan the ephemeral znodes of some sessions, and classify them.

    A znode is a contender for a lock, a contender's twin (a copy for kazoo or Curator), or neither.
    """
    owned = {
        session: _Owned(
            *(Pager(query, size, f"{name} {in_hex(session)}") for name in _Owned._fields)
        )
        for session in sessions
    }

    def is_queued(path: bytes) -> bool:
        parent, _, name = path.rpartition(b"/")
        if is_kazoos_permit(name):
            return semaphore_of(reader.store, parent or ROOT) is not None
        is_contender = name[-10:].isdigit() and contender(name) is not None
        return is_contender and not is_sidecars_lock(reader.store, parent)

    def visit(session: int, paths: Sequence[bytes]) -> None:
        paths = _granted(viewer, paths)
        every, queued, others = owned[session]
        places = {*filter(is_queued, paths)}
        every.add(paths)
        queued.add(places)
        others.add(p for p in paths if p not in places and not is_twin(p.rpartition(b"/")[2]))

    is_complete = yield from scan(replica, visit, only=sessions)
    states = yield from _states(reader, {p for each in owned.values() for p in each.queued.keys})
    described = {session: _described(each, states) for session, each in owned.items()}
    return Possessions(described, is_complete)


def _granted(viewer: Viewer, paths: Sequence[bytes]) -> Sequence[bytes]:
    return [path for path in paths if viewer.may(path, TO_READ)] if viewer.is_confined else paths


def _described(owned: _Owned, states: Mapping[bytes, dict[str, Any]]) -> dict[str, Any]:
    every, queued, others = owned
    places = [states[path] for path in queued.keys if path in states]
    return {
        "count": every.total,
        "ephemerals": [*map(text_of, every.keys)],
        "place_count": queued.total - len(queued.keys) + len(places),
        "places": places,
        "places_page": queued.described(),
        "other_count": others.total,
        "others": [*map(text_of, others.keys)],
        "others_page": others.described(),
    }


def _states(
    reader: QueueReader, wanted: set[bytes]
) -> Generator[None, None, dict[bytes, dict[str, Any]]]:
    """Say of these queued znodes to which queue each belongs, and whether it holds; None: unknown.

    A znode that is gone is left out. So is the lease that a waiter of Curator's semaphore creates.
    """
    by_parent: dict[bytes, list[bytes]] = {}
    for path in wanted:
        by_parent.setdefault(path.rpartition(b"/")[0] or ROOT, []).append(path)
    states = {}
    for parent, paths in by_parent.items():
        queue = yield from reader.read(parent)
        yield
        holds: dict[bytes, bool | None] = {}
        if queue.is_complete:
            holds |= {child_of(queue.waiters_at, each.name): False for each in queue.waiters}
            holds |= {child_of(queue.holders_at, each.znode.name): True for each in queue.holders}
        for path in paths:
            if path in holds or any(queue.unlisted):
                queued = contender(path.rpartition(b"/")[2])
                is_held = holds.get(
                    path, queue.holds_beyond(parent, queued.number if queued else 0)
                )
                states[path] = {
                    "path": text_of(queue.path),
                    "what": queue.what,
                    "holds": is_held if queue.is_complete else None,
                    "reads": bool(queued and queued.reads),
                }
        yield
    return states
