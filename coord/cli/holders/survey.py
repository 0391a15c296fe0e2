"""Reads the holders and waiters of locks, elections, semaphores and leases through a client.

Recipes are recognised by the names of their znodes: see `coord.wire.locks`. Reads are sent in
batches. The result is not a snapshot: two queues may have been listed at different times.
"""

import math
import re
from collections.abc import Callable, Collection, Iterable
from typing import Any, Final, NamedTuple

from coord.admin_requests import reservations, whereabouts
from coord.cli.output import shown_time
from coord.client import Answer, Batch, Client, NoAuth, NoNode, Znode
from coord.client.recipes._locking import kazoo_lease
from coord.text.difference import visible
from coord.text.duration import duration_text
from coord.wire.locks.holders import has_left, holds_when_first, is_reserved, roles_in
from coord.wire.locks.leases import parse_term
from coord.wire.locks.names import TERM, Contender, is_doubtful, is_of_a_hold, may_be_go, sort_names
from coord.wire.locks.semaphores import (
    ENDINGS,
    PERMITS,
    SemaphorePlace,
    guesses,
    is_permit_pending,
    limit_in,
)
from coord.wire.locks.stored_names import is_latch
from coord.wire.locks.strays import SHIELD, failed_among
from coord.wire.requests import WhereaboutsReply
from coord.wire.reservations import ReservationReply

AT_ONCE: Final = 500
SHOWN_MAX: Final = 60
"""A contender's data is truncated to this many characters when it is printed."""


class Party(NamedTuple):
    """A client that holds a lock or waits for it."""

    path: str
    """The path of the client's znode in the lock's queue."""
    znode: Znode | None
    """The znode's data and stat; None if its ACL forbids reading it. For a lease, the first line of
    the data, which stores the duration, is removed."""
    reads: bool = False
    has_token: bool = True
    """False for the waiters of a semaphore or a lease, which get their token later."""
    until_ms: int | None = None
    """When a lease ends, unless it is renewed."""
    whereabouts: WhereaboutsReply | None = None
    reservation: ReservationReply | None = None

    @property
    def session(self) -> int:
        """The id of the session that owns the znode; 0 if there is none or it is unknown."""
        owner = self.znode.stat.ephemeral_owner if self.znode else 0
        return 0 if is_reserved(self.path, owner) else owner % 2**64

    @property
    def awaits_grant(self) -> bool:
        """Whether this is a reservation that has not been granted the lock yet."""
        return self.reservation is not None and not holds_when_first(self.reservation.stage)

    @property
    def left_ms(self) -> int | None:
        """The remaining TTL of a granted reservation; None for any other contender."""
        reservation = self.reservation
        return None if reservation is None or self.awaits_grant else reservation.left_ms

    @property
    def token(self) -> int | None:
        """The fencing token that the client has now, or will have once it holds the lock."""
        return self.znode.stat.czxid if self.znode and self.has_token else None

    @property
    def name(self) -> str:
        """The client's name for display: the znode's data, or the session id if that is empty."""
        if self.znode is None:
            return "a client whose znode you may not read"
        text = _shown(self.znode.data.decode(errors="surrogateescape"))
        owner = self.session
        return text or (f"session {owner:#x}" if owner else "a client without a name")

    @property
    def where(self) -> str:
        """The client's host, pid and address, if known. For a reservation, its remaining TTL."""
        if self.left_ms is not None:
            return f"reservation, {duration_text(self.left_ms / 1000)} left"
        if self.reservation is not None:
            return "reservation"
        if (known := self.whereabouts) is None:
            return ""
        pid = known.pid and f"pid {known.pid}"
        address = known.address and f"from {known.address}"
        # `coord lock` stores "host:pid" as its data by default. Do not print both twice.
        is_named = self.name == f"{known.host}:{known.pid}"
        parts = (address,) if is_named else (known.host, pid, address)
        return ", ".join(_shown(each) for each in parts if each)

    @property
    def who(self) -> str:
        """The client's name, followed by where it runs if that is known."""
        return f"{self.name} ({self.where})" if self.where else self.name

    def __str__(self) -> str:
        if self.znode is None:
            return self.name
        facts = f"token {self.token}, joined {shown_time(self.znode.stat.ctime_ms)}"
        return f"{self.name} ({', '.join(filter(None, (facts, self.where)))})"


def _shown(text: str) -> str:
    """Escape control characters in text from a client, and truncate it to fit into a line."""
    text = visible(text.strip()).replace("\t", " ")
    return f"{text[:SHOWN_MAX]}..." if len(text) > SHOWN_MAX else text


class Lock(NamedTuple):
    """A lock, an election, a semaphore or a lease."""

    path: str
    kind: str
    holders: list[Party]
    waiting: list[Party]
    parents: frozenset[str]
    """The paths whose children are this lock's contenders or this semaphore's permits."""
    limit: int | None = None
    failed: tuple[Party, ...] = ()
    """The znodes left by failed Lock calls of go-zookeeper. They block the waiters behind them."""

    @property
    def parties(self) -> list[Party]:
        """All holders, waiters and failed Go clients of this lock."""
        return [*self.holders, *self.waiting, *self.failed]

    @property
    def awaits_grant(self) -> bool:
        """Whether the lock has no holder, and its first waiter is a reservation not yet granted."""
        return not self.holders and any(each.awaits_grant for each in self.waiting[:1])


def is_queued(name: str) -> bool:
    """Whether a znode of this name may stand for a holder or a waiter."""
    forms = (TERM, *PERMITS.values())
    return bool(sort_names([name])[0]) or any(each.fullmatch(name) for each in forms)


def kazoo_waiters_path(path: str) -> str:
    """Return the path under which clients wait for kazoo's semaphore: a sibling of `path`."""
    return path + ENDINGS["kazoo"][0]


def _child(parent: str, name: str) -> str:
    return f"{parent.rstrip('/')}/{name}"


class Survey:
    """One scan for locks. It caches the znodes that it reads, so fresh data needs a new Survey."""

    def __init__(self, zk: Client) -> None:
        self._zk = zk
        self._names: dict[str, list[str]] = {}
        self._znodes: dict[str, Znode] = {}
        self._whereabouts: dict[int, WhereaboutsReply] = {}
        """The host, pid and address of each contender's client, by session id."""
        self._reservations: dict[str, ReservationReply] = {}
        self.forbidden: dict[str, NoAuth] = {}
        """The znodes that this client may not read."""

    async def below(self, root: str, most: float = math.inf) -> list[Lock]:
        """Return the locks at and below `root` that have holders or waiters, sorted by path.

        most: limits the number of getChildren requests. The scan is breadth-first, and stops before
        a level of the tree that would exceed the limit.
        """
        level = [root] if root == "/" else [root, kazoo_waiters_path(root)]
        while level and len(self._names) + len(level) <= most:
            await self._fetch(Batch.get_children, level, self._names)
            paths = (_child(path, name) for path in level for name in self._names.get(path, ()))
            level = [path for path in paths if is_of_a_hold(path) is not True]
        return await self.at([path for path, names in self._names.items() if names])

    async def of(self, path: str) -> list[Lock]:
        """Return the locks at exactly this path that have holders or waiters."""
        parents = {path + ending for both in ENDINGS.values() for ending in both}
        found = await self.at([path] if path == "/" else sorted(parents))
        return [each for each in found if each.path == path]

    def children(self, parent: str) -> list[str]:
        """Return the paths of a znode's children from the cache; [] if it was never listed."""
        return [_child(parent, name) for name in self._names.get(parent, ())]

    async def at(self, parents: Collection[str]) -> list[Lock]:
        """Return the locks that have contenders or permits directly below these paths."""
        await self._fetch(Batch.get_children, parents, self._names)
        semaphores = await self._semaphores(parents)
        taken = {path for each in semaphores for path in (each.door, each.permits)}
        queues = {path: self._queue(path) for path in {*parents, *taken}}
        wanted = [_child(path, each.name) for path, queue in queues.items() for each in queue]
        wanted += [path for parent in parents for path in self._named(parent, TERM)]
        wanted += [path for each in semaphores for path in self._permits(each)]
        wanted += [path for parent in parents for path in self._shield(parent)]
        await self._read(wanted)
        locks = [*map(self._semaphore, semaphores)]
        locks += [self._lock(path, queues[path]) for path in parents if path not in taken]
        return sorted((each for each in locks if each.parties), key=lambda each: each.path)

    async def first_holder(self, path: str) -> Party | None:
        """Return one holder of the lock or lease at a path, without reading its waiters."""
        await self._fetch(Batch.get_children, [path], self._names)
        # Read three contenders, because the first may be deleted before it is read.
        queue = self._queue(path)[:3]
        wanted = [*self._named(path, TERM), *(_child(path, each.name) for each in queue)]
        await self._read([*wanted, *self._shield(path)])
        return next(iter(self._lock(path, queue).holders), None)

    async def _read(self, paths: list[str]) -> None:
        """Fetch and cache these znodes, their owners' hosts and pids, and reservations' states."""
        await self._fetch(Batch.get, paths, self._znodes)
        owners = {path: owner for path in paths if (owner := self._owner(path))}
        reserved = {path: owner for path, owner in owners.items() if is_reserved(path, owner)}
        for path, reply in (await reservations(self._zk, reserved)).items():
            if has_left(reply, self._znodes[path].stat.czxid):
                del self._znodes[path]
            else:
                self._reservations[path] = reply
        asked = {owner: path for path, owner in owners.items() if path not in reserved}
        for path, known in (await whereabouts(self._zk, [*asked.values()])).items():
            self._whereabouts[self._owner(path)] = known

    def _owner(self, path: str) -> int:
        return self._znodes[path].stat.ephemeral_owner if path in self._znodes else 0

    async def _fetch(
        self, ask: Callable[[Batch, str], Answer[Any]], paths: Iterable[str], known: dict[str, Any]
    ) -> None:
        """Send a request for each path not yet in `known`, and store the replies there.

        A path that does not exist is skipped. A path that may not be read goes into `forbidden`.
        """
        asked = [path for path in dict.fromkeys(paths) if path not in known]
        for start in range(0, len(asked), AT_ONCE):
            async with self._zk.batch() as batch:
                answers = {path: ask(batch, path) for path in asked[start : start + AT_ONCE]}
            for path, answer in answers.items():
                try:
                    known[path] = answer.result()
                except NoAuth as error:
                    self.forbidden[path] = error
                except NoNode:
                    continue

    def _queue(self, parent: str) -> list[Contender]:
        return sort_names(self._names.get(parent, ()))[0]

    def _named(self, parent: str, form: re.Pattern[str]) -> list[str]:
        return [
            _child(parent, name) for name in self._names.get(parent, ()) if form.fullmatch(name)
        ]

    def _shield(self, parent: str) -> list[str]:
        """Return a list with the path of the znode that keeps go-zookeeper out of this lock.

        The list is empty if that znode is missing, or if no contender could be a Go client.
        """
        names = self._names.get(parent, ())
        matters = SHIELD in names and any(map(may_be_go, names))
        return [_child(parent, SHIELD)] if matters else []

    def _failed(self, parent: str) -> set[str]:
        shield = self._znodes.get(_child(parent, SHIELD))
        data = None if shield is None else shield.data
        names = self._names.get(parent, ())
        return {*failed_among(names, data, lambda name: self._owner(_child(parent, name)))}

    def _parties(self, paths: Iterable[str]) -> list[Party]:
        """Return a Party for each path, except for znodes deleted since they were listed."""
        there = (path for path in paths if path in self._znodes or path in self.forbidden)
        return [
            Party(
                path,
                self._znodes.get(path),
                whereabouts=self._whereabouts.get(self._owner(path)),
                reservation=self._reservations.get(path),
            )
            for path in there
        ]

    def _lock(self, path: str, queue: list[Contender]) -> Lock:
        found = {
            each: party._replace(reads=each.kind == "read")
            for each in queue
            for party in self._parties([_child(path, each.name)])
            if not is_doubtful(each) or party.znode is None or party.znode.stat.ephemeral_owner
        }
        terms = self._parties(self._named(path, TERM))
        roles = roles_in(
            [*found],
            ungranted={each.name for each, party in found.items() if party.awaits_grant},
            failed=self._failed(path),
            is_leased=bool(terms),
        )
        holders, waiting, failed = ([found[each] for each in role] for role in roles)
        parents = frozenset({path})
        if terms:
            return Lock(path, "lease", [*map(_term, terms)], _without_tokens(waiting), parents)
        names = (name.encode(errors="replace") for name in self._names.get(path, ()))
        kind = "election" if any(map(is_latch, names)) else "lock"
        if any(each.kind != "write" for each in found):
            kind = "read/write lock"
        return Lock(path, kind, holders, waiting, parents, failed=tuple(_without_tokens(failed)))

    async def _semaphores(self, parents: Iterable[str]) -> list[SemaphorePlace]:
        """Return the semaphores whose waiters or permits are children of these paths."""
        places = {
            place: None
            for parent in parents
            for place in guesses(parent)
            # Any path could be a kazoo semaphore. Check that only if a child is named like a
            # permit, which saves two reads for each ordinary lock.
            if place.path != parent or self._permits(place)
        }
        folders = [path for each in places for path in (each.path, each.door, each.permits)]
        await self._fetch(Batch.get_children, folders, self._names)
        await self._fetch(Batch.get, [each.path for each in places], self._znodes)
        return [each for each in places if each.is_there(self._names.get, self._limit(each.path))]

    def _limit(self, path: str) -> int | None:
        return limit_in(self._znodes[path].data) if path in self._znodes else None

    def _permits(self, place: SemaphorePlace) -> list[str]:
        return self._named(place.permits, PERMITS[place.library])

    def _semaphore(self, place: SemaphorePlace) -> Lock:
        holders = sorted(self._parties(self._permits(place)), key=lambda each: each.token or 0)
        waiting = self._parties(_child(place.door, each.name) for each in self._queue(place.door))
        if place.library == "curator" and holders and waiting:
            newest = holders[-1]
            head = waiting[0]
            if (
                newest.token
                and head.token
                and is_permit_pending((newest.session, newest.token), (head.session, head.token))
            ):
                holders.pop()
        limit = None if place.library == "curator" else self._limit(place.path)
        parents = frozenset({place.door, place.permits})
        return Lock(place.path, "semaphore", holders, _without_tokens(waiting), parents, limit)


def _without_tokens(parties: list[Party]) -> list[Party]:
    return [each._replace(has_token=False) for each in parties]


def _term(party: Party) -> Party:
    if (znode := party.znode) is None:
        return party
    until_ms = znode.stat.mtime_ms + int(min(1e9, kazoo_lease.lasts(znode, 0)) * 1000)
    return party._replace(znode=Znode(parse_term(znode.data).holder, znode.stat), until_ms=until_ms)
