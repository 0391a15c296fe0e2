"""Reads who holds and who waits for locks, elections, semaphores and leases, as a client.

It knows them by the names of their znodes: see `coord.client.recipes._locking.layouts`. All reads
are sent in batches. Each queue is listed at one moment, but two queues may be of different moments.
"""

import re
from collections.abc import Callable, Collection, Iterable, Iterator
from typing import Any, Final, NamedTuple

from coord.cli.output import shown_time
from coord.client import Answer, Batch, Client, NoAuth, NoNode, Znode
from coord.client.recipes._locking import kazoo_lease
from coord.client.recipes._locking.layouts import (
    BARE_KAZOO,
    SEMAPHORES,
    Contender,
    LayoutName,
    SemaphoreLayout,
    is_doubtful,
    is_of_a_hold,
    sort_names,
)
from coord.client.recipes._locking.order import holder_count
from coord.text.difference import visible

AT_ONCE: Final = 500
SHOWN_MAX: Final = 60
"""A line shows this many characters of a contender's data."""
_TERM: Final = re.compile("term-[0-9a-f]{32}")
_CURATORS_PERMIT: Final = re.compile(r"_c_.*-lease-\d{10,}")
_LATCH: Final = re.compile(r"latch-\d{10,}$")


class Party(NamedTuple):
    """A client that holds or waits."""

    path: str
    """Its znode."""
    znode: Znode | None
    """None if the ACL forbids reading it. A lease's data is only the holder's own part."""
    reads: bool = False
    has_token: bool = True
    """False for the waiters of a semaphore or a lease, which get their token later."""
    until_ms: int | None = None
    """When a lease ends, unless it is renewed."""

    @property
    def token(self) -> int | None:
        """The fencing token that it has, or will have."""
        return self.znode.stat.czxid if self.znode and self.has_token else None

    @property
    def name(self) -> str:
        """Its data, or else its session."""
        if self.znode is None:
            return "a client whose znode you may not read"
        text = visible(self.znode.data.decode(errors="surrogateescape").strip()).replace("\t", " ")
        if len(text) > SHOWN_MAX:
            return f"{text[:SHOWN_MAX]}..."
        owner = self.znode.stat.ephemeral_owner % 2**64
        return text or (f"session {owner:#x}" if owner else "a client without a name")

    def __str__(self) -> str:
        if self.znode is None:
            return self.name
        return f"{self.name} (token {self.token}, joined {shown_time(self.znode.stat.ctime_ms)})"


class Lock(NamedTuple):
    """A lock, an election, a semaphore or a lease."""

    path: str
    kind: str
    holders: list[Party]
    waiting: list[Party]
    parents: frozenset[str]
    """The parents of its contenders and permits."""
    limit: int | None = None


def is_queued(name: str) -> bool:
    """Whether a znode of this name may stand for a holder or a waiter."""
    forms = (_TERM, _CURATORS_PERMIT, BARE_KAZOO)
    return bool(sort_names([name])[0]) or any(each.fullmatch(name) for each in forms)


def kazoos_door(path: str) -> str:
    """Return where the waiters of kazoo's semaphore are: beside its path, and not below."""
    return SEMAPHORES["kazoo"].door.format(path=path)


def _child(parent: str, name: str) -> str:
    return f"{parent.rstrip('/')}/{name}"


class Survey:
    """One reading. It asks for each znode only once."""

    def __init__(self, zk: Client) -> None:
        self._zk = zk
        self._names: dict[str, list[str]] = {}
        self._znodes: dict[str, Znode] = {}
        self.forbidden: set[str] = set()
        """The znodes that this client may not read."""

    async def below(self, root: str) -> list[Lock]:
        """Return all that is held or awaited at and below a path, sorted by path."""
        level = [root] if root == "/" else [root, kazoos_door(root)]
        while level:
            await self._fetch(Batch.get_children, level, self._names)
            paths = (_child(path, name) for path in level for name in self._names.get(path, ()))
            level = [path for path in paths if is_of_a_hold(path) is not True]
        return await self.at([path for path, names in self._names.items() if names])

    async def at(self, parents: Collection[str]) -> list[Lock]:
        """Return the locks that have contenders or permits directly below these paths."""
        await self._fetch(Batch.get_children, parents, self._names)
        semaphores = await self._semaphores(parents)
        taken = {path for root, layout in semaphores for path in _folders(root, layout)}
        queues = {path: self._queue(path) for path in {*parents, *taken}}
        wanted = [_child(path, each.name) for path, queue in queues.items() for each in queue]
        wanted += [path for parent in parents for path in self._named(parent, _TERM)]
        wanted += [path for each in semaphores for path in self._permits(*each)]
        await self._fetch(Batch.get, wanted, self._znodes)
        locks = [self._semaphore(root, layout) for root, layout in semaphores]
        locks += [self._lock(path, queues[path]) for path in parents if path not in taken]
        return sorted(
            (each for each in locks if each.holders or each.waiting), key=lambda e: e.path
        )

    async def first_holder(self, path: str) -> Party | None:
        """Return one holder of the lock or lease at a path, without reading its waiters."""
        await self._fetch(Batch.get_children, [path], self._names)
        queue = self._queue(path)[:3]  # more than one, because the first may be leaving
        wanted = [*self._named(path, _TERM), *(_child(path, each.name) for each in queue)]
        await self._fetch(Batch.get, wanted, self._znodes)
        return next(iter(self._lock(path, queue).holders), None)

    async def _fetch(
        self, ask: Callable[[Batch, str], Answer[Any]], paths: Iterable[str], known: dict[str, Any]
    ) -> None:
        """Add the answers to `known`. A missing znode gets no entry."""
        asked = [path for path in dict.fromkeys(paths) if path not in known]
        for start in range(0, len(asked), AT_ONCE):
            async with self._zk.batch() as batch:
                answers = {path: ask(batch, path) for path in asked[start : start + AT_ONCE]}
            for path, answer in answers.items():
                try:
                    known[path] = answer.result()
                except NoAuth:
                    self.forbidden.add(path)
                except NoNode:
                    continue

    def _queue(self, parent: str) -> list[Contender]:
        return sort_names(self._names.get(parent, ()))[0]

    def _named(self, parent: str, form: re.Pattern[str]) -> list[str]:
        return [
            _child(parent, name) for name in self._names.get(parent, ()) if form.fullmatch(name)
        ]

    def _parties(self, paths: Iterable[str]) -> list[Party]:
        """Leave out the znodes that have gone since they were listed."""
        there = (path for path in paths if path in self._znodes or path in self.forbidden)
        return [Party(path, self._znodes.get(path)) for path in there]

    def _lock(self, path: str, queue: list[Contender]) -> Lock:
        found = {
            each: party._replace(reads=each.kind == "read")
            for each in queue
            for party in self._parties([_child(path, each.name)])
            if not is_doubtful(each) or party.znode is None or party.znode.stat.ephemeral_owner
        }
        queue, parties, parents = [*found], [*found.values()], frozenset({path})
        if terms := self._parties(self._named(path, _TERM)):
            return Lock(path, "lease", [*map(_term, terms)], _without_tokens(parties), parents)
        count = holder_count(queue)
        if len(queue) > 1 and queue[0].number == queue[1].number:
            count = 2  # a writer of Curator that also reads uses one number twice
        kind = "election" if any(map(_LATCH.search, self._names.get(path, ()))) else "lock"
        if any(each.kind != "write" for each in queue):
            kind = "read/write lock"
        return Lock(path, kind, parties[:count], parties[count:], parents)

    async def _semaphores(self, parents: Iterable[str]) -> list[tuple[str, SemaphoreLayout]]:
        """Return the semaphores whose doors or permits are at these paths."""
        guesses = {(root, name): None for each in parents for root, name in self._guesses(each)}
        layouts = [(root, SEMAPHORES[name]) for root, name in guesses]
        folders = [path for each in layouts for path in (each[0], *_folders(*each))]
        await self._fetch(Batch.get_children, folders, self._names)
        await self._fetch(Batch.get, [root for root, _ in layouts], self._znodes)
        return [each for each in layouts if self._is_semaphore(*each)]

    def _guesses(self, parent: str) -> Iterator[tuple[str, LayoutName]]:
        for name, layout in SEMAPHORES.items():
            for ending in _folders("", layout):
                fits = parent.endswith(ending) if ending else self._named(parent, BARE_KAZOO)
                if fits and (root := parent.removesuffix(ending)):
                    yield root, name

    def _is_semaphore(self, root: str, layout: SemaphoreLayout) -> bool:
        if layout.library == "kazoo":
            return kazoos_door(root) in self._names
        if layout.twin is None:
            return bool(self._permits(root, layout))
        twin = layout.twin.format(name="")
        has_twin = any(name.endswith(twin) for name in self._names.get(root, ()))
        return has_twin or self._limit(root) is not None

    def _limit(self, root: str) -> int | None:
        data = self._znodes[root].data.strip() if root in self._znodes else b""
        return int(data) if data.isdigit() and len(data) < 20 else None

    def _permits(self, root: str, layout: SemaphoreLayout) -> list[str]:
        parent = layout.permits.format(path=root)
        if layout.library == "coord":
            return [_child(parent, each.name) for each in self._queue(parent)]
        return self._named(parent, BARE_KAZOO if layout.library == "kazoo" else _CURATORS_PERMIT)

    def _semaphore(self, root: str, layout: SemaphoreLayout) -> Lock:
        door, permits = _folders(root, layout)
        holders = sorted(self._parties(self._permits(root, layout)), key=lambda e: e.token or 0)
        waiting = self._parties(_child(door, each.name) for each in self._queue(door))
        if layout.library == "curator" and holders and waiting:
            # Curator's client creates its permit in the door, and stays there until there is room.
            newest, head = holders[-1].znode, waiting[0].znode
            is_heads = newest and head and newest.stat.ephemeral_owner == head.stat.ephemeral_owner
            if is_heads and (holders[-1].token or 0) > (waiting[0].token or 0):
                holders.pop()
        limit = self._limit(root) if layout.stores_limit else None
        parents = frozenset({door, permits})
        return Lock(root, "semaphore", holders, _without_tokens(waiting), parents, limit)


def _folders(root: str, layout: SemaphoreLayout) -> tuple[str, str]:
    return layout.door.format(path=root), layout.permits.format(path=root)


def _without_tokens(parties: list[Party]) -> list[Party]:
    return [each._replace(has_token=False) for each in parties]


def _term(party: Party) -> Party:
    if (znode := party.znode) is None:
        return party
    until_ms = znode.stat.mtime_ms + int(min(1e9, kazoo_lease.lasts(znode, 0)) * 1000)
    return party._replace(
        znode=Znode(znode.data.partition(b"\n")[2], znode.stat), until_ms=until_ms
    )
