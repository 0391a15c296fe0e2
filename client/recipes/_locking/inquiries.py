"""Decides whether a caller that has given up gets `Taken`.

A program skips its job on Taken, so the error needs proof: a reply that has passed through the
leader, has arrived after the wait, and shows another holder or waiter ahead. A single try and a
withdrawal get such a reply anyway. Other callers give up without one: they have waited for a watch,
or behind a task of their own client. Those make an *inquiry*:

1. It begins when the caller has left the queue, so it delays no other contender there.
2. Without a connection it ends at once, in doubt.
3. A task of this client whose hold is certain is proof enough, and so is the proof that a task of
   the same line gets meanwhile.
4. Otherwise the caller *looks*: it syncs and reads what its recipe needs, or awaits a reply that is
   due anyway. It looks up to LOOKS_MAX times, because a lock or permit is free for some round trips
   while it changes hands.
5. Callers that give up together share each look.
6. After TURN_SECONDS, or any error, the doubt remains.
"""

from collections.abc import Awaitable, Callable, Hashable
from contextlib import suppress
from typing import Final

import trio

from coord.client._requests.calls import Calls
from coord.client._requests.waiting import TURN_SECONDS
from coord.client.errors import ClientClosed
from coord.client.instruments import State
from coord.client.recipes._locking.local_waiters import Line
from coord.wire.errors import ZooKeeperError

LOOKS_MAX: Final = 4
"""A lock or a permit changes hands within three round trips."""

Look = Callable[[], Awaitable[bool]]
"""Asks the servers; returns whether they show a holder or waiter."""


class _SharedLook:
    def __init__(self) -> None:
        self.ended = trio.Event()
        self.is_taken: bool | None = None
        """None if the task that looked was cancelled, or has failed."""


class Inquiries:
    """The inquiries of one client."""

    def __init__(self, calls: Calls) -> None:
        self._calls = calls
        self._looks: dict[Hashable, _SharedLook] = {}

    async def confirm(self, subject: Hashable, look: Look, line: Line | None = None) -> bool:
        """Return whether something is taken. Callers with the same `subject` share their looks."""
        if self._calls.loop.state is not State.CONNECTED:
            return False
        if line is not None and line.has_certain_holder:
            return True
        proofs = 0 if line is None else line.proofs
        with trio.move_on_after(TURN_SECONDS), suppress(ZooKeeperError, ClientClosed):
            for _ in range(LOOKS_MAX):
                if await self._shared(subject, look) or (line is not None and line.proofs > proofs):
                    return True
        return False

    async def _shared(self, subject: Hashable, look: Look) -> bool:
        while (other := self._looks.get(subject)) is not None:
            await other.ended.wait()
            if other.is_taken is not None:
                return other.is_taken
        own = self._looks[subject] = _SharedLook()
        try:
            own.is_taken = await look()
        finally:
            del self._looks[subject]
            own.ended.set()
        return own.is_taken
