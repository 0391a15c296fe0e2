"""Decides whether a caller that has given up gets `Taken`.

A program skips its job on Taken, so the error needs evidence: a reply that has passed through the
leader, has arrived after the wait, and shows another holder or waiter ahead. A single try and a
withdrawal get such a reply anyway. Other callers give up without one: they have waited for a watch,
or behind a task of their own client. Those make an *inquiry*:

1. It begins when the caller has left the queue, so it delays no other contender there.
2. Without a connection it ends at once, in doubt. It does wait for the client's first session.
3. A task of this client whose hold is certain is evidence, and so is a task of the same local queue
   that joins the servers' queue or gets its hold meanwhile.
4. Otherwise the caller *looks*: it syncs and reads what its recipe needs, or awaits a reply that is
   due anyway. It looks up to LOOKS_MAX times, because a lock or permit is free for some round trips
   while it changes hands. It goes on while a task of its local queue awaits the servers' reply.
5. Callers share a look, unless it is older than their call: its holder may have left before that.
6. After TURN_SECONDS, or any error, the doubt remains.
7. A single try that its local queue has refused has not asked the servers yet. Unless a block is
   open there, it has TRY_SECONDS, also to connect. If it finds nobody ahead, it starts over.
"""

from collections.abc import Awaitable, Callable, Hashable
from contextlib import suppress
from typing import Final

import trio

from coord.base.wire.errors import ZooKeeperError
from coord.client._base.errors import ClientClosed
from coord.client._base.instruments import State
from coord.client._locks.queue.local_waiters import LocalQueue
from coord.client._requests.calls import Calls
from coord.client._requests.waiting import TRY_SECONDS, TURN_SECONDS, Deadlines

LOOKS_MAX: Final = 4
"""A lock or a permit changes hands within three round trips."""

Look = Callable[[], Awaitable[bool]]
"""Asks the servers; returns whether they show a holder or waiter."""


class TryAgain(Exception):  # noqa: N818  (nobody's error)
    """The tasks that were ahead of a single try have left, and the lock is free (rule 7)."""


class _SharedLook:
    def __init__(self) -> None:
        self.began = trio.current_time()
        self.ended = trio.Event()
        self.is_taken: bool | None = None
        """None if the task that looked was cancelled, or has failed."""


class Inquiries:
    """The inquiries of one client."""

    def __init__(self, calls: Calls) -> None:
        self._calls = calls
        self._looks: dict[Hashable, _SharedLook] = {}

    async def confirm(
        self,
        subject: Hashable,
        look: Look,
        deadlines: Deadlines,
        local_queue: LocalQueue | None = None,
    ) -> bool:
        """Return whether something is taken. Callers with the same `subject` share their looks."""
        loop = self._calls.loop
        began = min(deadlines.began, trio.current_time())
        if local_queue is not None and not deadlines.waits and not local_queue.has_open_block:
            with trio.move_on_after(TRY_SECONDS):
                if await self._find_evidence(subject, look, began, local_queue):
                    return True
                raise TryAgain
        elif loop.state is State.CONNECTED or loop.is_starting:
            if local_queue is not None and local_queue.has_certain_holder:
                return True
            with trio.move_on_after(TURN_SECONDS), suppress(ZooKeeperError, ClientClosed):
                return await self._find_evidence(subject, look, began, local_queue)
        return False

    async def _find_evidence(
        self, subject: Hashable, look: Look, began: float, local_queue: LocalQueue | None
    ) -> bool:
        acceptances = 0 if local_queue is None else local_queue.acceptances
        looks = 0
        while looks < LOOKS_MAX or (local_queue is not None and local_queue.is_joining):
            looks += 1
            is_shown = await self._shared(subject, look, began)
            if is_shown or (local_queue is not None and local_queue.acceptances > acceptances):
                return True
        return False

    async def _shared(self, subject: Hashable, look: Look, began: float) -> bool:
        while (other := self._looks.get(subject)) is not None:
            await other.ended.wait()
            if other.is_taken is not None and other.began >= began:
                return other.is_taken
        own = self._looks[subject] = _SharedLook()
        try:
            own.is_taken = await look()
        finally:
            del self._looks[subject]
            own.ended.set()
        return own.is_taken
