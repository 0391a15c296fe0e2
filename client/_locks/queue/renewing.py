"""Renews leases and reservations, which have a TTL, and reports their loss at the deadline."""

import math
from typing import ClassVar, Final

import attrs
import trio

from coord.base.frozen import define
from coord.base.wire.errors import NoNode, ZooKeeperError
from coord.client._base.errors import CLOSED, ClientClosed
from coord.client._base.instruments import Instrument
from coord.client._base.runtime.proofs import DRIFT, MARGIN
from coord.client._base.runtime.spawning import spawn
from coord.client._base.session import with_stall
from coord.client._locks.queue.holding import BaseHold
from coord.client._requests.calls import once_permitted
from coord.client._requests.steps import Steps, TaskStep

CLOCK_CHECK_SECONDS: Final = 1.0
"""The holder reads its clock this often, because the machine may have been suspended."""


@define(eq=False)
class RenewedHold(BaseHold):
    """A lease or reservation that the client renews three times per TTL."""

    _kind: ClassVar[str]
    _renews_when_lost: ClassVar[bool] = False
    """Whether renewals continue after a reported loss, to keep others out until the body ends."""

    _sent_at: float = attrs.field(kw_only=True, repr=False)
    """When the last answered renewal was sent, by the client's clock."""
    _lasts: float = attrs.field(kw_only=True, repr=False)
    """The TTL: how many seconds each renewal is valid."""
    _renewing: trio.CancelScope = attrs.field(factory=trio.CancelScope, init=False, repr=False)
    _stopped: trio.Event = attrs.field(factory=trio.Event, init=False, repr=False)
    _since: float = attrs.field(default=0.0, init=False, repr=False)
    """When the block began, by the client's clock."""

    async def _write(self) -> bool:
        """Renew once; return False if that is not confirmed. Raise NoNode if the hold is gone."""
        raise NotImplementedError

    async def _pause(self, seconds: float) -> None:
        """Wait between two renewals, for at most this long."""
        await trio.sleep(seconds)

    def _deadline(self) -> float:
        return self._sent_at + self._lasts * (1 - DRIFT - MARGIN)

    def _overdue(self) -> str:
        return (
            super()._overdue()
            if self._calls.loop.is_forked
            else f"the {self._kind}'s last renewal is too old, so it may have expired"
        )

    def _leaving(
        self, error: BaseException | None, cleanup_by: float = math.inf, *, has_begun: bool = True
    ) -> Steps[None]:
        try:
            yield from super()._leaving(error, cleanup_by, has_begun=has_begun)
        finally:
            loop = self._calls.loop
            if has_begun and loop.instruments:
                ended = (self.path, self._kind, loop.clock() - self._since, self._reason)
                loop.instruments.tell(Instrument.timed_hold_ended, *ended)

    def _start_watching(self) -> None:
        self._since = self._calls.loop.clock()
        spawn(self._source.nursery, self._renew)
        spawn(self._source.nursery, self._watch_deadline)
        self._calls.loop.leases[self] = None

    def _stop_watching(self) -> TaskStep | None:
        if self not in self._calls.loop.leases:  # the tasks could not be started
            return None
        del self._calls.loop.leases[self]
        self._renewing.cancel()
        return self._await_renewals

    async def _await_renewals(self) -> None:
        with trio.CancelScope(shield=True):
            await self._stopped.wait()  # no renewal may be sent after the release

    async def _renew(self) -> None:
        try:
            with self._renewing:
                while self._reason is None or self._renews_when_lost:
                    await self._renew_when_due()
        except NoNode:
            self._lose(f"another client has deleted or taken over the {self._kind}")
        except (ClientClosed, ZooKeeperError) as error:
            self._lose(f"the {self._kind} cannot be renewed: {error!r}")
        except Exception as error:
            self._lose(f"the {self._kind} cannot be renewed: {error!r}")
            raise
        finally:
            if not self._renewing.cancel_called:
                self._lose(CLOSED)
            self._stopped.set()

    async def _watch_deadline(self) -> None:
        clock, due = self._calls.loop.clock, self._since
        while self.lost is None:
            left = self._seconds_proved()
            if left <= 0:
                reason = f"no server confirmed the {self._kind}'s renewals in time"
                self._lose(with_stall(reason, clock() - due, self._lasts))
            pause = min(left, CLOCK_CHECK_SECONDS)
            due = clock() + pause
            await trio.sleep(pause)

    async def _renew_when_due(self) -> None:
        clock = self._calls.loop.clock
        due_in = self._sent_at + self._lasts / 3 - clock()
        if due_in > 0:
            await self._pause(min(due_in, CLOCK_CHECK_SECONDS))
            return
        sent_at = clock()
        if await once_permitted(self._write):
            self._sent_at = sent_at
