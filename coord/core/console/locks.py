"""The console's view of locks, elections, semaphores and leases: who holds and who waits."""

import re
from collections.abc import Callable, Generator, Iterator
from typing import Any, Final

from coord.base.wire.locks.leases import alive_beside
from coord.base.wire.locks.stored_names import QueuedZnode
from coord.core.console import failovers
from coord.core.console.answers import NotShownError, Steps, in_hex
from coord.core.console.clients import ClientFacts
from coord.core.console.contenders import QueueHolder, RecipeQueue, parsed
from coord.core.console.labels import LABELS_AT_ONCE, SearchIndex, searchable
from coord.core.console.leases import KAZOOS
from coord.core.console.lock_counts import KINDS, Census, QueueReader
from coord.core.console.lock_folders import (
    DATA_BYTES_MAX,
    LOOKUP_WORK,
    LockFolder,
    Share,
    lock_folders,
)
from coord.core.console.paging import ROWS_ALONE, Pager, Query, descending, inner_size
from coord.core.console.scans import LONG_PATH_BYTES, NAMES_AT_ONCE
from coord.core.console.search import PathFilter
from coord.core.console.shard_counts import shard_counts
from coord.core.console.tree import VisibleTree, text_of
from coord.core.operations.machine import StateMachine
from coord.core.state import record as znode
from coord.core.state.paths import child_of

QUEUES_MAX: Final = 50
FAILOVER: Final = "failover"
"""The filter's kind for the groups of `coord failover`."""
_HOLDS, _WAITS, _EXPIRED = b"0", b"1", b"2"
"""The first byte of a contender's key. Its number and its name follow, each after a space."""


class LockView:
    """Builds the answer for one user."""

    def __init__(
        self,
        tree: VisibleTree,
        reader: QueueReader,
        clients: ClientFacts,
        index: Callable[[], Generator[None, None, SearchIndex]],
        machine: StateMachine,
    ) -> None:
        self._tree = tree
        self._reader = reader
        self._clients = clients
        self._index = index
        self._reservations = machine.reservations

    def queues(self, census: Census, query: Query) -> Steps:
        """Sum up all queues, and describe a page of those that match `kind` and `text`.

        With `summary=1` and no text, folders of many locks are described by holder. Their locks are
        then described only if a client waits for them. `summary=1` also counts each group's shards.
        """
        kind, wanted = query.get("kind", ""), PathFilter(query.get("text", ""))
        if kind not in ("", *KINDS, FAILOVER):
            kinds = ", ".join((*KINDS, FAILOVER))
            raise NotShownError(400, f"kind must be one of {kinds}, not {kind!r}")
        summarises = query.get("summary") == "1" and kind in ("", "lock")
        folders: list[LockFolder] = []
        if summarises and not wanted.text:
            folders = (yield from lock_folders(self._tree, census))[:QUEUES_MAX]
        summarised = {path for each in folders for path in each.locks}
        pager = Pager(query, QUEUES_MAX)
        named = yield from self._with_party(query.get("text", ""))

        def is_wanted(path: bytes) -> bool:
            return path in named or wanted.matches(path)

        answer = yield from self._select(census, is_wanted, kind, summarised, pager)
        answer |= {"queues": [], "folders": [], "groups": [], "page": pager.described()}
        for key in pager.keys:
            queue = yield from self._reader.read(key.partition(b" ")[2])
            yield
            if all(map(self._tree.is_granted, (queue.path, queue.holders_at, queue.waiters_at))):
                described = yield from self._queue(queue, query, inner_size(pager))
                answer["queues"] += [described] if described["page"]["total"] else []
        for each in folders:
            answer["folders"].append((yield from self._folder(each, query)))
        if summarises and census.is_complete:
            answer |= yield from shard_counts(self._tree, census, wanted, query)
        groups = yield from self._failover_paths(census)
        answer["kinds"][FAILOVER] = len(groups)
        matching = filter(wanted.matches, groups) if kind in ("", FAILOVER) else ()
        answer |= yield from failovers.failovers(self._tree, matching, query)
        return answer | {
            "more": pager.total - len(pager.keys),
            "is_cut_off": not census.is_complete,
            "is_searching": not self._reader.dates.leases.is_searched,
            "counted_ms_ago": max(0, self._reader.now_ms - census.now_ms),
        }

    def _with_party(self, typed: str) -> Generator[None, None, set[bytes]]:
        """Return the queues in which the user sees a text in the row of a holder or waiter.

        Of a client, only whole words count. Else a part of a path, such as "rep", would match all.
        """
        text = searchable(typed)
        found: set[bytes] = set()
        if not text or text.startswith("/"):
            return found
        roster, labels = yield from self._index()
        words = re.compile(rf"(?<!\w){re.escape(text)}(?!\w)")
        for count, each in enumerate(labels, 1):
            client = roster[each.session].private if each.session in roster else ""
            matches = text in each.text or (text in client and words.search(client))
            if matches and each.queue not in found and each.is_visible(self._tree):
                found.add(each.queue)
            if count % LABELS_AT_ONCE == 0:
                yield
        return found

    def _select(
        self,
        census: Census,
        is_wanted: Callable[[bytes], bool],
        wanted_kind: str,
        summarised: set[bytes],
        pager: Pager,
    ) -> Steps:
        """Return the sums, and give the pager the matching queues: the most contended first."""
        sums = dict.fromkeys(("holders", "waiting", "contended", "matching"), 0)
        kinds = dict.fromkeys(KINDS, 0)
        keys: list[bytes] = []
        work = 0
        for path, parent, kind, holders, waiters in census.tallies:
            lookups = 1 + path.count(b"/") if kind == "lease" else 0
            work += 1 + len(path) // LONG_PATH_BYTES + LOOKUP_WORK * lookups
            if work >= NAMES_AT_ONCE:
                pager.add(keys)
                work, keys = 0, []
                yield
            if not self._tree.is_granted(path) or (lookups and not self._tree.may_find(path)):
                continue
            sums["holders"] += holders
            sums["waiting"] += waiters
            sums["contended"] += waiters > 0
            kinds[kind] += 1
            if wanted_kind in ("", kind) and is_wanted(path):
                sums["matching"] += 1
                if waiters or path not in summarised:
                    rank = KINDS.index(kind) if holders or waiters else len(KINDS)
                    keys.append(b"%b%d %b" % (descending(waiters), rank, parent))
        pager.add(keys)
        return {**sums, "kinds": kinds}

    def _failover_paths(self, census: Census) -> Generator[None, None, list[bytes]]:
        """Return the groups that the user may read, and can know of: ephemeral paths are public."""
        known = self._reader.dates.leases
        found = []
        for path in known.failovers | census.sidecars:
            known.check_failover(self._tree.store, path)
            is_known = path in census.sidecars or self._tree.may_find(path)
            if path in known.failovers and is_known and failovers.may_read(self._tree, path):
                found.append(path)
            yield
        return found

    def _queue(self, queue: RecipeQueue, query: Query, size: int) -> Steps:
        pager = Pager(query, size, text_of(queue.path))
        yield from pager.fill(self._keys(queue))
        holds = {each.znode.name: each for each in queue.holders}
        # The readers beyond the head of a long queue have waited for the same writer.
        cause = queue.holders[-1].cause if queue.holders and queue.what != "semaphore" else None
        shown = []
        for key in pager.keys:
            state, number, name = key.split(b" ", 2)
            each = parsed(int(number), name)
            hold = holds.get(name, QueueHolder(each, cause)) if state == _HOLDS else None
            shown.append(self._znode(queue, each, hold, has_expired=state == _EXPIRED))
        # kazoo's permits all have the number 0. The holders come first, and are ordered by age.
        held = sum(each["holds"] for each in shown)
        shown[:held] = sorted(shown[:held], key=lambda each: (each["number"], each.get("since", 0)))
        return {
            "path": text_of(queue.path),
            "what": queue.what,
            "limit": queue.limit if self._tree.readable(queue.path) else None,
            "is_complete": queue.is_complete,
            "holders": queue.holder_count,
            "count": queue.holder_count + queue.waiter_count,
            "contenders": shown,
            "next": next(
                (text_of(e.name) for e in queue.waiters if e.name not in queue.failed), None
            ),
            "page": pager.described(),
        }

    def _keys(self, queue: RecipeQueue) -> Iterator[bytes]:
        """Yield the keys of a queue's holders, waiters and expired terms."""
        listed = {
            _HOLDS: [each.znode for each in queue.holders],
            _WAITS: queue.waiters,
            _EXPIRED: queue.expired if queue.expired and self._tree.may_find(queue.path) else (),
        }
        for state, znodes in listed.items():
            yield from (b"%b %019d %b" % (state, each.number, each.name) for each in znodes)
        for parent, head in queue.heads.items():
            in_head = set(head.names)
            for number, name in head.queued:
                if name not in in_head:
                    state = _HOLDS if queue.holds_beyond(parent, number) else _WAITS
                    yield b"%b %019d %b" % (state, number, name)

    def _folder(self, folder: LockFolder, query: Query) -> Steps:
        shares = {each.key: each for each in folder.shares}
        pager = Pager(query, ROWS_ALONE, f"folder {text_of(folder.path)}")
        yield
        yield from pager.fill(shares)
        return {
            "path": text_of(folder.path),
            "locks": len(folder.locks),
            "holders": len(folder.shares),
            "shares": [self._share(shares[key]) for key in pager.keys],
            "page": pager.described(),
        }

    def _share(self, share: Share) -> dict[str, Any]:
        if share.data is None:
            return {"locks": share.locks}
        return {
            "locks": share.locks,
            "says": text_of(share.data),
            "since": share.since_ms,
            "reserved": not share.session,
            **self._client(share.session),
        }

    def _client(self, session: int) -> dict[str, Any]:
        return {
            "session": in_hex(session) if session else "",
            **self._clients.connection(session),
            **self._clients.process(session),
        }

    def _tenant(self, queue: RecipeQueue, term: QueuedZnode) -> int:
        """Return the session of a lease's holder; 0 if it has none, or the user may not know."""
        alive = child_of(queue.path, alive_beside(text_of(term.name)).encode())
        record = self._tree.readable(alive)
        return 0 if record is None else znode.owner_of(record)

    def _reserved(self, owner: int, *, holds: bool) -> dict[str, Any]:
        """Return the JSON fields to override if a znode's owner is a reservation; else {}."""
        if (row := self._reservations.get(owner)) is None:
            return {}
        left_ms = self._reservations.left_ms(row) if holds else None
        return {"reserved": True, "session": "", "left_ms": left_ms}

    def _znode(
        self, queue: RecipeQueue, each: QueuedZnode, hold: QueueHolder | None, *, has_expired: bool
    ) -> dict[str, Any]:
        """Describe one holder or waiter as JSON.

        If the znode's ACL denies READ to the visitor, only what follows from its name is included.
        """
        path = child_of(queue.holders_at if hold else queue.waiters_at, each.name)
        now_ms = self._reader.now_ms
        is_term = has_expired or (hold is not None and queue.what == "lease")
        named = {
            "number": each.number,
            "name": text_of(each.name),
            "path": text_of(path),
            "holds": hold is not None,
            "reads": each.reads,
            **({"failed": True} if each.name in queue.failed else {}),
            **({"expired": True} if has_expired else {}),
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
        has_token = (
            each.name != KAZOOS if hold or is_term else queue.what not in ("semaphore", "lease")
        )
        data = term.holder[:DATA_BYTES_MAX] if term else znode.data_of(record, DATA_BYTES_MAX)
        return {
            **named,
            **self._client(self._tenant(queue, each) if term else stat.ephemeral_owner),
            # A string, because JavaScript's numbers cannot hold all 64-bit integers.
            "token": str(stat.czxid) if has_token else None,
            "since": stat.ctime,
            "age_ms": [least_ms, most_ms],
            "began": began[0] if began[0] == began[1] else None,
            "until": term and term.end_ms,
            "left_ms": term and max(0, term.end_ms - now_ms),
            "says": text_of(data),
            **self._reserved(stat.ephemeral_owner, holds=hold is not None),
        }
