"""The public API of reservations: `Ticket`, and the `with` block that renews a ticket.

`queue.reserving` acquires the lock. Each block sends its own random id with every renewal. The
servers reject other blocks for the same ticket until that renewal is `takeover` seconds old. The
block that then replaces it gets a greater token: see `queue.takeover`.
"""

import math
import os
import socket
from collections.abc import AsyncIterator
from contextlib import suppress
from functools import partial
from typing import Final

import attrs
import trio

from coord.base.frozen import define, frozen, record
from coord.base.wire.errors import NoAuth, NoNode
from coord.base.wire.numbers import OpCode, WatcherType
from coord.base.wire.requests import CheckRequest
from coord.base.wire.reservations import Act, Stage
from coord.client._base.diagnosis.scopes import scope
from coord.client._base.errors import LockLost, Taken
from coord.client._base.session import Session
from coord.client._base.znodes import new_marker
from coord.client._locks.missing_guard import look_at, unless_parent_holds
from coord.client._locks.queue.holding import Acquirer
from coord.client._locks.queue.own_znodes import OwnZnode
from coord.client._locks.queue.pinned_client import PinnedCalls
from coord.client._locks.queue.renewing import RenewedHold
from coord.client._locks.queue.reserving import (
    ReservationKey,
    Reservations,
    ms_of,
    occupied,
    refuse_long_data,
)
from coord.client._locks.queue.takeover import Entry
from coord.client._process.lineage import show_reservation
from coord.client._requests.calls import Calls
from coord.client._requests.waiting import Deadlines, StillTaken, WaitOver
from coord.client._session.watch_registry import Waiter
from coord.client._znodes.operations import Operations
from coord.client._znodes.transactions import Guard, Standing, Transaction

TAKEOVER_SECONDS: Final = 30.0
RETRY_SECONDS: Final = 1.0
"""The retry interval while another block uses the ticket. No event reports that block's crash."""


@frozen
class Ticket:
    """A reservation that `Client.reserve` has made.

    ticket = await zk.reserve("/exports/7", 600)
    print(ticket.path, ticket.token, len(ticket.id))
    """

    path: str
    """The path of the reserved lock."""
    id: str = attrs.field(repr=False)
    """A random secret, which `Client.reservation` takes in any process."""
    token: int
    """The fencing token. A block that takes over the ticket gets a greater one."""
    _znode: str = attrs.field(repr=False)

    def guard(self) -> Guard:
        """Return a guard: it makes a transaction fail with NoNode once the reservation has ended.

            ticket = await zk.reserve("/exports/7", 600)
            async with zk.transaction() as both:
                both.add(ticket.guard())
                both.set_data("/state", b"queued")

        It also fails after a block has taken over the ticket.
        """
        return Guard(self._znode)


class OwnReservation(OwnZnode):
    """The cleanup of a reservation: it is released, or kept for the next `with` block."""

    act = Act.RELEASE
    stays_until = -math.inf
    """The lock stays taken until this time of the client's clock, even after the release."""
    watch: Waiter | None = None

    def __init__(self, session: Session, key: ReservationKey, block: int = 0) -> None:
        marker = f"{key.owner:016x}"  # as in the names of its znodes
        OwnZnode.__init__(self, session, key.path, marker, is_owned=False)
        self.key = key
        self.block = block

    def finish(self) -> None:
        """Mark the release as finished or abandoned, and stop watching the reservation's znode."""
        OwnZnode.finish(self)
        if self.watch is not None:
            self.key.calls.watches.leave(self.watch)

    def leftover(self) -> OwnZnode | None:
        """Let a block's reservation expire: a retry in any process may have taken its ticket."""
        return None if self.block else self

    async def take_away(self, calls: Calls) -> None:
        """Release or leave the reservation; raise NoNode if it has ended or was taken over."""
        left_ms = math.ceil(1000 * max(0, self.stays_until - calls.loop.clock()))
        stage = await self.key.change(self.act, left_ms, self.block)
        if self.act == Act.LEAVE and self.key.attempts > 1:
            # Do not report the lock as lost if a retry is rejected. The first attempt may have
            # succeeded, and another `with` block may be using the reservation by now.
            return
        if stage == Stage.REFUSED or (stage == Stage.OVER and self.key.attempts == 1):
            raise NoNode(self.path)


@record
class Reserver(Acquirer):
    """Acquires a reservation at one lock path, or resumes one from its ticket."""

    reservations: Reservations
    parent: str

    async def reserve(self, seconds: float, data: bytes, deadlines: Deadlines) -> Ticket:
        """Reserve the lock and return its ticket. A failed or cancelled call leaves no znode."""
        path = self.calls.user_path(self.parent)
        ms_of(seconds)
        refuse_long_data(data)
        loop = self.calls.loop
        with loop.instruments.waiting(path, "reservation", loop.clock):
            wait = partial(self._reserve, path, seconds, data, deadlines)
            return await unless_parent_holds(wait, path, look_at(self, path), deadlines.waiting)

    async def _reserve(
        self, path: str, seconds: float, data: bytes, deadlines: Deadlines
    ) -> Ticket:
        reservations = self.reservations
        while True:  # join again if our waiter has expired, or `resign_to` has removed it
            secret = new_marker()
            with self.calls.waiting_for("its turn to reserve", self.parent):
                session = await self.attached(deadlines)
                key = await reservations.key(self.parent, secret)
                if not deadlines.waits:
                    await self.janitor.wait_below(self.parent)
                own = OwnReservation(session, key)
                try:
                    if deadlines.waits:
                        got = await reservations.take_in_turn(key, seconds, data, deadlines.waiting)
                    else:
                        got = await reservations.take(self.parent, secret, seconds, data, wait=0)
                except BaseException as error:
                    is_gone = await self.janitor.remove(own, deadlines.cleanup)
                    # A look would take our own znode for another contender.
                    if is_gone and type(error) is WaitOver and await self.is_taken(deadlines):
                        raise StillTaken from None
                    raise
            if got is not None:
                return Ticket(path, secret, got.token, got.znode)
            if not deadlines.waits:
                raise Taken(
                    f"{path} is held by another client: try later, or pass a longer timeout"
                )

    async def is_taken(self, deadlines: Deadlines) -> bool:
        """Whether the lock has a holder or a waiter."""
        look = partial(self.reservations.has_contenders, self.parent)
        return await self.queues.inquiries.confirm(f"{self.parent} (reservation)", look, deadlines)

    def cancel(self, ticket: Ticket) -> None:
        """Release a ticket in the background."""
        if (session := self.calls.loop.session) is not None:
            key = ReservationKey(self.calls, self.parent, ticket.id)
            own = OwnReservation(session, key)
            own.note_created()
            self.janitor.remove_soon(own)

    @scope
    async def entered(
        self, secret: str, takeover_ms: int, deadlines: Deadlines
    ) -> AsyncIterator[Reservation]:
        """Renew a reservation while the body runs. If the body never starts, do not release it."""
        block = 1 + int.from_bytes(os.urandom(7))
        loop = self.calls.loop
        with (
            self.calls.waiting_for("the reservation of", self.parent),
            loop.instruments.waiting(self.calls.user_path(self.parent), "ticket", loop.clock),
        ):
            session = await self.attached(deadlines)
            own = OwnReservation(session, await self.reservations.key(self.parent, secret), block)
            # The servers may not know yet that an earlier block of this client has left the ticket.
            leaving = self.janitor.leaving(self.parent)
            await self.janitor.wait_for([each for each in leaving if each.marker == own.marker])
            entry = Entry(self.reservations, own.key, secret, block)
            try:
                held = await self._enter(own, entry, takeover_ms, deadlines)
                # The renewal had run out by the time its reply arrived.
                while held.seconds_left() <= 0:
                    held = await self._enter(own, entry, takeover_ms, deadlines)
            except trio.WouldBlock, LockLost:
                raise
            except BaseException:
                if entry.may_leave:
                    own.act = Act.LEAVE
                    await self.janitor.remove(own, deadlines.cleanup)
                raise
        async with held._block(deadlines):
            yield held

    async def _enter(
        self, own: OwnReservation, entry: Entry, takeover_ms: int, deadlines: Deadlines
    ) -> Reservation:
        key = own.key
        path = self.calls.user_path(self.parent)
        while await entry.attempt(takeover_ms, deadlines) == Stage.REFUSED:
            if not deadlines.waits:
                raise occupied(key)
            if (now := trio.current_time()) >= deadlines.waiting:
                raise StillTaken
            await trio.sleep_until(min(now + RETRY_SECONDS, deadlines.waiting))
        if (got := key.granted) is None:
            raise LockLost(
                path,
                key.token,
                "no reservation has this id: its time ran out, a block has released it, or the id"
                " is of another path. To retry a task, call `held.keep()` before its block ends",
            )
        if self.calls.loop.life.is_ending:
            # Do not enter the `with` body: a closing client could not interrupt it if the lock is
            # lost.
            raise self.calls.loop.closed()
        await trio.lowlevel.checkpoint_if_cancelled()
        own.path = got.znode
        own.note_created()
        return Reservation(
            path,
            got.token,
            got.seconds,
            source=self,
            own=own,
            sent_at=got.sent_at,
            lasts=min(got.seconds, takeover_ms / 1000),
            version=key.reply.version,
        )


@define(eq=False)
class Reservation(RenewedHold):
    """A held reservation, which the client renews while the block of `Client.reservation` runs.

    ticket = await zk.reserve("/exports/7", 600)
    async with zk.reservation("/exports/7", ticket.id) as held:
        print(held.token, held.seconds_left())
    print(held.lost)
    """

    _kind = "reservation"
    _renews_when_lost = True

    seconds: float
    """How long the reservation lasts after each renewal."""
    _own: OwnReservation = attrs.field(kw_only=True, repr=False)  # type: ignore[mutable-override]
    _version: int = attrs.field(kw_only=True, repr=False)
    _sign: socket.socket | None = attrs.field(default=None, init=False, repr=False)

    @property
    def client(self) -> Operations:
        """The client's operations, whose writes are guarded as those of `Held.client`.

        await held.client.set("/state", b"running")
        """
        loop = self._calls.loop
        watches = self._calls.watches
        return Operations(
            PinnedCalls(loop, watches, session=None, guard=self._guard(), lost=self._error)
        )

    def transaction(self) -> Transaction:
        """Begin a guarded transaction, as `Held.transaction` does.

        async with held.transaction() as both:
            both.set_data("/state", b"done")
        """
        return self.client.transaction()

    def keep(self) -> None:
        """Keep the reservation when this block ends, so that a retry can enter the same ticket.

            ticket = await zk.reserve("/exports/7", 600)
            async with zk.reservation("/exports/7", ticket.id) as held:
                held.keep()
            async with zk.reservation("/exports/7", ticket.id) as held:
                await work(held.token)

        It sends no request, and applies however the block ends. Nobody renews the reservation
        between two blocks: it expires `seconds` after this block's last renewal.

        Raises LockLost when the block has ended.
        """
        self._demand_block()
        self._pass_on()

    def _stay(self, seconds: float) -> None:
        """Keep the lock taken for `seconds` from now, even if the block ends sooner or is lost.

        Afterwards renewals use a short TTL, so a crashed host blocks no longer than with `lock`.
        """
        self.seconds = self._lasts
        self._own.stays_until = self._calls.loop.clock() + seconds

    def _pass_on(self) -> None:
        """Keep the reservation when this `with` block ends, so that another block can resume it."""
        self._own.act = Act.LEAVE

    def _lose(self, reason: str) -> None:
        # Do not release the reservation: a retry may enter it with the same ticket. Only `coord
        # lock --at-least` releases it, with effect from the end of its minimum time.
        if self._own.stays_until == -math.inf:
            self._pass_on()
        super()._lose(reason)

    def _guard(self) -> Guard:
        check = Standing(OpCode.CHECK, CheckRequest(self._own.path, self._version))
        return Guard(self._own.path, check, lambda: self._is_released)

    def _released(self, *, was_missing: bool) -> None:
        if was_missing:
            self._lose("the reservation had already ended at the release")

    async def _renew(self) -> None:
        try:
            await super()._renew()
        finally:
            if self._sign is not None:
                self._sign.close()

    async def _write(self) -> bool:
        own = self._own
        block_ms = self._lasts * 1000
        time_ms = max(self.seconds, own.stays_until - self._calls.loop.clock()) * 1000
        stage = await own.key.change(Act.RENEW, round(time_ms), own.block, round(block_ms))
        if stage != Stage.HELD or own.key.reply.version != self._version:
            raise NoNode(own.path)
        return True

    async def _pause(self, seconds: float) -> None:
        """Wait for the next renewal while watching the znode, to notice `coord unlock` at once."""
        own = self._own
        own.watch = watch = own.watch or self._calls.watches.wait_for(own.path, WatcherType.DATA)
        with trio.move_on_after(seconds):
            await watch.wait()
        self._sign = self._sign or show_reservation(self.token)
        if watch.is_raised:
            watch.lower_flag()
            with suppress(NoAuth):
                await self._calls.get(own.path, watch=True)
