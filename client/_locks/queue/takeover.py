"""Lets a `with` block enter a ticket, with a greater token if it replaces a silent block.

A reservation's token never changes, and each waiter already has a greater one. So a *takeover* ends
the reservation, and queues anew under the same ticket. No single write does that, so it has steps:

1. The block enters the old reservation. That stops the silent block's renewals and guarded writes,
   and keeps other workers out. It never leaves: the servers must go on showing a silent block.
2. It queues the *bridge*: a second reservation, whose secret follows from the ticket.
3. It releases the old reservation, and reserves the ticket again.
4. It releases the bridge, waits for the ticket's turn, and enters.

After a crash at any step, the next worker finds a silent block, the bridge alone, or a waiting
ticket, and goes on from there. Both reservations wait for as long as the ticket would have lasted.
"""

import logging
from typing import Final

import trio

from coord.base.wire.errors import NoAuth
from coord.base.wire.reservations import Act, Stage
from coord.client._base.runtime.proofs import DRIFT
from coord.client._locks.queue.reserving import ReservationKey, Reservations
from coord.client._requests.calls import Calls
from coord.client._requests.waiting import Deadlines, WaitOver

_BRIDGE: Final = "\0bridge"

_log = logging.getLogger("coord.client.recipes.reservation")


class Entry:
    """The attempts of one block to enter a ticket. `key.reply` has the latest outcome."""

    def __init__(
        self, reservations: Reservations, key: ReservationKey, secret: str, block: int
    ) -> None:
        self._reservations = reservations
        self._calls: Calls = key.calls
        self._key = key
        self._bridge = ReservationKey(key.calls, key.path, secret + _BRIDGE)
        self._block = block
        self._own: tuple[int, int] | None = None
        """The token and the version with which this block has entered for good."""
        self.may_leave = False
        """Whether a block that gives up now must send LEAVE. In a takeover, that would hide
        the silent block, or cancel the waiting ticket."""

    async def attempt(self, takeover_ms: int, deadlines: Deadlines) -> int:
        """Enter, or renew again. Return HELD, OVER, or REFUSED while another block is inside.

        Raises WouldBlock if the ticket still waits for its turn at the deadline. That is no Taken,
        which tells a worker to drop its task because another one runs it.
        """
        key = self._key
        while True:
            self.may_leave = False
            stage = await self._look()
            if stage == Stage.WAITING:
                await self._await_turn(deadlines)
            elif stage != Stage.HELD:
                return stage
            elif await self._enter(takeover_ms):
                self._own, self.may_leave = (key.token, key.reply.version), True
                return Stage.HELD

    async def _look(self) -> int:
        """Return the ticket's stage. Complete step 3 if a worker has crashed in it."""
        if (stage := await self._probe(self._key)) != Stage.OVER:
            return stage
        if await self._probe(self._bridge) != Stage.OVER:
            time_ms = self._bridge.reply.time_ms
            if (data := await self._data_of(self._bridge)) is not None:
                await self._key.reserve(data, time_ms, time_ms)
        return await self._probe(self._key)  # another worker may just have crossed the bridge

    async def _probe(self, key: ReservationKey) -> int:
        """Read a reservation by a write that changes nothing: it needs no right, and never lags."""
        key.token = 0  # a takeover changes the token
        return await key.change(Act.WAIT, 0, self._block)

    async def _enter(self, takeover_ms: int) -> bool:
        """Enter the reservation that the probe has shown; return whether the block may begin."""
        key, probed_at = self._key, self._key.sent_at
        # A reply has a version only while a block is inside, and the probe was not refused.
        replaces = key.reply.version != 0 and (key.token, key.reply.version) != self._own
        self.may_leave = not replaces
        if await key.change(Act.RENEW, 0, self._block, takeover_ms) != Stage.HELD:
            return False
        # If this process has stood still, a block may have come and fallen silent since the probe.
        is_late = self._calls.loop.clock() - probed_at >= takeover_ms / 1000 * (1 - DRIFT)
        is_new = (key.token, key.reply.version) != self._own
        if not (replaces or (is_late and is_new and key.reply.version > 1)):
            return True
        self.may_leave = False
        return not await self._queue_anew()

    async def _queue_anew(self) -> bool:
        """Take steps 2 and 3. Return False, with the reservation intact, if rights are lacking."""
        key, time_ms = self._key, self._key.reply.time_ms
        self._bridge.token = 0
        try:
            await self._calls.names(key.path)  # a waiter must be able to list the queue
            if (data := await self._data_of(key)) is None:
                return True
            await self._bridge.reserve(data, time_ms, time_ms)
        except NoAuth:
            _log.warning(
                "this worker takes over the reservation of %s with its predecessor's token, so a"
                " fence cannot tell them apart: let it read and create znodes at that path",
                self._calls.user_path(key.path),
            )
            return False
        stage = await key.change(Act.RELEASE, 0, self._block)
        if stage == Stage.HELD or (stage == Stage.OVER and key.attempts > 1):
            await key.reserve(data, time_ms, time_ms)
        else:  # it has ended meanwhile, or another worker has replaced this one
            await self._release_bridge()
        return True

    async def _release_bridge(self) -> None:
        self._bridge.token = 0
        await self._bridge.change(Act.RELEASE)

    async def _data_of(self, key: ReservationKey) -> bytes | None:
        znode = await self._calls.find(key.paths[0])
        return None if znode is None else znode.data

    async def _await_turn(self, deadlines: Deadlines) -> None:
        await self._release_bridge()
        if await self._reservations.resume(self._key, deadlines.waiting):
            return
        if deadlines.waits:
            raise WaitOver
        raise trio.WouldBlock(
            f"the worker of this ticket has stopped, and {self._calls.user_path(self._key.path)}"
            " has passed to a waiter. The ticket keeps its turn: try again later, or pass a longer"
            " timeout"
        )
