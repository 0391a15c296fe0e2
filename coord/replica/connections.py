"""One client's connection as its replica sees it: what is owed to it, in order.

Replies leave in the order of the requests. A write, or a sync, stands in the queue as an
`InFlightRequest`; a read that comes behind one stands there as it came, and is answered when that
is, before the next operation is applied. Pings are not queued. What is put out while a reply is
still being built is held behind it: see `outbox`.

Requests that cannot be begun yet are parked as they came: see `back_pressure`.

What a connection holds is written here alone; others read it, and call what says what has happened.
"""

from collections import deque
from collections.abc import Sequence
from typing import Final

from librt.strings import read_i32_be

from coord.operations.batch import operation_head
from coord.operations.context import Caller
from coord.replica.outbox import NOWHERE, Outbox, SlicedReply, Transport
from coord.wire.connection import ServerConnection, ServerEvent
from coord.wire.frames import FRAME_BYTES_MAX, encode_reply
from coord.wire.numbers import OpCode
from coord.wire.records import Id

QUEUE_LENGTH_MAX: Final = 4000
"""Requests of one connection that wait for an answer; beyond it, it is not read from. Pipelining
clients keep a few hundred in flight; ZooKeeper's limit for a whole server is 1000."""
QUEUE_BYTES_MAX: Final = 4 << 20
"""The same in bytes: four of the largest frames, unless longer ones are let in."""
PARKED_BYTES: Final = 1 << 10
"""What a parked request counts for beside its own bytes: some 4000 may be."""
OUTBOX_PAUSE_BYTES: Final = 256 << 10
"""With this much unsent, requests of the connection are parked: the kernel holds more than enough
to keep any network busy."""
OUTBOX_STOP_BYTES: Final = 4 << 20
"""With this much it is not read from: what is parked adds nothing, but pings and events do."""

KEPT_PAUSE_BYTES: Final = 64 << 10
"""With this much kept until there is a session, it is not read from: clients seldom send more than
a few requests before they are answered."""

GREETING_MS: Final = 10_000
"""A connection that has not asked for a session by then is cut, as in ZooKeeper."""
CLOSE_SESSION: Final = int(OpCode.CLOSE_SESSION)


class InFlightRequest:
    """A request whose answer is not known yet."""

    def __init__(
        self, connection: "Connection", xid: int, opcode: int, since_ms: int, size: int
    ) -> None:
        self.connection = connection
        self.xid = xid
        self.opcode = opcode
        self.since_ms = since_ms
        self.size = size
        """Bytes that it counts for in its connection's budget."""
        self.audited: bytes | None = None
        """What was asked, if its outcome goes to the audit log."""
        self.reply: bytes | None = None
        """The frame, once it is known."""
        self.reads_bytes = 0
        """About how long the answers to the reads before it are, which stand behind another one."""
        self.answer: tuple[int, bytes] | None = None
        """Error and body of an answer that bears the zxid of the state in which it leaves."""


class Connection(Outbox):
    """State of one client connection; the driver moves its bytes."""

    def __init__(
        self,
        transport: Transport,
        address: str,
        identities: tuple[Id, ...],
        now_ms: int,
        request_bytes_max: int = FRAME_BYTES_MAX,
    ) -> None:
        """`address` is the peer's, as `host:port`, for people."""
        super().__init__(transport, identities)
        self.address = address
        self.protocol = ServerConnection(request_bytes_max)
        self.received_count = self.last_operation = 0
        self.opened_ms = self.heard_ms = now_ms
        self._have_no_session(identities)

        self.queue: deque[InFlightRequest | bytes] = deque()
        """Unanswered requests in order; reads stand there only behind others."""
        self.queue_bytes = 0
        self.owed_bytes = 0
        """About how long the answers to the reads will be that a write stands behind."""
        self.longest_write = 0
        """Of those in the queue: what reads behind it may find where there is little yet."""
        self.sync: InFlightRequest | None = None
        """The sync in the queue that is not answered: all that comes behind it is parked."""
        self.parking = False
        """Whether requests are parked as they come."""
        self.parked: deque[bytes] = deque()
        """Those requests; they count in `queue_bytes`."""
        self.paused = False
        """Whether reading from it is stopped."""
        self.long_bytes = 0
        """The length of the request for which it has room in `long_requests`."""
        self.stops = 0
        """For how many reasons it is not read from, beside its own budget."""
        self.unread_bytes = 0
        """What waited in the socket at the last look, while it was not read from."""
        # Its end comes in steps: `ending`, `close_when_sent`, `cut`, `closed`. Each includes those
        # before it.
        self.ending = False
        """What its client sends is ignored: it has asked for the end of the session, or is cut."""
        self.closed = False
        """Its socket is gone."""

    def _have_no_session(self, identities: tuple[Id, ...]) -> None:
        self.caller = Caller(
            session_id=0, identities=identities, watcher=self, deliver=self.deliver
        )
        self.session_id = self.attachment = self.timeout_ms = 0
        self.resumed_zxid = 0
        """What its client has seen in the session that it resumes."""
        self.is_local = False
        """Whether this replica knows its session alone; see `local_sessions`."""
        self.accepts_read_only = False
        """Whether its client has said that reading is enough."""
        self.is_read_only = False
        """Whether its client was admitted without a session, to read; see `admission`."""
        self.head = b""
        """Start of every operation of this connection: session, attachment, identities."""
        self.lease_lost_ms = -1
        """When this replica lost its lease while the connection was open; -1: it holds."""

    # -------------------------------------------------------------------------------- its session

    def ask_for_session(self, timeout_ms: int, resumed_zxid: int, *, read_only: bool) -> None:
        """Its client has greeted; this timeout is what it may have."""
        self.timeout_ms = timeout_ms
        self.resumed_zxid = resumed_zxid
        self.accepts_read_only = read_only

    def attach(self, session_id: int, attachment: int, now_ms: int) -> None:
        """It has a session from now on; attachment 0: this replica knows it alone."""
        self.is_local = not attachment
        if attachment:
            self.queue.popleft()  # what asked for it
        self.session_id = self.caller.session_id = session_id
        self.attachment = attachment
        self.heard_ms = now_ms
        self.identify()

    def upgrade(self) -> None:
        """Its session is one of the ensemble from the next operation on."""
        self.is_local = False
        self.attachment = 1
        self.identify()

    def identify(self) -> None:
        """Let its operations, and the events from now on, go by who its client is by now."""
        self.catch_up()
        self.identities = self.caller.identities
        self.head = operation_head(self.session_id, self.attachment, self.identities)

    def admit_to_read(self, now_ms: int) -> None:
        """It is served without a session."""
        self.is_read_only = True
        self.heard_ms = now_ms

    def keep_alive(self, now_ms: int) -> None:
        """Its client shows life by other means than by what is read from it."""
        self.heard_ms = now_ms

    # ------------------------------------------------------------------------------- its requests

    def receive(self, data: bytes, now_ms: int) -> Sequence[ServerEvent]:
        """Return the requests that these bytes complete; raises FrameError."""
        if self.ending:
            return []
        if self.session_id and now_ms - self.heard_ms >= self.timeout_ms:
            self.abort()  # rule 5 of `clients`
            return []
        self.heard_ms = now_ms
        events = self.protocol.receive(data)
        if events and type(last := events[-1]) is bytes:
            self.received_count += len(events)
            self.last_operation = read_i32_be(last, 4)
        return events

    def reset_counts(self) -> tuple[int, int]:
        """Count requests and replies from 0; return how many there were."""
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

    def add_read(self, frame: bytes) -> None:
        """Put a read at the end of the queue, behind a request whose answer is not known."""
        self.queue.append(frame)
        self.queue_bytes += len(frame)

    def add_sync(self, request: InFlightRequest) -> None:
        """The same with a request that everything behind it has to wait for."""
        self.add(request)
        self.sync = request
        self.parking = True

    def answer_sync(self, request: InFlightRequest, error: int, body: bytes) -> None:
        """The leader has answered it: what is behind it has to wait no longer."""
        request.answer = error, body
        self.sync = None

    def next_read(self, zxid: int) -> bytes | None:
        """Send what is answered at the head of the queue; return the read behind that, if any.

        `zxid` is that of the state as it is now.
        """
        queue = self.queue
        while queue:
            item = queue[0]
            if isinstance(item, bytes):
                queue.popleft()
                self.queue_bytes -= len(item)
                return item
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
        return None

    # --------------------------------------------------------------------------- when it must wait

    def pause(self) -> None:
        """Do not read from it for now."""
        self.paused = True
        self.unread_bytes = 0

    def have_room(self, size: int) -> None:
        """It may go on with a long request of this length; 0: it has room no longer."""
        self.long_bytes = size

    def stop(self) -> None:
        """Do not read from it until `lift_stop`; `back_pressure` has to look at it."""
        self.stops += 1

    def lift_stop(self) -> None:
        """One reason less not to read from it."""
        self.stops -= 1

    def read_on(self) -> None:
        """Read from it again."""
        self.paused = False
        self.transport.wake()

    def park_next(self, *, is_needed: bool = True) -> None:
        """Let the next requests wait, or, where there is no need for that, begin as they come."""
        self.parking = is_needed

    def park(self, frame: bytes) -> None:
        """Keep a request for later."""
        self.parked.append(frame)
        self.queue_bytes += len(frame) + PARKED_BYTES

    def park_first(self, frame: bytes) -> None:
        """Keep a request for later that was already begun."""
        self.parking = True
        self.parked.appendleft(frame)
        self.queue_bytes += len(frame) + PARKED_BYTES

    def park_reads(self) -> bool:
        """Keep the reads for later that no request stands behind; whether none is left then.

        Others cannot wait: the write behind them may be applied any moment, and they must not see
        it.
        """
        queue = self.queue
        while queue and isinstance(frame := queue[-1], bytes):
            queue.pop()
            self.queue_bytes -= len(frame)
            self.park_first(frame)
        return not queue

    def unpark(self) -> bytes:
        """Return the first of the requests that were kept, to be handled now."""
        frame = self.parked.popleft()
        self.queue_bytes -= len(frame) + PARKED_BYTES
        self.parking = False
        return frame

    def drop_parked(self) -> None:
        """Forget the requests that were kept."""
        while self.parked:
            self.unpark()
        self.parking = False

    def hold(self, reply: SlicedReply) -> None:
        """Let all that is written from now on wait, and what is asked."""
        super().hold(reply)
        self.parking = True

    # ------------------------------------------------------------------------------- how it ends

    def finish(self, fault: str = "") -> None:
        """Hear no more of its client, and close once everything is sent."""
        self.ending = True
        super().finish(fault)

    def abort(self) -> None:
        """Forget what was asked, and close without sending what is left."""
        self.queue.clear()
        self.drop_parked()
        super().abort()

    def is_overdue(self, now_ms: int, *, has_lease: bool) -> bool:
        """Whether it must be cut now: nothing was heard, or taken, or may be promised, for long."""
        if self.close_when_sent:
            return self.is_left(now_ms)
        if not self.timeout_ms:
            return now_ms - self.opened_ms > GREETING_MS
        if has_lease:
            self.lease_lost_ms = -1
            return False
        if self.is_read_only:
            return False
        if self.lease_lost_ms < 0:
            self.lease_lost_ms = now_ms
        return now_ms - self.lease_lost_ms > self.timeout_ms * 2 // 3

    def is_heard(self) -> bool:
        """Whether its client shows life by other means than by what is read from it.

        It takes what is sent to it: some clients say nothing while they have replies to read. Or it
        is not read from, and goes on sending, or has to wait for us.
        """
        if self.has_taken:
            return True
        if not self.paused:
            return False
        before, self.unread_bytes = self.unread_bytes, self.transport.unread_bytes()
        return bool(self.queue) or self.stops > 0 or self.unread_bytes > before

    @property
    def over_budget(self) -> bool:
        """Whether its client must wait before more is read."""
        return (
            len(self.queue) > QUEUE_LENGTH_MAX
            or self.queue_bytes > QUEUE_BYTES_MAX
            or self.outbox_bytes > OUTBOX_STOP_BYTES
            or self.protocol.kept_bytes > KEPT_PAUSE_BYTES
            or self.stops > 0
        )

    def let_go(self) -> None:
        """It is over: keep nothing of what it had, nor who refers to it.

        So its memory is free at once, and not when the collector finds the circle.
        """
        self.closed = self.cut = self.close_when_sent = self.ending = True
        self.queue.clear()
        self.drop_parked()
        self.drop_output()
        self.protocol.let_go()
        self.transport = NOWHERE
        self.caller.watcher = None
        self.caller.deliver = _unheard


class SessionActivity:
    """The sessions that are connected to one replica, and the news for its `SessionTracker`."""

    def __init__(self) -> None:
        self.connections: dict[int, Connection] = {}
        self.heard: set[int] = set()
        self.attached: set[int] = set()
        self.ended: set[int] = set()
        """The tracker empties these three sets."""

    def attach(self, session_id: int, attachment: int) -> None:
        """Note a session's new attachment, and cut its older connection."""
        self.attached.add(session_id)
        self.heard.discard(session_id)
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
        self.heard.add(session_id)
        if (connection := self.connections.get(session_id)) is not None:
            connection.keep_alive(now_ms)


def host_of(address: str) -> str:
    """Return the host of a `host:port`."""
    return address.rpartition(":")[0].strip("[]")


def _unheard(_event: int, _path: bytes, _zxid: int) -> None:
    """Tell nobody."""
