"""A client's output, in order: replies, watch events, and long replies that are still being built.

A long reply is built in slices, and the loop serves other clients between two slices:

1. The reply takes its place in the output when its first slice is made. Later output is held behind
   it. Only pings, auth and the missed events that a setWatches delivers overtake it.
2. Later requests wait until the reply is complete and the client has read most of it. So a client
   has one long reply at a time, or up to `SLICED_MAX` if they were queued between its writes.
3. The long replies of all clients take turns. A list of ten thousand names does not wait for one of
   a million, unless all together hold too much memory.
4. Closing a connection drops its unfinished replies at once.
"""

from collections import deque
from collections.abc import Callable
from operator import attrgetter
from typing import Any, Final, Protocol

from coord.base.wire.errors import ZooKeeperError
from coord.base.wire.frames import encode_notification, encode_reply, encode_reply_header
from coord.base.wire.numbers import WatcherType
from coord.base.wire.records import Id
from coord.core.operations.slices import Slices
from coord.core.replica.clients.hidden_events import MissedEvents
from coord.core.state.access import AccessTable
from coord.core.state.permissions import may_read
from coord.core.state.record import OPEN_ACL
from coord.core.state.watches import WatcherGroup

OUTBOX_BYTES_MAX: Final = 32 << 20
"""A client that leaves this much unread is cut off, because no event may be dropped. Replies alone
never come near it."""
FINISH_MS: Final = 10_000
"""A closing connection is cut if its client has not read the last reply by then."""
UNDER_WAY_MAX: Final = 32
"""Long replies in progress; further ones wait, because each may hold a view of the tree."""
GATHERED_BYTES_MAX: Final = 64 << 20
"""When the long replies in progress take this much memory, the longest is finished first."""
SLICED_MAX: Final = 4
"""A client with more unfinished long replies is cut off."""
COMMAND_VISITS: Final = 4000
"""Answering a four-letter word visits every connection. One round of the loop makes about this many
visits, and answers 20 words at most."""
_NUMBER: Final = attrgetter("number")


class Transport(Protocol):
    """The driver's half of a connection."""

    @property
    def is_secure(self) -> bool:
        """Whether the client uses TLS."""

    @property
    def woken(self) -> deque[Any]:
        """The transports that the driver flushes next; a connection appends its own."""

    def unread_bytes(self) -> int:
        """Return the backlog of the socket."""

    def traffic(self) -> tuple[int, int]:
        """Count the bytes that the client's TCP has sent or acknowledged, and its packets.

        Both are 0 if the system does not tell. While the connection is paused, the driver probes
        the client's host, so that packets keep arriving while that host lives.
        """

    def ends(self) -> bytes:
        """Name the ends of the connection; b"" if the driver cannot report an orderly close."""


class Nowhere:
    """The transport of a closed connection; it keeps no object of the driver alive."""

    def __init__(self) -> None:
        self.is_secure = False
        self.woken: deque[Any] = deque(maxlen=0)

    def unread_bytes(self) -> int:
        """Return 0."""
        return 0

    def traffic(self) -> tuple[int, int]:
        """Return no counts."""
        return 0, 0

    def ends(self) -> bytes:
        """Return no name."""
        return b""


NOWHERE: Final = Nowhere()


class SlicedReply:
    """A long reply that is being built; it holds its place in the output."""

    def __init__(self, outbox: Outbox, slices: Slices) -> None:
        self.outbox = outbox
        self.slices = slices
        self.gathered_bytes = 0
        self.parts: list[bytes] | None = None


class NeededGrant:
    """The right on a path that a client needs in order to receive a watch event."""

    def __init__(self, access: AccessTable, path: bytes, right: int) -> None:
        self.access = access
        self.path = path
        self.right = right


class WatchEvent:
    """The notification of one change, and the ACL that says who may get it."""

    def __init__(
        self, number: int, kind: int, frame: bytes, acl: bytes, grant: NeededGrant | None = None
    ) -> None:
        self.grant = grant
        """The grant required to receive this event; None if the ensemble uses no grants."""
        self.number = number
        self.kind = kind
        self.frame = frame
        self.acl = acl
        self.path = b""
        self.group: WatcherGroup | None = None
        """The first group that it has triggered. Only that can have one-shot watches."""


class EventFeed:
    """Events for many connections, which fetch them later: see `watch_fan_out`."""

    def __init__(self) -> None:
        self.events: list[WatchEvent] = []
        self.caught_up: list[Outbox] = []
        """The outboxes that have fetched all events; they follow the feed again when it grows."""


class Outbox:
    """The output of one client; the driver moves the bytes."""

    def __init__(self, transport: Transport, identities: tuple[Id, ...]) -> None:
        self.transport = transport
        self._woken = transport.woken
        self.identities = identities
        """They decide which events the client may get."""
        self.feeds: list[tuple[EventFeed, int]] = []
        """Each feed with events for this client, and the position of the first one."""
        self.notified = 0
        """The number of the last event taken."""
        self.missed = MissedEvents()
        self.sent_count = 0
        self.outbox: list[bytes] = []
        self.outbox_bytes = 0
        self.unsent_parts = 0
        self.outbox_bytes_max = OUTBOX_BYTES_MAX
        """The limit of unsent bytes, raised by the size of a long reply until that is sent."""
        self.held: deque[SlicedReply | bytes] = deque()
        """The output from the first unfinished long reply on."""
        self.held_bytes = 0
        self.dirty = False
        """Whether the transport was put into `woken` since the last `take_output`."""
        self.has_taken = False
        """Whether the socket has taken any output since the last tick."""
        self.stuck_ms = 0
        """For how long it has read nothing of the waiting output."""
        self.close_when_sent = False
        self.cut = False
        """Nothing more is sent."""
        self.fault = ""
        """Why the connection is being closed; it is logged then."""

    def write(self, data: bytes, replies: int = 0) -> None:
        """Append bytes that hold this many replies, unless the connection is closing."""
        if self.feeds:
            self.catch_up()
        self.sent_count += replies
        if not self.held:
            self.write_first(data)
        elif not self.close_when_sent:
            self.held.append(data)
            self.held_bytes += len(data)
            if self.held_bytes > OUTBOX_BYTES_MAX:
                self.abort(
                    "too many watch events have piled up while it reads a large reply; it should"
                    " read faster, or watch less"
                )

    def write_first(self, data: bytes) -> None:
        """Append bytes ahead of the unfinished long replies."""
        if self.close_when_sent:
            return
        self.outbox.append(data)
        self.outbox_bytes += len(data)
        self.wake()

    def answer_ping(self, xid: int, zxid: int, body: bytes = b"") -> None:
        """Answer a ping ahead of the unfinished long replies.

        Events may wait behind those replies. The ping's reply then bears zxid 0: with the present
        zxid, the client would believe that it had seen the events.
        """
        self.catch_up()
        self.write_first(encode_reply(xid, 0 if self.held else zxid, 0, body))

    def notify(self, event: WatchEvent) -> None:
        """Write an event if the client may read the znode; once, even if several watches match."""
        if event.number > self.notified:
            self.notified = event.number
            if event.grant is not None and not self.keeps_right(event.grant):
                return
            if event.acl == OPEN_ACL or may_read(event.acl, self.identities):
                self.write(event.frame)
                self.missed.note_sent(event.path, event.kind)
            else:
                used_up = 0 if event.group is None else event.group.used_up.get(self, 0)
                self.missed.note_hidden(event.path, event.kind, used_up)

    def end_lost_watches(self, path: bytes, which: WatcherType) -> None:
        """Pass on a removeWatches to `hidden_events`, after the events that came before it."""
        self.catch_up()
        self.missed.note_removed(path, which)

    def count_hidden(self) -> int:
        """Return how many create and delete events the client did not get because of ACLs."""
        self.catch_up()
        return self.missed.creates_and_deletes

    def keeps_right(self, grant: NeededGrant) -> bool:  # noqa: ARG002
        """Return whether the client may receive an event. `Connection` overrides this."""
        return False

    def follow(self, feed: EventFeed) -> None:
        """Subscribe to the events that are added to a feed from now on."""
        if not self.close_when_sent:
            self.feeds.append((feed, len(feed.events)))

    def catch_up(self) -> int:
        """Write the events that wait in feeds; return how many there were."""
        if not self.feeds:
            return 0
        feeds = self.feeds
        self.feeds = []
        events: list[WatchEvent] = []
        for feed, place in feeds:
            events += feed.events[place:]
            feed.caught_up.append(self)
        if len(feeds) > 1:
            events.sort(key=_NUMBER)
        for event in events:
            self.notify(event)
        return len(events)

    def deliver(self, event: int, path: bytes, zxid: int) -> None:
        """Send an event that the client missed while away, ahead of the reply to its setWatches."""
        if not self.held:
            self.catch_up()
        self.write_first(encode_notification(event, path, zxid))
        self.missed.note_sent(path, event)

    def hold(self, reply: SlicedReply) -> None:
        """Hold all further output behind a long reply."""
        self.catch_up()
        self.held.append(reply)

    def pass_finished(self) -> None:
        """Move finished long replies, and what was held behind them, to the output."""
        held = self.held
        while held:
            item = held[0]
            if isinstance(item, bytes):
                self.outbox.append(item)
                self.outbox_bytes += len(item)
                self.held_bytes -= len(item)
            elif item.parts is None:
                break
            else:
                size = sum(map(len, item.parts))
                self.outbox += item.parts
                self.outbox_bytes += size
                self.outbox_bytes_max += size
                self.sent_count += int(size > 0)  # an empty reply was dropped, and is rebuilt later
            held.popleft()
        self.wake()

    def is_full(self, portion: int) -> bool:
        """Whether more than `portion` is unsent, or a long reply is unfinished."""
        return self.outbox_bytes > portion or bool(self.held)

    def take_output(self) -> list[bytes]:
        """Return the bytes to send; the driver then calls `sent`."""
        self.dirty = False
        output = self.outbox
        self.outbox = []
        return output

    def sent(self, unsent_bytes: int) -> None:
        """Note that the socket has taken all output but `unsent_bytes`."""
        if self.outbox_bytes > unsent_bytes:
            self.has_taken = True
        self.outbox_bytes = unsent_bytes
        if not unsent_bytes:
            self.outbox_bytes_max = OUTBOX_BYTES_MAX
            self.unsent_parts = 0

    def note_unsent_parts(self, parts: int) -> None:
        """Note how many objects the driver holds unsent."""
        self.unsent_parts = parts

    def stuck_for(self, passed_ms: int) -> int:
        """Add the time of one tick; return for how long the client has read nothing."""
        if self.has_taken or not self.outbox_bytes:
            self.has_taken = False
            self.stuck_ms = 0
        else:
            self.stuck_ms += passed_ms
        return self.stuck_ms

    def finish(self, fault: str = "") -> None:
        """Close once everything is sent; a `fault` is logged then."""
        self.fault = fault or self.fault
        self.close_when_sent = True
        self.wake()

    def wake(self) -> None:
        """Ask the driver to send, to resume reading or to close, soon."""
        if not self.dirty:
            self.dirty = True
            self._woken.append(self.transport)

    def abort(self, fault: str = "") -> None:
        """Close without sending what is left."""
        self.cut = True
        self.drop_output()
        self.finish(fault)

    def drop_output(self) -> None:
        """Forget all output, and the unfinished long replies."""
        self.feeds.clear()
        self.outbox.clear()
        self.outbox_bytes = 0
        for item in self.held:
            if isinstance(item, SlicedReply):
                item.slices.close()
        self.held.clear()
        self.held_bytes = 0


class SlicedReplies:
    """The long replies that one replica is building."""

    def __init__(self) -> None:
        self._under_way: deque[SlicedReply] = deque()

    def __bool__(self) -> bool:
        return bool(self._under_way)

    @property
    def are_many(self) -> bool:
        """Whether no more should be begun."""
        return len(self._under_way) >= UNDER_WAY_MAX

    def begin(self, outbox: Outbox, slices: Slices) -> None:
        """Reserve a reply's place and make its first slice; `slices` returns whole frames."""
        if sum(isinstance(item, SlicedReply) for item in outbox.held) >= SLICED_MAX:
            slices.close()
            outbox.abort(
                f"it has pipelined more than {SLICED_MAX} reads with very large replies between"
                " its writes; it should send fewer at once"
            )
            return
        reply = SlicedReply(outbox, slices)
        outbox.hold(reply)
        self._make_slice(reply)

    def make_slice(self) -> None:
        """Make a slice of the reply whose turn it is."""
        under_way = self._under_way
        reply = under_way[0]
        if sum([each.gathered_bytes for each in under_way]) > GATHERED_BYTES_MAX:
            reply = max(under_way, key=lambda each: each.gathered_bytes)
        under_way.remove(reply)
        self._make_slice(reply)

    def _make_slice(self, reply: SlicedReply) -> None:
        if reply.outbox.cut:
            return
        try:
            reply.gathered_bytes = next(reply.slices) or 0
        except StopIteration as done:
            reply.parts = done.value
            reply.outbox.pass_finished()
        else:
            self._under_way.append(reply)


class CommandQueue:
    """The four-letter words that wait for their answers.

    An answer that lists everything can hold tens of megabytes until it is read, so only one such
    answer is in progress at a time. A connection that waits for too long is cut, like any
    connection without a session.
    """

    def __init__(self, sliced: SlicedReplies) -> None:
        self._sliced = sliced
        self.waiting: list[tuple[Outbox, str]] = []
        self._listings: deque[tuple[Outbox, Slices]] = deque()
        self._reader: Outbox | None = None

    def answer_some(self, answer: Callable[[str], bytes | Slices], connections: int) -> None:
        """Answer the oldest words: the more `connections` there are, the fewer."""
        count = 1 + COMMAND_VISITS // (COMMAND_VISITS // 20 + connections)
        commands = self.waiting[:count]
        self.waiting = self.waiting[count:]
        for outbox, word in commands:
            text = answer(word)
            if isinstance(text, bytes):
                outbox.write(text)
                outbox.finish()
            else:
                self._listings.append((outbox, text))
                self._begin_listing()

    def closed(self, outbox: Outbox) -> None:
        """Begin the next listing if this connection had the present one."""
        if outbox is self._reader:
            self._reader = None
            self._begin_listing()

    def _begin_listing(self) -> None:
        while self._listings and self._reader is None:
            outbox, slices = self._listings.popleft()
            if not outbox.close_when_sent:
                self._reader = outbox
                self._sliced.begin(outbox, slices)
                outbox.finish()


def reply_of(slices: Slices, xid: int, zxid: int) -> Slices:
    """Put a reply header, or an error, before a body that is built in slices."""
    try:
        parts = yield from slices
    except ZooKeeperError as error:
        return [encode_reply(xid, zxid, error.code)]
    return [encode_reply_header(xid, zxid, sum(map(len, parts))), *parts]
