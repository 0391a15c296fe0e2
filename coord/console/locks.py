"""The console's view of locks, elections, semaphores and leases: who holds and who waits."""

from collections.abc import Generator, Mapping
from typing import Any, Final

from coord.console.answers import NotShownError, Steps, in_hex
from coord.console.contenders import QueueHolder, RecipeQueue
from coord.console.leases import KAZOOS
from coord.console.lock_counts import KINDS, Census, QueueReader
from coord.console.lock_folders import DATA_BYTES_MAX, LOOKUP_WORK, LockFolder, Share, lock_folders
from coord.console.scans import LONG_PATH_BYTES, NAMES_AT_ONCE
from coord.console.sessions import Whereabouts, whereabouts
from coord.console.shard_counts import shard_counts
from coord.console.tree import VisibleTree, text_of
from coord.operations.machine import StateMachine
from coord.state import record as znode
from coord.state.paths import ROOT, child_of
from coord.wire.locks.stored_names import QueuedZnode

QUEUES_MAX: Final = 50
CONTENDERS_MAX: Final = 20
"""This many holders and this many waiters of a queue are described; the others are counted."""
SHARES_MAX: Final = 100
"""This many holders of a summarised folder are described; the others are counted."""


class LockView:
    """Builds the answer for one user."""

    def __init__(
        self,
        tree: VisibleTree,
        reader: QueueReader,
        clients: Mapping[int, Whereabouts],
        machine: StateMachine,
    ) -> None:
        self._tree = tree
        self._reader = reader
        self._clients = clients
        self._sessions = machine.session_table
        self._reservations = machine.reservations

    def queues(self, census: Census, text: str, kind: str, *, summarises: bool = False) -> Steps:
        """Sum up all queues, and describe the first that have this kind and this text in a path.

        summarises: unless there is a text, describe folders of many locks by holder. Their locks
            are then described only if a client waits for them. Also count each group's shards.
        """
        if kind and kind not in KINDS:
            raise NotShownError(400, f"kind must be one of {', '.join(KINDS)}, not {kind!r}")
        folders: list[LockFolder] = []
        if summarises and not text and kind in ("", "lock"):
            folders = (yield from lock_folders(self._tree, census))[:QUEUES_MAX]
        summarised = {path for each in folders for path in each.locks}
        totals, first = yield from self._select(census, text.lower(), kind, summarised)
        described = []
        for parent in first:
            queue = yield from self._reader.read(parent)
            places = queue.path, queue.holders_at, queue.waiters_at
            if (queue.holders or queue.waiters) and all(map(self._tree.is_granted, places)):
                described.append(self._queue(queue))
            yield
        summaries = []
        for each in folders:
            summaries.append(self._folder(each))
            yield
        groups: list[dict[str, Any]] = []
        if summarises and kind in ("", "lock") and census.is_complete:
            groups = yield from shard_counts(self._tree, census, text.lower())
        return {
            **totals,
            **({"folders": summaries, "groups": groups} if summarises else {}),
            "queues": described,
            "is_cut_off": not census.is_complete,
            "is_searching": not self._reader.dates.leases.is_searched,
            "counted_ms_ago": max(0, self._reader.now_ms - census.now_ms),
        }

    def _select(
        self, census: Census, text: str, wanted: str, summarised: set[bytes]
    ) -> Generator[None, None, tuple[dict[str, Any], list[bytes]]]:
        """Return the sums, and the parents of the matching queues that have the most waiters."""
        sums = dict.fromkeys(("holders", "waiting", "contended", "matching", "more"), 0)
        kinds = dict.fromkeys(KINDS, 0)
        first: list[tuple[int, int, bytes, bytes]] = []
        work = 0
        for path, parent, kind, holders, waiters in census.tallies:
            lookups = 1 + path.count(b"/") if kind == "lease" else 0
            work += 1 + len(path) // LONG_PATH_BYTES + LOOKUP_WORK * lookups
            if work >= NAMES_AT_ONCE:
                work = 0
                first = sorted(first)[:QUEUES_MAX]
                yield
            if not self._tree.is_granted(path) or (kind == "lease" and not self._may_find(path)):
                continue
            sums["holders"] += holders
            sums["waiting"] += waiters
            sums["contended"] += waiters > 0
            kinds[kind] += 1
            if wanted in ("", kind) and (not text or text in text_of(path).lower()):
                sums["matching"] += 1
                if waiters or path not in summarised:
                    sums["more"] += 1
                    first.append((-waiters, KINDS.index(kind), path, parent))
        sums["more"] = max(0, sums["more"] - QUEUES_MAX)
        return {**sums, "kinds": kinds}, [each[-1] for each in sorted(first)[:QUEUES_MAX]]

    def _may_find(self, path: bytes) -> bool:
        """Whether the user may read a path and all its ancestors within the granted subtree."""
        while self._tree.readable(path or ROOT):
            if path in (b"", ROOT):
                return True
            path = path.rpartition(b"/")[0]
        return not self._tree.is_granted(path or ROOT)

    def _queue(self, queue: RecipeQueue) -> dict[str, Any]:
        holders, waiters = (queue.holders, queue.waiters) if queue.is_complete else ([], [])
        shown = [self._znode(queue, each.znode, each) for each in holders[:CONTENDERS_MAX]]
        shown.sort(key=lambda each: (each["number"], each.get("since", 0)))
        shown += [self._znode(queue, each, None) for each in waiters[:CONTENDERS_MAX]]
        return {
            "path": text_of(queue.path),
            "what": queue.what,
            "limit": queue.limit if self._tree.readable(queue.path) else None,
            "is_complete": queue.is_complete,
            "holders": queue.holder_count,
            "count": queue.holder_count + queue.waiter_count,
            "contenders": shown,
        }

    def _folder(self, folder: LockFolder) -> dict[str, Any]:
        return {
            "path": text_of(folder.path),
            "locks": len(folder.locks),
            "holders": len(folder.shares),
            "shares": [self._share(each) for each in folder.shares[:SHARES_MAX]],
        }

    def _share(self, share: Share) -> dict[str, Any]:
        if share.data is None:
            return {"locks": share.locks}
        return {
            "locks": share.locks,
            "says": text_of(share.data),
            "since": share.since_ms,
            "reserved": not share.session,
            "session": in_hex(share.session) if share.session else "",
            **whereabouts(self._clients, share.session),
            **self._recorded(share.session),
        }

    def _recorded(self, session: int) -> dict[str, str]:
        """Return a session's last address, and the host name and pid reported by its client."""
        if (known := self._sessions.whereabouts(session)) is None:
            return {}
        return {"address": known.address, "host": known.host, "pid": str(known.pid or "")}

    def _reserved(self, owner: int, *, holds: bool) -> dict[str, Any]:
        """Return the JSON fields to override if a znode's owner is a reservation; else {}."""
        if (row := self._reservations.get(owner)) is None:
            return {}
        left_ms = self._reservations.left_ms(row) if holds else None
        return {"reserved": True, "session": "", "left_ms": left_ms}

    def _znode(
        self, queue: RecipeQueue, each: QueuedZnode, hold: QueueHolder | None
    ) -> dict[str, Any]:
        """Describe one holder or waiter as JSON.

        If the znode's ACL denies READ to the visitor, only what follows from its name is included.
        """
        path = child_of(queue.holders_at if hold else queue.waiters_at, each.name)
        now_ms = self._reader.now_ms
        is_term = hold is not None and queue.what == "lease"
        named = {
            "number": each.number,
            "name": text_of(each.name),
            "path": text_of(path),
            "holds": hold is not None,
            "reads": each.reads,
            **({"failed": True} if each.name in queue.failed else {}),
            "library": ("kazoo" if each.name == KAZOOS else "coord") if is_term else each.library,
        }
        record = self._tree.readable(path)
        if record is None:
            return named
        stat = znode.stat_of(record)
        began = self._reader.dates.began(queue, hold, record) if hold else (stat.ctime, stat.ctime)
        most_ms, least_ms = (0 if at is None else max(0, now_ms - at) for at in began)
        term = queue.terms.get(text_of(each.name))
        # A client in the door of a semaphore or a lease gets its token with another znode, later.
        has_token = each.name != KAZOOS if hold else queue.what not in ("semaphore", "lease")
        data = term.holder[:DATA_BYTES_MAX] if term else znode.data_of(record, DATA_BYTES_MAX)
        return {
            **named,
            **whereabouts(self._clients, stat.ephemeral_owner),
            **self._recorded(stat.ephemeral_owner),
            "session": in_hex(stat.ephemeral_owner) if stat.ephemeral_owner else "",
            # A string, because JavaScript's numbers cannot hold all 64-bit integers.
            "token": str(stat.czxid) if has_token else None,
            "since": stat.ctime,
            "age_ms": [least_ms, most_ms],
            "left_ms": term and max(0, term.end_ms - now_ms),
            "says": text_of(data),
            **self._reserved(stat.ephemeral_owner, holds=hold is not None),
        }
