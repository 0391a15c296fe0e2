"""The arguments of a call such as `zk.lock`, and the start of its acquisition and its release."""

import math
from collections.abc import Awaitable, Callable, Sequence
from functools import partial

from coord.base.frozen import record
from coord.base.wire.locks.names import Contender, Kind
from coord.client._base.session import Session
from coord.client._locks.queue.acquiring import Acquisition
from coord.client._locks.queue.holding import Acquirer
from coord.client._locks.queue.layouts import Layout
from coord.client._locks.queue.local_waiters import LocalQueue
from coord.client._locks.queue.order import Listing
from coord.client._locks.queue.own_znodes import OwnZnode
from coord.client._locks.queue.queue_view import persistent_among
from coord.client._requests.steps import Run, Steps
from coord.client._requests.waiting import SINGLE_TRY, Deadlines


@record
class LockQueue(Acquirer):
    """Acquires a lock by joining the queue of contenders under one znode."""

    parent: str
    layout: Layout
    data: bytes
    """The data of our znodes, which tell others who we are."""
    kind: Kind = "write"
    base: OwnZnode | None = None
    """For an upgrade: the znode of the read lock."""
    purpose: str = "a lock"
    """What the user has asked for: "a lock", "a lease", or "" for the door of a semaphore."""

    async def acquire(self, deadlines: Deadlines) -> OwnZnode:
        """Join and wait for the lock. A single try lists first, so its refusal costs no write."""
        return await Run(self.acquiring(deadlines)).finish()

    def acquiring(self, deadlines: Deadlines) -> Steps[OwnZnode]:
        """Acquire the lock as a generator of steps, which usually runs without a Trio task."""
        return Acquisition(
            self, self.parent, self.layout, self.data, self.kind, self.base, self.purpose, deadlines
        ).steps()

    def inquiry(self, deadlines: Deadlines) -> Callable[[], Awaitable[bool]]:
        """Remember the local queue now: its tasks may be accepted and leave before the inquiry."""
        local_queue = self.local_queues.find(self.parent)
        if local_queue is None or self.base is not None:  # an upgrade has not waited locally
            return partial(self.is_taken, deadlines)
        return partial(self._is_taken_in, local_queue, local_queue.acceptances, deadlines)

    async def _is_taken_in(
        self, local_queue: LocalQueue, acceptances: int, deadlines: Deadlines
    ) -> bool:
        """Whether the tasks of this client that were ahead, or other clients, are in the queue."""
        if local_queue.acceptances > acceptances:
            return True
        look = partial(self._look, local_queue)
        return await self.queues.inquiries.confirm(
            (local_queue, self.kind), look, deadlines, local_queue
        )

    async def _look(self, local_queue: LocalQueue) -> bool:
        acceptances = local_queue.acceptances
        if local_queue.is_joining:  # that task's reply may spare us a request
            await local_queue.next_outcome().wait()
        if local_queue.acceptances > acceptances:
            return True
        await self.janitor.wait_below(self.parent)
        if local_queue.count["queued"]:  # a sync costs less than the listing of a long queue
            await self.calls.sync()  # a task whose znode has gone hears of that before the reply
            return local_queue.count["queued"] > 0
        trial = Acquisition(self, self.parent, self.layout, b"", self.kind, None, "", SINGLE_TRY)
        return await trial.is_blocked(await self.calls.loop.attached())

    def cleanup_if_unused(self, deadlines: Deadlines) -> float:  # noqa: ARG002
        """Wait as long as any holder would: the queue stands still until that delete."""
        return math.inf

    def releasing(self, own: OwnZnode, cleanup_by: float) -> Steps[bool]:
        """Give a znode up. The create of this client's next task travels behind the delete."""
        own.leave_local_queue()
        return self.janitor.removing(own, cleanup_by)

    async def contenders(self, session: Session | None = None) -> list[Contender]:
        """Return the contenders in their order: those that the layout's own library sees."""
        return await self.contenders_among(await self.calls.names(self.parent, session), session)

    async def contenders_among(
        self, names: Sequence[str], session: Session | None = None
    ) -> list[Contender]:
        """Return what `contenders` would, for children that are listed already."""
        unreal = await persistent_among(self.calls, self.parent, Listing(names), session)
        return [each for each in self.layout.contenders(names) if each.name not in unreal]
