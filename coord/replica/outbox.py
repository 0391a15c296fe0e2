"""What a client is sent, in its order: replies, events, and replies that are still being built.

A long reply is made slice by slice, while the loop serves others between two slices:

1. It has its place among what its connection is sent when its first slice is made: what was put out
   before goes before it, what is put out later is held behind it. Only pings, auth and the
   catching-up of setWatches pass by.
2. Requests that come behind it are parked as they came, within the connection's budget, until it is
   whole and most of what was sent is taken: a client has one such reply at a time, but for those
   that stood behind writes of its own already (`SLICED_MAX` of them).
3. All of them have their turns one after the other: a list of ten thousand names does not wait for
   one of a million, unless all together hold too much.
4. A connection that is closed drops its slices at once, and what they hold.
"""

from collections import deque
from collections.abc import Callable
from operator import attrgetter
from typing import Final, Protocol

from coord.operations.slices import Slices
from coord.state.permissions import may_read
from coord.wire.errors import ZooKeeperError
from coord.wire.frames import encode_notification, encode_reply, encode_reply_header
from coord.wire.records import Id

OUTBOX_BYTES_MAX: Final = 32 << 20
"""A client that lets this much pile up is cut off: no event is ever dropped, and replies alone
never come near it."""
FINISH_MS: Final = 10_000
"""A client that does not take its last reply by then is cut without it."""
UNDER_WAY_MAX: Final = 32
"""With so many in the making, further ones wait, unbegun: each may hold a view of the tree."""
GATHERED_BYTES_MAX: Final = 64 << 20
"""When those in the making hold so much, the longest of them is finished first."""
SLICED_MAX: Final = 4
"""A client with more of them unanswered is cut off."""
COMMAND_VISITS: Final = 4000
"""The answer to a four-letter word visits every connection. One round makes this many visits, and
answers 20 words at most."""
_NUMBER: Final = attrgetter("number")


class Transport(Protocol):
    """The driver's half of a connection."""

    @property
    def is_secure(self) -> bool:
        """Whether the client has come over TLS."""

    def wake(self) -> None:
        """There is something to send, to resume or to close: look at the connection soon."""

    def unread_bytes(self) -> int:
        """Bytes of the client that have come and were not read."""


class Nowhere:
    """The transport of a connection that is over: it keeps nothing of the driver's alive."""

    is_secure = False

    def wake(self) -> None:
        """Nobody is there to look."""

    def unread_bytes(self) -> int:
        """Nothing comes any more."""
        return 0


NOWHERE: Final = Nowhere()


class SlicedReply:
    """A reply that is being built, in the place that it will have among what is sent."""

    __slots__ = ("gathered_bytes", "outbox", "parts", "slices")

    def __init__(self, outbox: "Outbox", slices: Slices) -> None:
        self.outbox = outbox
        self.slices = slices
        self.gathered_bytes = 0
        self.parts: list[bytes] | None = None
        """What is to be sent; None while it is not whole."""


class WatchEvent:
    """A change, as its watchers are told of it."""

    __slots__ = ("acl", "frame", "number")

    def __init__(self, number: int, frame: bytes, acl: bytes) -> None:
        self.number = number
        """Later events have greater ones."""
        self.frame = frame
        self.acl = acl


class EventFeed:
    """Events for many connections, which each takes later: see `fan_out`."""

    __slots__ = ("caught_up", "events")

    def __init__(self) -> None:
        self.events: list[WatchEvent] = []
        self.caught_up: list[Outbox] = []
        """Those that have taken all, and are to follow it again when it grows."""


class Outbox:
    """What one client is to be sent; the driver moves the bytes."""

    def __init__(self, transport: Transport, identities: tuple[Id, ...]) -> None:
        self.transport = transport
        self.identities = identities
        """Who its client is: that decides which events it is told of."""
        self.feeds: list[tuple[EventFeed, int]] = []
        """Where events wait for it, and from which place on."""
        self.notified = 0
        """The number of the last event that it has taken."""
        self.sent_count = 0
        self.outbox: list[bytes] = []
        self.outbox_bytes = 0
        self.unsent_parts = 0
        """In how many objects the driver holds what it could not send."""
        self.outbox_bytes_max = OUTBOX_BYTES_MAX
        """More than the constant while a long reply is in it, which alone may be longer."""
        self.held: deque[SlicedReply | bytes] = deque()
        """What is to be sent, from the first reply on that is still being built."""
        self.held_bytes = 0
        self.dirty = False
        """Whether it stands in the list of connections with output."""
        self.has_taken = False
        """Whether its client has taken something of what waited for it, since the last look."""
        self.stuck_ms = 0
        """For how long it has taken nothing of that."""
        self.close_when_sent = False
        """Nothing is added any more; it closes once everything is sent."""
        self.cut = False
        """Nothing of it is sent any more."""
        self.fault = ""
        """For what it was cut here, if it was: the operator is told when it is closed."""
        self.finishing_ms = -1
        """Since when the last of it waits to be sent; -1: it does not."""

    def write(self, data: bytes, replies: int = 0) -> None:
        """Add bytes to what is to be sent, with so many replies, unless it is all over."""
        if self.feeds:
            self.catch_up()
        self.sent_count += replies
        if not self.held:
            self.write_ahead(data)
        elif not self.close_when_sent:
            self._write_behind(data)

    def write_ahead(self, data: bytes) -> None:
        """As `write`, before replies that are still being built."""
        if self.close_when_sent:
            return
        self.outbox.append(data)
        self.outbox_bytes += len(data)
        if not self.dirty:
            self.dirty = True
            self.transport.wake()

    def answer_ping(self, xid: int, zxid: int) -> None:
        """Answer a ping in the state `zxid`, before replies that are still being built.

        Behind those, events may wait that led to this state: then it is not told, or the client
        would believe that it has heard of them.
        """
        self.catch_up()
        self.write_ahead(encode_reply(xid, 0 if self.held else zxid, 0))

    def notify(self, event: WatchEvent) -> None:
        """Write an event if its client may read the znode; once, though several watches hear it."""
        if event.number > self.notified:
            self.notified = event.number
            if may_read(event.acl, self.identities):
                self.write(event.frame)

    def follow(self, feed: EventFeed) -> None:
        """What is added to a feed from now on is for this connection, too."""
        if not self.close_when_sent:
            self.feeds.append((feed, len(feed.events)))

    def catch_up(self) -> int:
        """Write the events that wait in feeds; return how many there were."""
        if not self.feeds:
            return 0
        feeds, self.feeds = self.feeds, []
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
        """Send an event that setWatches makes up for; its reply may still be being built."""
        if not self.held:
            self.catch_up()
        self.write_ahead(encode_notification(event, path, zxid))

    def hold(self, reply: SlicedReply) -> None:
        """Let all that is written from now on wait for a reply that is being built."""
        self.catch_up()
        self.held.append(reply)

    def _write_behind(self, data: bytes) -> None:
        self.held.append(data)
        self.held_bytes += len(data)
        if self.held_bytes > OUTBOX_BYTES_MAX:
            self.fault = "events pile up behind a long reply"
            self.abort()

    def release(self) -> None:
        """Put out what waited for a reply that is whole now."""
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
                self.sent_count += 1
            held.popleft()
        self._wake()

    @property
    def sliced_count(self) -> int:
        """How many replies are being built."""
        return sum(isinstance(item, SlicedReply) for item in self.held)

    def is_full(self, portion: int) -> bool:
        """Whether its client has enough to take, or a reply is due that is still being built."""
        return self.outbox_bytes > portion or bool(self.held)

    def take_output(self) -> list[bytes]:
        """Return what is to be sent now; the driver then says by `sent` how much of it is."""
        self.dirty = False
        output, self.outbox = self.outbox, []
        return output

    def sent(self, unsent_bytes: int) -> None:
        """Its client has taken all that was ever given to the driver, but for so much."""
        if self.outbox_bytes > unsent_bytes:
            self.has_taken = True
        self.outbox_bytes = unsent_bytes
        if not unsent_bytes:
            self.outbox_bytes_max = OUTBOX_BYTES_MAX
            self.unsent_parts = 0

    def left_in(self, parts: int) -> None:
        """The driver holds what it could not send in so many objects."""
        self.unsent_parts = parts

    def stuck_for(self, passed_ms: int) -> int:
        """So much time has passed: return for how long it has taken nothing of what waits."""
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
        self._wake()

    def _wake(self) -> None:
        if not self.dirty:
            self.dirty = True
            self.transport.wake()

    def abort(self) -> None:
        """Close without sending what is left."""
        self.cut = True
        self.drop_output()
        self.finish()

    def drop_output(self) -> None:
        """Forget what was to be sent, and the replies that are being built."""
        self.feeds.clear()
        self.outbox.clear()
        self.outbox_bytes = 0
        for item in self.held:
            if isinstance(item, SlicedReply):
                item.slices.close()
        self.held.clear()
        self.held_bytes = 0

    def is_left(self, now_ms: int) -> bool:
        """Whether its client has not taken the last of it for too long."""
        if self.finishing_ms < 0:
            self.finishing_ms = now_ms
        return now_ms - self.finishing_ms > FINISH_MS


class SlicedReplies:
    """The replies that one replica builds slice by slice."""

    def __init__(self) -> None:
        self._under_way: deque[SlicedReply] = deque()

    def __bool__(self) -> bool:
        """Whether there is a slice to make."""
        return bool(self._under_way)

    @property
    def are_many(self) -> bool:
        """Whether no more should be begun now."""
        return len(self._under_way) >= UNDER_WAY_MAX

    def begin(self, outbox: Outbox, slices: Slices) -> None:
        """Make the first slice, and the place for all of them; `slices` makes whole frames."""
        if outbox.sliced_count >= SLICED_MAX:
            slices.close()
            outbox.fault = f"it has asked for more than {SLICED_MAX} long replies between writes"
            outbox.abort()
            return
        reply = SlicedReply(outbox, slices)
        outbox.hold(reply)
        self._make_slice(reply)

    def make_slice(self) -> None:
        """Go on with the one whose turn it is."""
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
            reply.outbox.release()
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
        """The connection whose listing is in progress."""

    def answer_some(self, answer: Callable[[str], bytes | Slices], connections: int) -> None:
        """Answer the oldest words: the more `connections` there are, the fewer."""
        count = 1 + COMMAND_VISITS // (COMMAND_VISITS // 20 + connections)
        commands, self.waiting = self.waiting[:count], self.waiting[count:]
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
    """Make a body into the reply to a request; it shows the state as of `zxid`."""
    try:
        parts = yield from slices
    except ZooKeeperError as error:
        return [encode_reply(xid, zxid, error.code)]
    return [encode_reply_header(xid, zxid, sum(map(len, parts))), *parts]
