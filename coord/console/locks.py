"""The console's view of locks, elections and semaphores: who holds, who waits, and since when."""

from collections.abc import Generator, Mapping
from typing import Any, Final

from coord.console.answers import Steps, in_hex
from coord.console.contenders import (
    QueuedZnode,
    QueueHolder,
    RecipeQueue,
    contender,
    is_kazoos_permit,
    limit_of,
    semaphore_of,
)
from coord.console.departures import HoldDates
from coord.console.sessions import NAMES_AT_ONCE, Whereabouts, first_ephemerals, whereabouts
from coord.console.tree import VisibleTree, text_of
from coord.state import record as znode
from coord.state.paths import ROOT, child_of
from coord.status.status import Status

QUEUES_MAX: Final = 50
CONTENDERS_MAX: Final = 20
"""This many holders and this many waiters of a queue are described; the others are counted."""
DATA_BYTES_MAX: Final = 200


class LockView:
    """Builds the answer for one user."""

    def __init__(
        self, tree: VisibleTree, dates: HoldDates, clients: Mapping[int, Whereabouts], now_ms: int
    ) -> None:
        """`now_ms` is by the leader's clock, as the times of znodes are."""
        self._tree, self._dates, self._clients, self._now_ms = tree, dates, clients, now_ms

    def queues(self, status: Status) -> Steps:
        """Describe the queues, found by scanning a limited number of ephemeral znodes."""
        parents, listed = yield from self._parents(status)
        described = []
        for path in sorted(parents)[:QUEUES_MAX]:
            queue = self._dates.queue_at(parents[path])
            if queue.holders or queue.waiters:
                described.append(self._queue(queue))
            yield
        return {
            "queues": described,
            "more": max(0, len(parents) - QUEUES_MAX),
            "is_cut_off": listed < status.ephemeral_count,
        }

    def _parents(self, status: Status) -> Generator[None, None, tuple[dict[bytes, bytes], int]]:
        """Map each queue's path to a parent of its znodes, and count the znodes seen."""
        parents, seen, listed = {}, set(), 0
        for _session, paths in first_ephemerals(status):
            for path in paths:
                parent, _, name = path.rpartition(b"/")
                parent = parent or ROOT
                if parent not in seen and ((queued := contender(name)) or is_kazoos_permit(name)):
                    if semaphore := semaphore_of(self._tree.store, parent):
                        parents[semaphore[0]] = parent
                    elif queued:
                        parents[parent] = parent
                    if semaphore or queued:
                        seen.add(parent)
                listed += 1
                if listed % NAMES_AT_ONCE == 0:
                    yield
        return parents, listed

    def _queue(self, queue: RecipeQueue) -> dict[str, Any]:
        holders, waiters = (queue.holders, queue.waiters) if queue.is_complete else ([], [])
        shown = [self._znode(queue, each.znode, each) for each in holders[:CONTENDERS_MAX]]
        shown.sort(key=lambda each: (each["number"], each.get("since", 0)))
        shown += [self._znode(queue, each, None) for each in waiters[:CONTENDERS_MAX]]
        stores_limit = queue.what == "semaphore" and not queue.holders_at.endswith(b"/leases")
        return {
            "path": text_of(queue.path),
            "what": queue.what,
            "limit": limit_of(self._tree.readable(queue.path)) if stores_limit else None,
            "is_complete": queue.is_complete,
            "holders": len(holders),
            "count": len(holders) + len(waiters),
            "contenders": shown,
        }

    def _znode(
        self, queue: RecipeQueue, each: QueuedZnode, hold: QueueHolder | None
    ) -> dict[str, Any]:
        """Describe a queued znode. Its name is public, as in `dump`; the rest needs READ."""
        path = child_of(queue.holders_at if hold else queue.waiters_at, each.name)
        named = {
            "number": each.number,
            "name": text_of(each.name),
            "path": text_of(path),
            "holds": hold is not None,
            "reads": each.reads,
            "library": "coord" if queue.what == "lease" else each.library,
        }
        record = self._tree.readable(path)
        if record is None:
            return named
        since_ms, owner = znode.stat_of(record).ctime, znode.owner_of(record)
        began = self._dates.began(queue, hold, record) if hold else (since_ms, since_ms)
        most_ms, least_ms = (0 if at is None else max(0, self._now_ms - at) for at in began)
        return {
            **named,
            **whereabouts(self._clients, owner),
            "session": in_hex(owner) if owner else "",
            "since": since_ms,
            "age_ms": [least_ms, most_ms],
            "says": text_of(znode.data_of(record, DATA_BYTES_MAX)),
        }
