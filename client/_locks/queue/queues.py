"""What all locks of one client share."""

import math
from contextlib import suppress
from typing import Final

from coord.client._base.errors import ReplyLost
from coord.client._base.session import Session
from coord.client._locks.queue.contender_requests import Creates
from coord.client._locks.queue.inquiries import Inquiries
from coord.client._locks.queue.janitor import Janitor
from coord.client._locks.queue.order import Listing
from coord.client._locks.queue.queue_view import OwnContender, QueueView, Views
from coord.client._requests.calls import Calls
from coord.client._requests.waiting import WaitOver
from coord.client._session import introduction
from coord.client._session.sender import AnySender

WITHDRAWAL_BYTES_MAX: Final = 256 * 1024
"""A waiter that times out asks for a listing together with its delete, in case it has to stay. This
limits the bytes of such listings that a client awaits: more would delay the replies that keep its
locks valid. Beyond the limit, waiters that have to stay share one listing afterwards."""

KNOWN_SECONDS: Final = 1.0
"""For this long after a join, the client assumes that the servers have not reaped the parent."""


class Queues:
    """One client's `QueueView` of each queue in which it has a contender."""

    def __init__(self, calls: Calls, janitor: Janitor) -> None:
        self.calls = calls
        self.janitor = janitor
        self.sender: AnySender = calls.loop
        self.creates = Creates(calls)
        self.inquiries = Inquiries(calls)
        self._views: Views = {}
        self._joined: dict[str, float] = {}
        """When the client last joined each queue, if that was recently."""
        self._tidied_at = -math.inf
        self.busy: str | None = None
        """The queue in which this client's latest join has found a long wait."""
        self.withdrawal_bytes = 0
        """The expected size of the listings that travel behind withdrawals now."""
        self.mismatched_limits: set[tuple[str, int | None, int]] = set()
        """The semaphores whose `limit` argument differed from the stored limit, as (path, argument,
        stored limit). The client warns of each only once."""

    def view(self, session: Session, parent: str) -> QueueView:
        """Return the view of a queue. Add a contender at once: the view ends with its last one."""
        key = session, parent
        if (view := self._views.get(key)) is None:
            introduction.offer(self.calls.loop, session, introduction.ROOM_BESIDE_LOCK)
            view = self._views[key] = QueueView(self._views, self.janitor, session, parent)
        return view

    def count(self, session: Session, parent: str) -> int:
        """Return how many contenders this client has in a queue."""
        view = self._views.get((session, parent))
        return 0 if view is None else len(view.own_contenders)

    async def withdraw(self, own: OwnContender, witness: str) -> Listing:
        """Leave the queue and raise WaitOver; but if `witness` is gone, stay and return a listing.

        The error is a Taken unless the reply was lost. The caller must give the contender to the
        janitor afterwards, which deletes whatever is left.
        """
        view = own.view
        view.withdrawing.add(own)
        may_list = self.withdrawal_bytes + view.expected_bytes <= WITHDRAWAL_BYTES_MAX
        size = view.expected_bytes if may_list else 0
        self.withdrawal_bytes += size
        try:
            with suppress(ReplyLost):
                return await own.withdraw(self.calls, witness, may_list=may_list)
        finally:
            self.withdrawal_bytes -= size
        raise WaitOver

    def may_be_missing(self, parent: str) -> bool:
        """Whether a join should bring the create of its parent along. Records the join."""
        now = self.sender.now()
        joined = self._joined
        if now > self._tidied_at + KNOWN_SECONDS:
            joined = {path: at for path, at in joined.items() if now - at < KNOWN_SECONDS}
            self._joined = joined
            self._tidied_at = now
        is_new = now - joined.get(parent, -math.inf) > KNOWN_SECONDS
        joined[parent] = now
        return is_new
