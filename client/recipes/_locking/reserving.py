"""Takes, renews and releases reservations: contenders that last a time instead of a session.

The servers keep their time, by the rules of `coord.operations.reservations`. The client adds these:

1. It asks for the hold only after a listing that shows its own znode and no contender ahead.
2. A waiter lasts a few seconds at a time, so one that vanishes does not block the queue for long.
3. Of the client's waiters at one path, only the first lists the queue and watches its blocker.
4. A holder counts its time from the moment before it sent the request.
5. A gateway withdraws the waiters of departed callers from a free lock: see `departures`.

Each request names the reservation by its id, and may be repeated by any client in any session.
"""

from collections.abc import Awaitable, Callable, Iterator
from contextlib import contextmanager, suppress
from functools import partial
from typing import Final

import trio

from coord.client._requests.calls import Calls, once_permitted, until_answered
from coord.client._requests.watch_registry import Waiter
from coord.client._runtime.proofs import DRIFT, MARGIN
from coord.client._runtime.spawning import spawn
from coord.client.errors import ClientClosed, WouldBlock
from coord.client.recipes._locking import go_strays, rivals
from coord.client.recipes._locking.departures import Departed, Departures
from coord.client.recipes._locking.leftovers import Place
from coord.client.recipes._locking.order import Listing
from coord.client.recipes._locking.queue_view import persistent_among
from coord.client.transactions import Guard
from coord.frozen import frozen
from coord.wire.errors import NoNode, SessionExpired, Unimplemented
from coord.wire.locks.names import Contender, contender_named
from coord.wire.numbers import ABILITIES_PATH, OpCode, WatcherType
from coord.wire.reservations import (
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

WAIT_SECONDS: Final = 5.0
WAITERS_PER_SECOND: Final = 200
"""A waiter lasts a second longer for so many others of its client, which bounds their writes."""
WAIT_SHARE: Final = 0.4
"""A waiter renews after this share of its time."""


@frozen
class Granted:
    """A reservation that is held. Times are by the client's clock."""

    token: int
    znode: str
    seconds: float
    sent_at: float

    @property
    def deadline(self) -> float:
        """Until when it is certain."""
        return self.sent_at + self.seconds * (1 - DRIFT - MARGIN)


def ms_of(seconds: float, name: str = "the time of a reservation") -> int:
    """Return a time in milliseconds, or raise ValueError."""
    if not 1 <= seconds <= TIME_MS_MAX / 1000:
        raise ValueError(f"{name} must be from 1 s to a week, not {seconds:g} s")
    return round(seconds * 1000)


def refuse_long_data(data: bytes) -> None:
    """Raise ValueError unless the servers take this data."""
    if len(data) > DATA_BYTES_MAX:
        raise ValueError(
            f"the data of a reservation may have {DATA_BYTES_MAX} bytes, not {len(data)}: keep the"
            " rest in a znode of its own"
        )


class ReservationKey:
    """Sends the requests about one reservation, and keeps the latest reply."""

    def __init__(self, calls: Calls, path: str, secret: str, token: int = 0) -> None:
        self.calls, self.path, self.token = calls, path, token
        self._key = seal_of(b"", secret.encode())  # the servers' log must not show the id
        self.owner = owner_of(seal_of(path.encode(), self._key))
        self.reply, self.sent_at = ReservationReply(Stage.OVER), 0.0
        self.attempts = 0
        """How often the latest write was sent."""
        self.asks = 0
        """The waiter's count of requests, as of this key's own `reserve`."""
        self.has_departed = False
        """Whether its caller has gone, so that nothing may be reserved for it any more."""

    @property
    def paths(self) -> list[str]:
        """Its znode, and the twins."""
        names = names_of(self.owner, self.reply.token, self.reply.number)
        return [f"{self.path}/{name}" for name in names]

    @property
    def granted(self) -> Granted | None:
        """The hold that the latest reply shows."""
        if self.reply.stage != Stage.HELD:
            return None
        return Granted(self.token, self.paths[0], self.reply.time_ms / 1000, self.sent_at)

    async def reserve(self, data: bytes, time_ms: int, wait_ms: int) -> int:
        """Send a `ReserveRequest`; return the `Stage`."""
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

    async def _write(self, opcode: OpCode, request: object) -> int:
        async def attempt() -> None:
            self.attempts += 1
            await self.calls.loop.attached()  # an outage must not count against the hold
            if self.has_departed and opcode == OpCode.RESERVE:
                return
            sent_at = self.calls.loop.clock()
            self.reply, self.sent_at = await self.calls.write(opcode, request), sent_at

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

    def __init__(self, calls: Calls, nursery: trio.Nursery) -> None:
        self._calls = calls
        self._nursery = nursery
        self._departures: dict[str, Departures] = {}
        self._are_known = False
        """Whether the servers have said that they keep reservations."""
        self._lines: dict[str, dict[trio.Event, int]] = {}
        """By path: the token of each waiter, under the event that makes it the first (rule 3)."""
        self._waiters = 0

    async def key(self, path: str, secret: str, token: int = 0) -> ReservationKey:
        """Return what sends a reservation's requests; raise Unimplemented if no server would."""
        if len(path.encode()) > PATH_BYTES_MAX:
            raise ValueError(f"the path of a reservation may have {PATH_BYTES_MAX} bytes at most")
        if not self._are_known:
            abilities = await self._calls.find(ABILITIES_PATH)
            if abilities is None or ABILITY not in abilities.data.decode().split():
                refusal = Unimplemented()
                refusal.reason = (
                    "these servers keep no reservations: upgrade every replica to coord 0.5 or"
                    " later, or take a lock or a lease"
                )
                raise refusal
            self._are_known = True
        return ReservationKey(self._calls, path, secret, token)

    async def take(
        self, path: str, secret: str, seconds: float, data: bytes, *, wait: float
    ) -> Granted | None:
        """Hold for `seconds`; return None after `wait` seconds, or if the waiter was removed.

        The waiter outlasts this call by a few seconds, so another call keeps its place. A call that
        does not wait leaves no new waiter behind.
        """
        time_ms = ms_of(seconds)
        refuse_long_data(data)
        key = await self.key(path, secret)
        return await self._take(key, partial(key.reserve, data, time_ms), time_ms, wait)

    async def take_for_caller(
        self, path: str, secret: str, seconds: float, data: bytes, *, wait: float
    ) -> Granted | None:
        """Like `take`, for a caller that may never come back to leave the queue (rule 5)."""
        time_ms = ms_of(seconds)
        refuse_long_data(data)
        key = await self.key(path, secret)
        try:
            return await self._take(key, partial(self._ask, key, data, time_ms), time_ms, wait)
        finally:
            key.has_departed = True
            self._note_departure(key)

    async def _ask(self, key: ReservationKey, data: bytes, time_ms: int, wait_ms: int) -> int:
        """Reserve in a task that outlives a hang-up, because a withdrawal needs the reply."""
        if not wait_ms:  # no hang-up cancels a request that does not wait
            return await key.reserve(data, time_ms, 0)
        done = trio.Event()
        failure: Exception | None = ClientClosed("the client was closed during this request")

        async def reserve() -> None:
            nonlocal failure
            try:
                await key.reserve(data, time_ms, wait_ms)
                failure = None
            except Exception as error:  # noqa: BLE001  (the caller's task raises it)
                failure = error
            finally:
                done.set()
            if key.has_departed:
                self._note_departure(key)
            elif failure is None and key.path in self._departures:
                self._departures[key.path].discard(key.paths[0])

        await self._calls.loop.attached()
        spawn(self._nursery, reserve)
        await done.wait()
        if failure is not None:
            raise failure
        return key.reply.stage

    def _note_departure(self, key: ReservationKey) -> None:
        if key.reply.stage != Stage.WAITING or not key.asks:
            return
        path = key.path
        if path not in self._departures:
            try:
                spawn(self._nursery, self._watch_departures, path)
            except RuntimeError:  # the client is closed, so the waiter just expires
                return
            self._departures[path] = Departures(
                self._calls,
                path,
                partial(self._listing, path),
                lambda: self._lines.get(path, {}).values(),
            )
        withdraw = partial(key.change, Act.WITHDRAW, block=key.asks)
        waiter = Departed(key.token, key.asks, trio.current_time(), withdraw)
        self._departures[path].add(key.paths[0], waiter)

    async def _watch_departures(self, path: str) -> None:
        try:
            await self._departures[path].run()
        finally:
            del self._departures[path]

    async def _take(
        self,
        key: ReservationKey,
        reserve: Callable[[int], Awaitable[int]],
        time_ms: int,
        wait: float,
    ) -> Granted | None:
        """reserve: sends the `ReserveRequest` with a `wait_ms`."""
        until = trio.current_time() + wait
        wait_ms = self._wait_ms()
        is_try = await reserve(wait_ms if wait > 0 else 0) == Stage.REFUSED
        if is_try:
            listing = await self._listing(key.path)
            if len(listing.queue) > len(go_strays.suspects(listing)):
                return None
            await reserve(wait_ms)
        if key.reply.stage == Stage.WAITING:
            with self._in_line(key) as first:
                await self._wait(key, first, time_ms, until)
        if wait <= 0 and key.reply.stage == Stage.WAITING:
            await (key.change(Act.LEAVE) if is_try else key.change(Act.WAIT, wait_ms))
            return None
        return key.granted

    async def renew(
        self, path: str, secret: str, token: int, seconds: float | None
    ) -> Granted | None:
        """Hold on for `seconds`, or for the time last asked; return None if the hold has ended."""
        key = await self.key(path, secret, token or -1)
        await key.change(Act.RENEW, 0 if seconds is None else ms_of(seconds))
        return key.granted

    async def leave(self, path: str, secret: str) -> int:
        """Remove a waiter, and return 0. A holder stays: return its token."""
        key = await self.key(path, secret)
        return key.token if await key.change(Act.LEAVE) == Stage.HELD else 0

    async def release(self, path: str, secret: str, token: int) -> bool:
        """End a hold; return False if it is known to have ended before."""
        key = await self.key(path, secret, token or -1)
        if await key.change(Act.RELEASE) == Stage.REFUSED:
            raise occupied(key)
        return key.reply.stage != Stage.OVER or key.attempts > 1

    async def guard(self, path: str, secret: str, token: int) -> Guard | None:
        """Return the guard of a hold; None if it has ended."""
        key = await self.key(path, secret)
        key.reply = await read_reservation(self._calls.synced(sync=True), path, key.owner)
        is_held = (key.reply.stage, key.reply.token) == (Stage.HELD, token)
        return Guard(key.paths[0]) if is_held else None

    def _wait_ms(self) -> int:
        return round(1000 * (WAIT_SECONDS + self._waiters / WAITERS_PER_SECOND))

    @contextmanager
    def _in_line(self, key: ReservationKey) -> Iterator[trio.Event]:
        line, first = self._lines.setdefault(key.path, {}), trio.Event()
        line[first] = key.token
        self._waiters += 1
        self._calls.loop.queued.add(first)
        if key.token == min(line.values()):
            first.set()
        try:
            yield first
        finally:
            self._waiters -= 1
            self._calls.loop.queued.discard(first)
            del line[first]
            if not line:
                del self._lines[key.path]
            elif first.is_set():
                min(line, key=line.__getitem__).set()

    async def _wait(
        self, key: ReservationKey, first: trio.Event, time_ms: int, until: float
    ) -> None:
        """Return when the reservation is held or over, or at the time `until`."""
        calls, renew_at = self._calls, trio.current_time() + key.reply.left_ms / 1000 * WAIT_SHARE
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
                    return
                with trio.move_on_at(min(until, renew_at)):
                    await (watch or first).wait()
                if trio.current_time() >= renew_at:
                    renew_at = trio.current_time() + self._wait_ms() / 1000 * WAIT_SHARE
                    await key.change(Act.WAIT, self._wait_ms())
        finally:
            if watch is not None:
                calls.watches.leave(watch)
        if key.reply.stage != Stage.OVER:  # also if another call holds: this one's time starts now
            await key.change(Act.GRANT, time_ms)

    async def _blocker(self, key: ReservationKey) -> str:
        """Return the nearest contender ahead; "" if there is none, or the reservation is over."""
        while True:
            with suppress(SessionExpired):
                place = Place(await self._calls.loop.attached(), key.path, "", key.paths[0])
                listing, own = await self._listing(key.path), contender_named(place.name, "write")
                if place.name not in listing.names:
                    await key.change(Act.LEAVE)  # rule 1, also if this replica lags
                    return ""
                if await self._clear(key, place, own, listing):
                    ahead = listing.blockers(own)
                    return f"{key.path}/{ahead[-1].name}" if ahead else ""

    async def _clear(
        self, key: ReservationKey, place: Place, own: Contender, listing: Listing
    ) -> bool:
        """Refuse a path of another recipe, and delete Go's strays. Return False to list again."""
        try:
            await rivals.refuse(self._calls, place, listing.others, "a reservation")
        except ValueError:
            await key.change(Act.LEAVE)
            raise
        return await go_strays.Sweep(self._calls, place, own).run(listing)

    async def _listing(self, path: str) -> Listing:
        listing = Listing(await self._calls.names(path))
        listing.leave_out(await persistent_among(self._calls, path, listing, None))
        return listing


def occupied(key: ReservationKey) -> WouldBlock:
    """Return the error for a reservation inside which another block runs."""
    return WouldBlock(
        f"another block is inside this reservation of {key.calls.user_path(key.path)}, as when a"
        " task is delivered twice: leave the work to that one, or try again later"
    )
