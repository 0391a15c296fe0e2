"""Delivers watch events; one change may have thousands of watchers.

Rules:

1. A few watchers get an event at once. For a larger group the event goes into one shared list, a
   *feed*, so applying a write costs the same however many clients watch.
2. A connection catches up with its feeds before anything else is written to it. So its client gets
   the same bytes, in the same order, as if each event had been written at once.
3. The other connections catch up in a *pass* over all of them, a few in each round of the loop.
4. When too many events wait for the next pass, the replica applies no entry until that pass begins.
"""

from typing import Final

from coord.base.wire.frames import encode_notification
from coord.core.replica.clients.outbox import EventFeed, NeededGrant, Outbox, WatchEvent
from coord.core.state.watches import WatcherGroup

SLICE_EVENTS: Final = 10_000
"""Events written in one round: a few milliseconds."""
SOCKET_EVENTS: Final = 50
"""Sending to a connection takes as long as writing this many events."""
GATHERED_BYTES_MAX: Final = 64 << 20
"""The limit of rule 4, counting an event once for each watcher: about a million events."""
WATCHERS_MIN: Final = 32
"""In that limit a group counts as at least this large, so no client gets over 2 MiB a pass."""


class FanOut:
    """The events that one replica has not written yet."""

    def __init__(self) -> None:
        self.is_due = False
        self.is_behind = False
        """Whether too many events wait, so that no entry may be applied (rule 4)."""
        self.slice_events = SLICE_EVENTS
        self.gathered_bytes_max = GATHERED_BYTES_MAX
        self._numbered = 0
        self._feeds: dict[WatcherGroup, EventFeed] = {}
        self._gathered_bytes = 0
        self._this_pass: list[Outbox] = []
        """The connections that this pass has yet to visit, in reverse order."""
        self._next_pass: dict[Outbox, None] = {}

    def tell(
        self,
        groups: list[WatcherGroup],
        event: int,
        path: bytes,
        zxid: int,
        acl: bytes,
        grant: NeededGrant | None = None,
    ) -> None:
        """Notify each watcher in these groups once, if the ACL and its grants let it read."""
        self._numbered += 1
        told = WatchEvent(self._numbered, event, encode_notification(event, path, zxid), acl, grant)
        told.path = path
        told.group = groups[0]
        for group in groups:
            if group.is_large:
                self._add(group, told)
                continue
            for watcher in group.watchers:
                assert isinstance(watcher, Outbox)
                if watcher.feeds:
                    watcher.catch_up()
                watcher.notify(told)

    def _add(self, group: WatcherGroup, event: WatchEvent) -> None:
        feed = self._feeds.get(group)
        if feed is None:
            feed = self._feeds[group] = EventFeed()
            feed.caught_up = [each for each in group.watchers if isinstance(each, Outbox)]
        for outbox in feed.caught_up:
            outbox.follow(feed)
            self._next_pass[outbox] = None
        feed.caught_up.clear()
        feed.events.append(event)
        self._gathered_bytes += len(event.frame) * max(len(group.watchers), WATCHERS_MIN)
        self.is_due = True
        self.is_behind = self._gathered_bytes > self.gathered_bytes_max

    def go_on(self) -> None:
        """Let the next connections catch up (rule 3)."""
        if not self._this_pass:
            self._this_pass = list(self._next_pass)
            self._this_pass.reverse()
            self._next_pass = {}
            self._feeds = {}
            self._gathered_bytes = 0
            self.is_behind = False
        left = self.slice_events
        while self._this_pass and left > 0:
            count = self._this_pass.pop().catch_up()
            left -= SOCKET_EVENTS + count if count else 1
        self.is_due = bool(self._this_pass or self._next_pass)
