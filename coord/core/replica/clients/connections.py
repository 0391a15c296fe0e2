"""One client's connection: its session, and the queue of its unanswered requests.

Replies leave in the order of the requests. A write or a sync is queued as an `InFlightRequest`. A
read that follows such a request is queued as raw bytes (its *frame*), and is answered after that
request, before the connection's next write is applied. Pings are not queued. A request that cannot
begin yet is *parked* in a second queue: see `back_pressure`.

A client is *heard*, and its session lives on, only when its TCP sends or acknowledges something.
Output that only the local kernel has taken is no sign of life. Neither is input that has waited in
the socket while the connection was paused: it counted when it arrived. If the system does not tell
what TCP does, both count.

Only a connection's own methods change its fields.
"""

from collections import deque
from typing import Final, cast

from librt.strings import read_i32_be

from coord.base.wire.connection import ServerConnection, ServerEvent
from coord.base.wire.frames import FRAME_BYTES_MAX, encode_reply
from coord.base.wire.numbers import OpCode
from coord.base.wire.records import Id
from coord.core.operations.batch import operation_head
from coord.core.operations.context import Caller
from coord.core.operations.grant_checks import rights_of
from coord.core.replica.audit import AuditedRequest
from coord.core.replica.clients.outbox import (
    FINISH_MS,
    NOWHERE,
    NeededGrant,
    Outbox,
    SlicedReply,
    Transport,
)

QUEUE_LENGTH_MAX: Final = 4000
"""With more requests queued, or more parked, a connection is not read from. Pipelining clients keep
a few hundred in flight; ZooKeeper's limit for a whole server is 1000."""
QUEUE_BYTES_MAX: Final = 4 << 20
"""The same in bytes, for both together: four frames of the default maximum."""
OBJECT_BYTES: Final = 64
"""The overhead of a frame in a list."""
OUTBOX_PAUSE_BYTES: Final = 256 << 10
"""With this much unsent, further requests are parked: the kernel has enough to send."""
OUTBOX_STOP_BYTES: Final = 4 << 20
"""With this much unsent, the connection is not read from: pings would still add to it."""
KEPT_PAUSE_BYTES: Final = 64 << 10
"""With this much received before there is a session, the connection is not read from."""

GREETING_MS: Final = 10_000
"""A connection that has not asked for a session by then is cut, as in ZooKeeper."""
LOST_WATCH: Final = (
    "its session is barred, because no grant allows one of its watches; `coord user list` shows the"
    " grants"
)
CLOSE_SESSION: Final = int(OpCode.CLOSE_SESSION)
_SET_WATCHES: Final = frozenset((int(OpCode.SET_WATCHES), int(OpCode.SET_WATCHES2)))


class InFlightRequest:
    """A request whose reply is not known yet."""

    def __init__(
        self, connection: Connection, xid: int, opcode: int, since_ms: int, size: int
    ) -> None:
        self.connection = connection
        self.xid = xid
        self.opcode = opcode
        self.since_ms = since_ms
        self.size = size
        self.audited: AuditedRequest | None = None
        """The request and its author, if the outcome may have to be logged."""
        self.reply: bytes | None = None
        self.reads_bytes = 0
        """The estimated size of the replies to the queued reads right before it."""
        self.answer: tuple[int, bytes] | None = None
        """Error and body of a reply that gets its zxid only when it leaves."""


class Connection(Outbox):
    """A client's session and its queued and parked requests; the base class holds its output."""

    def __init__(  # noqa: PLR0915
        self,
        transport: Transport,
        address: str,
        identities: tuple[Id, ...],
        now_ms: int,
        request_bytes_max: int = FRAME_BYTES_MAX,
    ) -> None:
        super().__init__(transport, identities)
        self.address = address
        self.protocol = ServerConnection(request_bytes_max)
        self.received_count = self.last_operation = 0

        self.opened_ms = self.heard_ms = now_ms
        self.unread_bytes = 0
        """The socket's backlog at the last tick while it was paused."""
        self.has_backlog = False
        """Whether the socket may still hold input from the time of a pause."""
        self._traffic = 0, 0
        """The transport's counts when they were last read."""

        self.caller = Caller(0, identities, watcher=self, deliver=self.deliver)
        self.caller.count_hidden = self.count_hidden
        self.caller.lose_watch = self.missed.note_withheld
        self.caller.end_lost_watches = self.end_lost_watches
        if request_bytes_max > FRAME_BYTES_MAX:
            self.caller.raised_request_bytes = request_bytes_max
        self.session_id = self.attachment = self.timeout_ms = 0
        self.resumed_id = self.resumed_zxid = 0
        """The session that the client resumes, and the newest zxid that it has seen in it."""
        self.is_local = self.is_read_only = self.accepts_read_only = False
        """Local: only this replica knows the session. For read-only service see `admission`."""
        self.releases_on_crash = False
        """Whether an orderly close by the client ends the session: see `release_on_crash`."""
        self.is_revoked = False
        """Whether a right that the session needs was revoked. If so, closing the connection bars
        the session: it can then neither write nor be resumed."""
        self.introduction = b""
        """A local session's INTRODUCE request (host and pid). It is proposed only when the session
        is upgraded to a replicated one."""
        self.head = b""
        """The bytes that begin each of its writes in the log: session, attachment, identities."""

        self.queue: deque[InFlightRequest | bytes] = deque()
        self.queue_bytes = 0
        self.owed_bytes = 0
        self.load = 0
        """The estimated work in this connection's pending writes: its part of `Origin.load`."""
        self.longest_write = 0
        """The longest queued write: a read behind it may find that much data."""
        self.sync: InFlightRequest | None = None
        """The request that blocks all later ones: an unanswered sync, or a delayed login or
        write."""
        self.parking = False
        self.parked: deque[bytes] = deque()
        self.parked_bytes = 0
        """The memory that the parked requests take."""
        self._reserved_barriers: dict[bytes, int] = {}
        """Maps the frame of each parked sync to the token of the read barrier reserved for it."""
        self._restoring = 0
        """How many long setWatches are under way. They deliver the events that were missed."""
        self.paused = False
        """Whether the driver must not read from the socket."""
        self.long_bytes = 0
        """The length of the request for which `LongRequests` has reserved room."""
        self.stops = 0
        """How many reasons to pause this connection there are, beside its own limits."""
        # A connection ends in steps: `ending`, `close_when_sent`, `cut`, `closed`. Each implies the
        # earlier ones.
        self.ending = False
        """Further requests are ignored: the client has sent closeSession, or is cut off."""
        self.closed = False
        self.finishing_ms = -1
        """Since when a closing connection has waited for its client to read; -1: it has not."""

    def ask_for_session(self, timeout_ms: int, resumed_zxid: int, *, read_only: bool) -> None:
        """Note the client's ConnectRequest, and the timeout that this replica would grant."""
        self.timeout_ms = timeout_ms
        self.resumed_zxid = resumed_zxid
        self.accepts_read_only = read_only

    def resume(self, session_id: int) -> None:
        """Note which session the client asks for; 0: a new one."""
        self.resumed_id = session_id

    def attach(self, session_id: int, attachment: int, timeout_ms: int, now_ms: int) -> None:
        """Give the connection its session. `attachment` numbers its connections; 0: it is local."""
        self.is_local = not attachment
        if attachment:
            self.queue.popleft()  # the request for the session
        self.session_id = self.caller.session_id = session_id
        self.attachment = attachment
        self.timeout_ms = timeout_ms
        self.heard_ms = now_ms
        self.identify()

    def release_on_crash(self) -> None:
        """Let an orderly close by the client end the session."""
        self.releases_on_crash = True

    def upgrade(self) -> None:
        """Make a local session one of the ensemble, from the next operation on."""
        self.is_local = False
        self.attachment = 1
        self.identify()

    def identify(self) -> None:
        """Use the client's present identities for its operations and events from now on."""
        self.catch_up()
        self.identities = self.caller.identities
        self.head = operation_head(self.session_id, self.attachment, self.identities)

    def introduce(self, request: bytes) -> None:
        """Save a local session's INTRODUCE request until the session becomes replicated."""
        self.introduction = request

    def keeps_right(self, grant: NeededGrant) -> bool:
        """Return whether the client still has the grant that a watch event requires.

        If not, its session is barred, so that the client learns that its watch no longer works.
        """
        access = grant.access
        if access.serves(rights_of(access, self.caller), grant.path, grant.right):
            return True
        self.close_as_revoked()
        return False

    def close_as_revoked(self, fault: str = LOST_WATCH) -> None:
        """Stop replying and close the connection, because the client has lost a right.

        `revocation` then bars the session: it can neither write nor be resumed.
        """
        if not self.ending:
            self.is_revoked = True
            self.drop_parked()
            self.finish(fault)

    def admit_to_read(self, now_ms: int) -> None:
        """Serve the client read-only."""
        self.is_read_only = True
        self.heard_ms = now_ms

    def keep_alive(self, now_ms: int) -> None:
        """Count the client as heard, though nothing was read from it."""
        self.heard_ms = now_ms

    def has_timed_out(self, now_ms: int) -> bool:
        """Whether the client was silent for its whole timeout."""
        return now_ms - self.heard_ms >= self.timeout_ms

    def receive(self, data: bytes, now_ms: int) -> list[ServerEvent]:
        """Return the requests that these bytes complete; raises FrameError."""
        if self.ending:
            return []
        if self.session_id and self.has_timed_out(now_ms):
            self.abort()  # its session may be about to expire (rule 5 of `requests`)
            return []
        if not self.has_backlog or self._is_input_new():
            self.heard_ms = now_ms
        events = cast("list[ServerEvent]", self.protocol.receive(data))  # compiles to faster code
        if events and type(last := events[-1]) is bytes:
            self.received_count += len(events)
            self.last_operation = read_i32_be(last, 4)
        return events

    def _is_input_new(self) -> bool:
        """Whether a read from the socket's backlog comes with a new sign of life."""
        bytes_before = self._traffic[0]
        self._traffic = self.transport.traffic()
        self.has_backlog = self.paused or self.transport.unread_bytes() > 0
        return not self._traffic[0] or self._traffic[0] > bytes_before

    def reset_counts(self) -> tuple[int, int]:
        """Count requests and replies from 0; return the counts so far."""
        counted = self.received_count, self.sent_count
        self.received_count = self.sent_count = self.last_operation = 0
        return counted

    def add(self, request: InFlightRequest) -> None:
        """Put a request at the end of the queue."""
        size = request.size
        if size > self.longest_write or not self.queue:
            self.longest_write = size
        self.queue.append(request)
        self.queue_bytes += size
        self.owed_bytes += request.reads_bytes
        if request.opcode == CLOSE_SESSION:
            self.ending = True

    def add_load(self, load: int) -> None:
        """Add the load of a newly pending write, or subtract that of an applied one."""
        self.load += load

    def add_read(self, frame: bytes) -> None:
        """Queue a read behind an unanswered request."""
        self.queue.append(frame)
        self.queue_bytes += len(frame)

    def add_sync(self, request: InFlightRequest) -> None:
        """Queue a request that all later ones must wait for."""
        self.add(request)
        self.sync = request
        self.parking = True

    def answer_sync(self, request: InFlightRequest, error: int, body: bytes) -> None:
        """Set the reply of that request; the later ones need wait no longer."""
        request.answer = error, body
        self.sync = None

    def wait_behind(self, request: InFlightRequest | None) -> None:
        """Block the connection's parked requests behind a delayed request. None unblocks them."""
        self.sync = request

    def send_replies(self, zxid: int) -> bool:
        """Send the known replies at the head of the queue; return whether a read is next.

        `zxid` is that of the present state.
        """
        queue = self.queue
        while queue:
            item = queue[0]
            if isinstance(item, bytes):
                return True
            if item.answer is not None:
                error, body = item.answer
                item.reply = encode_reply(item.xid, zxid, error, body)
            if item.reply is None:
                break
            queue.popleft()
            self.queue_bytes -= item.size
            self.owed_bytes -= item.reads_bytes
            self.write(item.reply, 1)
            if item.opcode == CLOSE_SESSION:
                self.finish()
        return False

    @property
    def has_only_reads(self) -> bool:
        """Whether no write and no sync is queued."""
        return all(isinstance(item, bytes) for item in self.queue)

    def take_read(self) -> bytes:
        """Remove and return the read that is first in the queue."""
        frame = cast("bytes", self.queue.popleft())
        self.queue_bytes -= len(frame)
        return frame

    def pause(self) -> None:
        """Stop reading from the socket."""
        if not self.has_backlog:
            # Events may pause a client whose host died long ago. What was read is no news then.
            size, packets = self.transport.traffic()
            if size:
                self._traffic = size - self.transport.unread_bytes(), packets
        self.has_backlog = True
        self.paused = True
        self.unread_bytes = 0

    def have_room(self, size: int) -> None:
        """Note the room that is reserved for a long request; 0: none."""
        self.long_bytes = size

    def stop(self) -> None:
        """Add a reason to pause; it takes effect at the next `BackPressure.check`."""
        self.stops += 1

    def lift_stop(self) -> None:
        """Remove one reason to pause."""
        self.stops -= 1

    def read_on(self) -> None:
        """Read from the socket again."""
        self.paused = False
        self.wake()

    def park_next(self, *, is_needed: bool = True) -> None:
        """Begin, or end, parking new requests."""
        self.parking = is_needed

    def park(self, frame: bytes) -> None:
        """Keep a request for later."""
        self.parked.append(frame)
        self.parked_bytes += len(frame) + OBJECT_BYTES

    def note_reserved_barrier(self, frame: bytes, token: int) -> None:
        """Remember the read barrier reserved for a parked sync.

        Identical frames share the newest barrier, which is valid for the earlier syncs too.
        """
        self._reserved_barriers[frame] = token

    def take_reserved_barrier(self, frame: bytes) -> int | None:
        """Remove and return the token that a sync reserved when it was parked, if any."""
        return self._reserved_barriers.pop(frame, None)

    def park_first(self, frame: bytes) -> None:
        """Park a request ahead of the others."""
        self.parking = True
        self.parked.appendleft(frame)
        self.parked_bytes += len(frame) + OBJECT_BYTES

    def park_reads(self) -> bool:
        """Park the reads at the end of the queue; return whether the queue is empty then.

        A read before a write cannot be parked: it must not see that write, which may be applied at
        any moment.
        """
        queue = self.queue
        while queue and isinstance(frame := queue[-1], bytes):
            queue.pop()
            self.queue_bytes -= len(frame)
            self.park_first(frame)
        return not queue

    def unpark(self) -> bytes:
        """Remove and return the first parked request."""
        frame = self.parked.popleft()
        self.parked_bytes -= len(frame) + OBJECT_BYTES
        self.parking = False
        return frame

    def drop_parked(self) -> None:
        """Forget the parked requests."""
        self._reserved_barriers.clear()
        while self.parked:
            self.unpark()
        self.parking = False

    def note_restoring(self, count: int) -> None:
        """Add 1 when a setWatches begins its slices, and -1 when they end."""
        self._restoring += count

    def holds_back_events(self) -> bool:
        """Whether the reply to a ping could overtake an event."""
        self.catch_up()
        return self.held_bytes > 0 or self._restoring > 0 or self._has_parked_watches()

    def _has_parked_watches(self) -> bool:
        return any(read_i32_be(frame, 4) in _SET_WATCHES for frame in self.parked)

    def answer_ping(self, xid: int, zxid: int, body: bytes = b"") -> None:
        """Answer a ping. It tells no newer zxid while it overtakes a parked setWatches.

        The client would resume from that zxid after another reconnect, and miss earlier events.
        """
        if self.parked and self._has_parked_watches():
            zxid = min(zxid, self.resumed_zxid)
        super().answer_ping(xid, zxid, body)

    def hold(self, reply: SlicedReply) -> None:
        """Hold later output behind a long reply that is being built, and park new requests."""
        super().hold(reply)
        self.parking = True

    def finish(self, fault: str = "") -> None:
        """Ignore further requests, and close once everything is sent."""
        self.ending = True
        super().finish(fault)

    def abort(self, fault: str = "") -> None:
        """Forget all requests, and close without sending what is left."""
        self.queue.clear()
        self.drop_parked()
        super().abort(fault)

    def is_overdue(self, now_ms: int) -> bool:
        """Whether the client has taken too long to ask for a session, or to read its last reply."""
        if self.close_when_sent:
            if self.finishing_ms < 0:
                self.finishing_ms = now_ms
            return now_ms - self.finishing_ms > FINISH_MS
        return not self.timeout_ms and now_ms - self.opened_ms > GREETING_MS

    def has_outlived(self, lease_ends_ms: int, now_ms: int) -> bool:
        """Whether the connection needs a lease, and has lacked one for 2/3 of its timeout."""
        if not self.timeout_ms or self.is_read_only or self.close_when_sent:
            return False
        return now_ms - max(lease_ends_ms, self.opened_ms) > self.timeout_ms * 2 // 3

    def is_heard(self, *, is_kept_waiting: bool = False) -> bool:
        """Whether the client has shown a new sign of life, though nothing is read from it.

        A client that takes its replies is alive: some send nothing meanwhile. So is a client that
        keeps sending. A paused client that waits for this replica may be unable to do either, so
        any packet of its host counts.
        """
        waits = self.paused and (is_kept_waiting or bool(self.queue) or self.stops > 0)
        bytes_before, packets_before = self._traffic
        self._traffic = self.transport.traffic()
        if not self._traffic[0]:
            return self.has_taken or waits or (self.paused and self._has_sent_more())
        return self._traffic[0] > bytes_before or (waits and self._traffic[1] != packets_before)

    def _has_sent_more(self) -> bool:
        before = self.unread_bytes
        self.unread_bytes = self.transport.unread_bytes()
        return self.unread_bytes > before

    @property
    def over_budget(self) -> bool:
        """Whether the connection must be paused."""
        return (
            len(self.queue) > QUEUE_LENGTH_MAX
            or len(self.parked) > QUEUE_LENGTH_MAX
            or self.queue_bytes + self.parked_bytes > QUEUE_BYTES_MAX
            or self.outbox_bytes > OUTBOX_STOP_BYTES
            or self.protocol.kept_bytes > KEPT_PAUSE_BYTES
            or self.stops > 0
        )

    def let_go(self) -> None:
        """Drop all buffers and circular references, so that the memory is freed at once."""
        self.closed = self.cut = self.close_when_sent = self.ending = True
        self.queue.clear()
        self.sync = None
        self.drop_parked()
        self.drop_output()
        self.protocol.let_go()
        self.transport = NOWHERE
        self._woken = NOWHERE.woken
        self.caller.watcher = None
        self.caller.deliver = _unheard
        self.caller.count_hidden = self.caller.lose_watch = self.caller.end_lost_watches = None


class SessionActivity:
    """The sessions that are connected to one replica, and the news for its `SessionTracker`."""

    def __init__(self) -> None:
        self.connections: dict[int, Connection] = {}
        self.heard: set[int] = set()
        self.attached: set[int] = set()
        self.ended: set[int] = set()
        """The sessions heard, attached and ended since the tracker last emptied these sets."""
        self.unlocked_ms: dict[int, int] = {}
        """By session, wherever it is connected: when another last deleted an ephemeral of it."""

    def attach(self, session_id: int, attachment: int) -> None:
        """Note a session's new attachment, and cut its older connection."""
        self.attached.add(session_id)
        connection = self.connections.get(session_id)
        if connection is None:
            return
        if connection.attachment == attachment:  # a local session was upgraded
            self.heard.add(session_id)
        else:
            del self.connections[session_id]
            connection.abort()

    def keep_alive(self, session_id: int, now_ms: int) -> None:
        """Count a session as heard, though nothing was read from its client."""
        if (connection := self.connections.get(session_id)) is not None:
            if connection.has_timed_out(now_ms):
                connection.abort()  # rule 5 of `requests`
                return
            connection.keep_alive(now_ms)
        self.heard.add(session_id)

    def hear_all(self, now_ms: int) -> None:
        """List every connection that can still get a reply, for a leader that knows of none."""
        for session_id, connection in self.connections.items():
            if not connection.has_timed_out(now_ms):
                self.heard.add(session_id)


def host_of(address: str) -> str:
    """Return the host of a `host:port`."""
    return address.rpartition(":")[0].strip("[]")


def _unheard(_event: int, _path: bytes, _zxid: int) -> None:
    """Drop an event."""
