"""Takes, renews and releases reservations: locks that end with a TTL, not with a session.

The servers track the TTL (see `coord.core.operations.reservations`). The client follows these
rules:

1. It requests the grant only after a listing that shows its own znode and no contender ahead.
2. A waiter has a TTL of a few seconds, so a crashed waiter does not block the queue for long.
3. Of the client's waiters at one path, only the first lists the queue and watches its predecessor.
4. A holder counts its TTL from the moment before it sent the request.
5. A gateway keeps callers that give up from blocking a free lock: see `departures`.
6. A caller of `Client.reserve` withdraws at its timeout as a lock's waiter does: see `acquiring`.

Each request names the reservation by its id, and may be repeated by any client in any session.
"""

import math
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from functools import partial
from typing import Final

import trio

from coord.base.frozen import frozen
from coord.base.wire.errors import NoNode, SessionExpired, Unimplemented
from coord.base.wire.locks.names import contender_named
from coord.base.wire.numbers import ABILITIES_PATH, OpCode, WatcherType
from coord.base.wire.reservations import (
    ABILITY,
    DATA_BYTES_MAX,
    PATH_BYTES_MAX,
    TIME_MS_MAX,
    Act,
    ChangeReservationRequest,
    GetReservationRequest,
    ReservationReply,
    ReserveRequest,
    Stage,
    names_of,
    owner_of,
    seal_of,
)
from coord.client._base.errors import ClientClosed, Taken
from coord.client._base.runtime.proofs import DRIFT, MARGIN
from coord.client._base.runtime.spawning import spawn
from coord.client._locks.queue import rivals
from coord.client._locks.queue.contender_requests import deletes, is_applied
from coord.client._locks.queue.departures import Departed, Departures, OpenTake, Refused
from coord.client._locks.queue.janitor import Janitor
from coord.client._locks.queue.order import Listing
from coord.client._locks.queue.own_znodes import OwnZnode
from coord.client._locks.queue.queue_view import persistent_among
from coord.client._requests.calls import Calls, once_permitted, until_answered
from coord.client._requests.waiting import StillTaken, WaitOver
from coord.client._session.watch_registry import Waiter
from coord.client._znodes.transactions import Guard

WAIT_SECONDS: Final = 5.0
WAITERS_PER_SECOND: Final = 200
"""A waiter's TTL grows by 1 s per this many waiters of the client, to bound the renewal rate."""
WAIT_SHARE: Final = 0.4
"""The fraction of its TTL after which a waiter renews its place in the queue."""


@frozen
class Granted:
    """A reservation that is held. Times are by the client's clock."""

    token: int
    znode: str
    seconds: float
    sent_at: float

    @property
    def deadline(self) -> float:
        """The time until which the lock is certainly held, allowing for clock drift."""
        return self.sent_at + self.seconds * (1 - DRIFT - MARGIN)


def ms_of(seconds: float, name: str = "the time of a reservation") -> int:
    """Convert seconds to milliseconds; raise ValueError unless they are from 1 s to a week."""
    if not 1 <= seconds <= TIME_MS_MAX / 1000:
        raise ValueError(f"{name} must be from 1 s to a week, not {seconds:g} s")
    return round(seconds * 1000)


def refuse_long_data(data: bytes) -> None:
    """Raise ValueError if the data exceed the size limit of a reservation."""
    if len(data) > DATA_BYTES_MAX:
        raise ValueError(
            f"the data of a reservation may have {DATA_BYTES_MAX} bytes, not {len(data)}: keep the"
            " rest in a znode of its own"
        )


class ReservationKey:
    """Sends the requests about one reservation, and keeps the latest reply."""

    def __init__(self, calls: Calls, path: str, secret: str, token: int = 0) -> None:
        self.calls = calls
        self.path = path
        self.token = token
        # Send a hash, to keep the secret out of the servers' log.
        self._key = seal_of(b"", secret.encode())
        self.owner = owner_of(seal_of(path.encode(), self._key))
        self.reply = ReservationReply(Stage.OVER)
        self.sent_at = 0.0
        self.attempts = 0
        """How often the latest write was sent."""
        self.asks = 0
        """How many requests the servers had counted for this waiter at our last `reserve`."""
        self.stays_ms = 0
        """The least TTL while it waits. A ticket must outlast the worker that waits for it."""
        self.has_departed = False
        """Whether the HTTP request has ended. No RESERVE is sent or retried after that."""

    @property
    def paths(self) -> list[str]:
        """The reservation's znode, followed by the twin znodes that exclude other libraries."""
        names = names_of(self.owner, self.reply.token, self.reply.number)
        return [f"{self.path}/{name}" for name in names]

    @property
    def granted(self) -> Granted | None:
        """The granted reservation, if the latest reply says that it is held; otherwise None."""
        if self.reply.stage != Stage.HELD:
            return None
        return Granted(self.token, self.paths[0], self.reply.time_ms / 1000, self.sent_at)

    async def reserve(self, data: bytes, time_ms: int, wait_ms: int) -> int:
        """Create or renew the reservation, and any missing parents. Return its `Stage`."""
        acl = self.calls.default_acl
        request = ReserveRequest(self.path, data, acl, self._key, time_ms, wait_ms)
        while True:
            with suppress(NoNode):
                stage = await self._write(OpCode.RESERVE, request)
                self.asks = self.reply.version
                return stage
            await self.calls.ensure(self.path, container=True)

    async def change(self, act: Act, time_ms: int = 0, block: int = 0, block_ms: int = 0) -> int:
        """Send a `ChangeReservationRequest`; return the `Stage`."""
        request = ChangeReservationRequest(
            self.path, self._key, self.token, act, time_ms, block, block_ms
        )
        return await self._write(OpCode.CHANGE_RESERVATION, request)

    def withdrawal(self) -> ChangeReservationRequest:
        """Return the request that cancels this waiter, unless its caller has asked again."""
        return ChangeReservationRequest(
            self.path, self._key, self.token, Act.WITHDRAW, 0, self.asks
        )

    async def _write(self, opcode: OpCode, request: object) -> int:
        async def attempt() -> None:
            self.attempts += 1
            # Connect before reading the clock, so that an outage does not use up the TTL.
            await self.calls.loop.attached()
            if self.has_departed and opcode == OpCode.RESERVE:
                return
            sent_at = self.calls.loop.clock()
            self.reply = await self.calls.write(opcode, request)
            self.sent_at = sent_at

        self.attempts = 0
        await once_permitted(partial(until_answered, attempt))
        self.token = self.token or self.reply.token
        return self.reply.stage


async def read_reservation(calls: Calls, path: str, owner: int) -> ReservationReply:
    """Return the reservation that owns a child of `path`."""
    reply = ReservationReply(Stage.OVER)
    with suppress(NoNode):
        reply = await calls.read(OpCode.GET_RESERVATION, GetReservationRequest(path, owner))
    return reply


class Reservations:
    """The reservations of one client. Paths include the chroot."""

    def __init__(self, calls: Calls, nursery: trio.Nursery, janitor: Janitor) -> None:
        self._calls = calls
        self._janitor = janitor
        self._nursery = nursery
        self._departures: dict[str, Departures] = {}
        self._asking: dict[trio.Event, int] = {}
        """The owner of each RESERVE that `_ask` has begun. The event is set at its end."""
        self._are_supported = False
        """Whether the servers have said that they keep reservations."""
        self._waiter_tokens: dict[str, dict[trio.Event, int]] = {}
        """This client's waiters by lock path. Each entry maps an event to the waiter's token. The
        event is set when that waiter becomes the client's first, which watches the queue."""
        self._waiters = 0

    async def key(self, path: str, secret: str, token: int = 0) -> ReservationKey:
        """Return a reservation's handle; raise Unimplemented if the servers lack the feature."""
        if len(path.encode()) > PATH_BYTES_MAX:
            raise ValueError(f"the path of a reservation may have {PATH_BYTES_MAX} bytes at most")
        if not self._are_supported:
            abilities = await self._calls.find(ABILITIES_PATH)
            if abilities is None or ABILITY not in abilities.data.decode().split():
                refusal = Unimplemented()
                refusal.reason = (
                    "these servers keep no reservations: connect to replicas of coord, or take a"
                    " lock or a lease"
                )
                raise refusal
            self._are_supported = True
        return ReservationKey(self._calls, path, secret, token)

    async def take(
        self, path: str, secret: str, seconds: float, data: bytes, *, wait: float
    ) -> Granted | None:
        """Reserve the lock for `seconds`; return None after `wait` seconds, or if dequeued.

        The waiter outlasts this call by a few seconds, so another call keeps its place. A call that
        does not wait leaves no new waiter behind.
        """
        time_ms = ms_of(seconds)
        refuse_long_data(data)
        key = await self.key(path, secret)
        if wait <= 0:
            return await self._try(key, data, time_ms)
        until = trio.current_time() + wait
        if await key.reserve(data, time_ms, self._wait_ms()) == Stage.WAITING:
            await self._wait(key, time_ms, until)
        return key.granted

    async def take_in_turn(
        self, key: ReservationKey, seconds: float, data: bytes, until: float
    ) -> Granted | None:
        """Reserve the lock for `seconds`; return None if the waiter was dequeued.

        Raises WaitOver if a contender is still ahead at the time `until`. The caller must then
        release the reservation.
        """
        time_ms = ms_of(seconds)
        if await key.reserve(data, time_ms, self._wait_ms()) == Stage.WAITING:
            with self._among_waiters(key) as first:
                if not await self._await_turn(key, first, until):
                    if key.reply.stage == Stage.WAITING and not first.is_set():
                        raise WaitOver  # an earlier waiter of this client blocks it (rule 3)
                    await self._withdraw_unless_first(key)
                if key.reply.stage != Stage.OVER:
                    await key.change(Act.GRANT, time_ms)
        return key.granted

    async def resume(self, key: ReservationKey, until: float) -> bool:
        """Let a ticket take its turn; return False if it still waits at the time `until`."""
        key.stays_ms = key.reply.time_ms
        if await key.change(Act.WAIT, self._stay_ms(key)) == Stage.WAITING:
            await self._wait(key, key.reply.time_ms, until)
        return key.reply.stage != Stage.WAITING

    async def _withdraw_unless_first(self, key: ReservationKey) -> None:
        """Delete a waiter's znodes and raise WaitOver, or return once no contender is ahead."""
        tried = ""
        while key.reply.stage == Stage.WAITING and (witness := await self._blocker(key)):
            if released := [it for it in self._janitor.leaving(key.path) if it.marker in witness]:
                await self._janitor.wait_for(released)
                continue
            if witness == tried:  # it is still there, so the servers refused for another reason
                raise StillTaken
            tried = witness
            await self._calls.exchange_all([delete := deletes(key.paths, witness)])
            if delete.is_lost:
                raise WaitOver
            if is_applied(delete):
                raise StillTaken

    async def has_contenders(self, path: str) -> bool:
        """Whether somebody holds the lock or waits for it, by a listing behind a sync."""
        await self._janitor.wait_below(path)
        await self._calls.sync()
        return _has_contenders(await self._listing(path))

    async def take_for_caller(
        self, path: str, secret: str, seconds: float, data: bytes, *, wait: float
    ) -> Granted | Refused | None:
        """Like `take`, for an HTTP caller. None is a refusal for which the holder was not read.

        While the lock is free, a call that waits may return late. If it gives up, its waiter may be
        withdrawn early.
        """
        until = trio.current_time() + wait
        time_ms = ms_of(seconds)
        refuse_long_data(data)
        key = await self.key(path, secret)
        try:
            if wait <= 0:
                return await self._try(key, data, time_ms)
            if await self._ask(key, data, time_ms) != Stage.WAITING:
                return key.granted
            take = OpenTake(key.token, key.paths[0], until, seconds)
            with self._departures_at(path).serving(take), self._among_waiters(key) as first:
                with take.scope:
                    take.has_turn = await self._await_turn(key, first, math.inf)
                if not take.has_turn:
                    return take.refusal
                await key.change(Act.GRANT, time_ms)
                return key.granted
        finally:
            key.has_departed = True
            self._note_departure(key)

    async def settle(self, path: str, secret: str) -> None:
        """Wait until no write of a cancelled `take_for_caller` can still take effect."""
        owner = ReservationKey(self._calls, path, secret).owner
        for done in [done for done, its in self._asking.items() if its == owner]:
            await done.wait()
        await self._calls.sync()

    async def _ask(self, key: ReservationKey, data: bytes, time_ms: int) -> int:
        """Send RESERVE from a background task, which survives if the HTTP caller disconnects.

        Withdrawing the abandoned waiter needs the token and the request count from the reply.
        """
        done = trio.Event()
        failure: Exception | None = ClientClosed("the client was closed during this request")

        async def reserve() -> None:
            nonlocal failure
            try:
                await key.reserve(data, time_ms, self._wait_ms())
                failure = None
            except Exception as error:  # noqa: BLE001  (the caller's task raises it)
                failure = error
            finally:
                del self._asking[done]
                done.set()
            if key.has_departed:
                self._note_departure(key)
            elif failure is None and key.path in self._departures:
                self._departures[key.path].discard(key.paths[0])

        await self._calls.loop.attached()
        spawn(self._nursery, reserve)
        self._asking[done] = key.owner
        await done.wait()
        if failure is not None:
            raise failure
        return key.reply.stage

    def _note_departure(self, key: ReservationKey) -> None:
        if key.reply.stage == Stage.WAITING and key.asks:
            waiter = Departed(key.withdrawal(), trio.current_time())
            with suppress(ClientClosed):  # the waiter just expires
                self._departures_at(key.path).add(key.paths[0], waiter)

    def _departures_at(self, path: str) -> Departures:
        if path not in self._departures:
            try:
                spawn(self._nursery, self._watch_departures, path)
            except RuntimeError:
                raise self._calls.loop.closed() from None
            self._departures[path] = Departures(self._calls, path)
        return self._departures[path]

    async def _watch_departures(self, path: str) -> None:
        try:
            await self._departures[path].run()
        finally:
            del self._departures[path]

    async def _try(self, key: ReservationKey, data: bytes, time_ms: int) -> Granted | None:
        """Take the lock if nobody is ahead. Only a waiter that existed before stays queued."""
        wait_ms = self._wait_ms()
        is_new = await key.reserve(data, time_ms, 0) == Stage.REFUSED
        if is_new:
            if _has_contenders(await self._listing(key.path)):
                return None
            await key.reserve(data, time_ms, wait_ms)
        if key.reply.stage == Stage.WAITING:
            await self._wait(key, time_ms, -math.inf)
        if key.reply.stage == Stage.WAITING:
            await (key.change(Act.LEAVE) if is_new else key.change(Act.WAIT, wait_ms))
            return None
        return key.granted

    async def renew(
        self, path: str, secret: str, token: int, seconds: float | None
    ) -> Granted | None:
        """Renew for `seconds`, or for the previous TTL; return None if the reservation is over."""
        key = await self.key(path, secret, token or -1)
        await key.change(Act.RENEW, 0 if seconds is None else ms_of(seconds))
        return key.granted

    async def leave(self, path: str, secret: str) -> int:
        """Cancel a waiter and return 0. If it holds the lock, return its fencing token instead."""
        key = await self.key(path, secret)
        return key.token if await key.change(Act.LEAVE) == Stage.HELD else 0

    async def release(self, path: str, secret: str, token: int) -> bool:
        """Release a reservation; return False if it had certainly ended before this call."""
        key = await self.key(path, secret, token or -1)
        if await key.change(Act.RELEASE) == Stage.REFUSED:
            raise occupied(key)
        return key.reply.stage != Stage.OVER or key.attempts > 1

    async def guard(self, path: str, secret: str, token: int) -> Guard | None:
        """Return a transaction guard that checks this reservation; None if it is no longer held."""
        key = await self.key(path, secret)
        key.reply = await read_reservation(self._calls.synced(sync=True), path, key.owner)
        is_held = (key.reply.stage, key.reply.token) == (Stage.HELD, token)
        return Guard(key.paths[0]) if is_held else None

    def _wait_ms(self) -> int:
        return round(1000 * (WAIT_SECONDS + self._waiters / WAITERS_PER_SECOND))

    def _stay_ms(self, key: ReservationKey) -> int:
        return max(self._wait_ms(), key.stays_ms)

    @contextmanager
    def _among_waiters(self, key: ReservationKey) -> Iterator[trio.Event]:
        tokens = self._waiter_tokens.setdefault(key.path, {})
        first = trio.Event()
        tokens[first] = key.token
        self._waiters += 1
        self._calls.loop.queued.add(first)
        if key.token == min(tokens.values()):
            first.set()
        try:
            yield first
        finally:
            self._waiters -= 1
            self._calls.loop.queued.discard(first)
            del tokens[first]
            if not tokens:
                del self._waiter_tokens[key.path]
            elif first.is_set():
                min(tokens, key=tokens.__getitem__).set()

    async def _wait(self, key: ReservationKey, time_ms: int, until: float) -> None:
        """Return when the reservation is held or over, or at the time `until`."""
        with self._among_waiters(key) as first:
            if await self._await_turn(key, first, until):
                await key.change(Act.GRANT, time_ms)

    async def _await_turn(self, key: ReservationKey, first: trio.Event, until: float) -> bool:
        """Keep a waiter in the queue until `until` at most; return whether to send GRANT."""
        calls = self._calls
        renew_at = trio.current_time() + key.reply.left_ms / 1000 * WAIT_SHARE
        watch: Waiter | None = None
        try:
            while key.reply.stage == Stage.WAITING:
                if first.is_set() and (watch is None or watch.is_raised):
                    if not (blocker := await self._blocker(key)):
                        break
                    if watch is not None:
                        calls.watches.leave(watch)
                    watch = calls.watches.wait_for(blocker, WatcherType.DATA)
                    watch.lower_flag()
                    if await calls.find(blocker, watch=True) is None:
                        watch.raise_flag()
                if trio.current_time() >= until:
                    return False
                with trio.move_on_at(min(until, renew_at)):
                    await (watch or first).wait()
                if trio.current_time() >= renew_at:
                    renew_at = trio.current_time() + self._wait_ms() / 1000 * WAIT_SHARE
                    await key.change(Act.WAIT, self._stay_ms(key))
        finally:
            if watch is not None:
                calls.watches.leave(watch)
        # Send GRANT even if a concurrent call has already acquired the lock for this reservation,
        # because this call needs a fresh TTL.
        return key.reply.stage != Stage.OVER

    async def _blocker(self, key: ReservationKey) -> str:
        """Return the nearest contender ahead; "" if there is none, or the reservation is over."""
        while True:
            with suppress(SessionExpired):
                own = OwnZnode(await self._calls.loop.attached(), key.path, "", key.paths[0])
                listing = await self._listing(key.path)
                contender = contender_named(own.name, "write")
                if own.name not in listing.names:
                    # A listing without our znode may be stale, and must not lead to a grant.
                    await key.change(Act.LEAVE)
                    return ""
                await self._refuse_rivals(key, own, listing)
                ahead = listing.blockers(contender)
                return f"{key.path}/{ahead[-1].name}" if ahead else ""

    async def _refuse_rivals(self, key: ReservationKey, own: OwnZnode, listing: Listing) -> None:
        """Leave the queue and raise ValueError if a semaphore or a lease uses the path."""
        try:
            await rivals.refuse(self._calls, own, listing.others, "a reservation")
        except ValueError:
            await key.change(Act.LEAVE)
            raise

    async def _listing(self, path: str) -> Listing:
        listing = Listing(await self._calls.names(path))
        listing.leave_out(await persistent_among(self._calls, path, listing, None))
        return listing


def _has_contenders(listing: Listing) -> bool:
    return bool(listing.queue)


def occupied(key: ReservationKey) -> Taken:
    """Return the error for a ticket that another `with zk.reservation` block is using."""
    return Taken(
        f"another block is inside this reservation of {key.calls.user_path(key.path)}, as when a"
        " task is delivered twice: leave the work to that one, or try again later"
    )
