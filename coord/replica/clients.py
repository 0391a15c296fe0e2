"""What a replica does with its clients' bytes, and what applied operations mean for them.

Rules (numbers are referred to in the code):

1. Replies of a connection leave in the order of its requests, and each tells the state in which it
   leaves, or the write it answers: so zxids never go back. Writes behind an unanswered sync wait,
   for reads between must not see them. Only pings, notifications and what says who one is follow no
   such order.
2. Applying one operation puts out, in this order: its watch events, its reply, then the answers of
   the reads parked behind that reply. Only then is the next operation applied.
3. A connection is attached when its ATTACH has been applied here, not before: until then its bytes
   are kept. So it never sees a state older than one it saw elsewhere.
4. No queue grows without bound: see the limits in `connections`, `back_pressure`,
   `long_requests` and `memory`.
5. Who was silent for a whole timeout is not heard, but cut: the end of the session may be on its
   way, and an answer would say that it lives. It lives on if the client resumes it before that end
   is applied, which names the attachment that was silent.
"""

from collections.abc import Callable, Sequence
from struct import Struct
from typing import Final

from librt.strings import read_i32_be

from coord import jute
from coord.operations.batch import encode_operation
from coord.operations.context import Audience
from coord.operations.machine import StateMachine
from coord.operations.sessions import Attached
from coord.operations.slices import Slices
from coord.operations.table import KINDS, RequestKind, kind_of, takes_room, wants_owner
from coord.replica.abandoned import LEFT_MANY, AbandonedSessions
from coord.replica.admission import ATTACH, Admission, ReadOnly, RefusalLog
from coord.replica.audit import Audit, entries
from coord.replica.back_pressure import PORTION_BYTES, BackPressure
from coord.replica.changes import PendingChanges
from coord.replica.connections import OWED_BYTES_MAX, Connection, InFlightRequest, host_of
from coord.replica.disk_reserve import DiskReserve
from coord.replica.leases import LatePings, ReadBarriers, ReplicaLease
from coord.replica.local_sessions import LocalSessions
from coord.replica.long_requests import SHORT_BYTES_MAX, LongRequests
from coord.replica.measurements import Latency
from coord.replica.memory import GROWTH, MemoryBudget, base_bytes
from coord.replica.origin import Origin
from coord.replica.outbox import Listings, Transport, reply_of
from coord.replica.reconfig_replies import ReconfigReplies
from coord.state.genesis import CONFIG_PATH
from coord.state.watches import WatchTable
from coord.wire.connection import Command, ServerEvent
from coord.wire.errors import DISK_FULL_ZXID, QuotaExceeded, ZooKeeperError
from coord.wire.frames import FRAME_BYTES_MAX, FrameError, encode_reply
from coord.wire.opcodes import OpCode
from coord.wire.records import ConnectRequest, ConnectResponse, Id
from coord.wire.requests import GetDataRequest, SaslReply

REQUEST: Final = Struct(">ii")
"""xid, op code."""
OPCODE_AT: Final = 4
SESSION_MOVED: Final = -118
MARSHALLING_ERROR: Final = -5
UNIMPLEMENTED: Final = -6
AUTH_REQUIRED: Final = -124
NO_TOKEN: Final = jute.encode(SaslReply(None))
"""Stands behind an error, too, when that answers SASL: ZooKeeper's own client reads it there."""

RELATIVE_ZXID: Final = Struct(">q")
SET_WATCHES: Final = frozenset((OpCode.SET_WATCHES, OpCode.SET_WATCHES2))
PART_BYTES_MIN: Final = 64 << 10
"""Clients with many watches set them again in parts, of 128 KiB each but for the last one."""
PING: Final = int(OpCode.PING)
SYNC: Final = int(OpCode.SYNC)
RECONFIG: Final = int(OpCode.RECONFIG)
ALTER: Final = int(OpCode.ALTER)
DELETE: Final = int(OpCode.DELETE)
SET_ACL: Final = int(OpCode.SET_ACL)
TOUCHED_BYTES_MAX: Final = 16 << 20
"""Of the znodes that one client's deletes and setACLs under way name: 5 ms to read them."""
GET_DATA: Final = int(OpCode.GET_DATA)
EXISTS: Final = int(OpCode.EXISTS)
AUTH: Final = int(OpCode.AUTH)
SASL: Final = int(OpCode.SASL)
CLOSE_SESSION: Final = int(OpCode.CLOSE_SESSION)
CONFIGURATION: Final = GetDataRequest(CONFIG_PATH.decode(), watch=False)
WRITES: Final = frozenset(opcode for opcode, kind in KINDS.items() if kind is RequestKind.WRITE)
TOO_MANY: Final = "more clients connect than connects_max allows: some have to try again"
UNLED: Final = "clients are sent to other replicas: no leader confirms this one"
TOO_MANY_OF_ONE: Final = "it has more connections than connections_per_host allows"
LOST_WRITES: Final = "it has seen writes in its session that this ensemble has lost"
STRANGER: Final = "it has not shown who it is, as require_auth demands"
COMMAND_LOOKS: Final = 4000
"""The answer to a four-letter word looks at each connection: so many looks in one round, and 20
answers at most."""
LOOKS_PER_MS: Final = 20
"""So many connections are looked at for each ms that passes: with very many, not in every tick."""


class Clients(Audience):
    """All client connections of one replica; it is the audience of the state machine."""

    def __init__(
        self,
        machine: StateMachine,
        origin: Origin,
        watches: WatchTable,
        tick_ms: int,
        clock: Callable[[], int],
        warn: Callable[[str], None],
    ) -> None:
        """`tick_ms`: unit of session timeouts. `warn` takes a line for the operator.

        `clock` gives the time right now: `now_ms` may be from before a pause, a ping from after it.
        """
        self.machine = machine
        self.origin = origin
        self.lease = lease = ReplicaLease(tick_ms // 2)
        self.watches = watches
        self.barriers = ReadBarriers(origin.start)
        self.late_pings = LatePings(lease, self.barriers)
        self.now_ms = self._next_look_ms = 0
        self.asked_ms = 0
        """When a client last sent something else than a ping."""
        self._clock = clock
        self.connections: set[Connection] = set()
        self.attached: dict[int, Connection] = {}
        self.touched: set[int] = set()
        """Sessions heard since the last report."""
        self.newly_attached: set[int] = set()
        """Sessions that began or were resumed, for `SessionTracker`, which empties it."""
        self.over: set[int] = set()
        """Sessions that ended, likewise."""
        self._closing: dict[int, tuple[InFlightRequest, int]] = {}
        """By session: a closeSession and its error code, until the last ephemeral node is gone."""
        self.refusal_log = RefusalLog(warn)
        self.back_pressure = BackPressure(origin, watches, self._take_parked, self.cut_off)
        self.long_requests = LongRequests(origin, self.cut_off)
        self.memory = MemoryBudget(self.connections, watches, self.cut_off)
        self.abandoned = AbandonedSessions(self._is_abandoned)
        self.read_only = ReadOnly(self._answer, self._authenticate)
        self.admission = Admission(
            lease,
            origin,
            (2 * tick_ms, 20 * tick_ms),  # as in ZooKeeper
            self.read_only,
            LocalSessions(origin, self._welcome),
            self.received,
        )
        self.admission.turn_away = self._turn_away
        self.pending_changes = PendingChanges()
        self._reconfig_replies = ReconfigReplies(self.barrier_passed, self.back_pressure)
        self.commands: list[tuple[Connection, str]] = []
        """Four-letter words that are not answered yet."""
        self._listings = Listings(self.back_pressure.sliced)
        self._take_defaults()

    def _take_defaults(self) -> None:
        """Set the figures, and what the replica's settings may change."""
        self.received_count = self.sent_count = 0
        """Requests and replies of connections that are gone; those of living ones stand in them."""
        self.latency = Latency()
        self.disk_reserve = DiskReserve()
        self.busy_ms = 10
        """Costly reads may take so long in one round; then each client has one in its turn."""
        self._costly_ms = self._costly_round_ms = 0
        """How long they have taken, and in the round of which time."""
        self.audit: Audit | None = None
        """Takes what is told of each write; None: nothing is."""
        self.request_bytes_max = FRAME_BYTES_MAX  # who sends a longer one is cut off
        self.demanded: frozenset[str] = frozenset()
        """A client must show who it is by one of these schemes; none: it need not."""

    # ------------------------------------------------------------------ connections come and go

    def opened(self, transport: Transport, address: str, shown: tuple[Id, ...] = ()) -> Connection:
        """A client has connected from `address` (host:port), and has `shown` who it is besides."""
        host = host_of(address)
        identities = (Id("ip", host), *self.machine.known(shown))
        connection = Connection(transport, address, identities, self.now_ms, self.request_bytes_max)
        self.connections.add(connection)
        if not self.admission.throttle.opened(host):
            self.cut_off(connection, TOO_MANY_OF_ONE)
        self.memory.grown(base_bytes(connection))
        return connection

    def closed(self, connection: Connection) -> None:
        """The socket of a connection is gone; its session lives on until it expires."""
        self.received_count += connection.received_count
        self.sent_count += connection.sent_count
        self.connections.discard(connection)
        host = host_of(connection.address)
        self.admission.throttle.closed(host)
        self.back_pressure.waiting.pop(connection, None)
        if connection.fault:
            self.refusal_log.say(connection.address, connection.fault, self.now_ms)
        connection.let_go()
        if self.attached.get(connection.session_id) is connection:
            del self.attached[connection.session_id]
            self.abandoned.add(connection.session_id, connection.attachment, host)
        closing = self._closing.get(connection.session_id)
        if closing is not None and closing[0].connection is connection:
            del self._closing[connection.session_id]
        self.watches.drop(connection)
        self.long_requests.closed(connection)
        self.late_pings.forget(connection)
        self.read_only.forget(connection)
        self.admission.local.closed(connection)
        self._listings.closed(connection)

    def _is_abandoned(self, session_id: int, attachment: int) -> bool:
        """Whether a session lives that has had no connection since it had this attachment."""
        if session_id in self.attached:
            return False
        session = self.machine.session(session_id)
        if session is None:
            return session_id in self.admission.local
        return session.attachment == attachment

    def received(self, connection: Connection, data: bytes) -> None:
        """Bytes of a client have come."""
        if connection.ending or not connection.hear(self.now_ms):
            return
        unsent_bytes = connection.outbox_bytes
        try:
            events = connection.protocol.receive(data)
        except FrameError as error:
            self.cut_off(connection, str(error))
            return
        if connection.long_bytes or connection.protocol.wanted_bytes > SHORT_BYTES_MAX:
            self.long_requests.came(connection, self.now_ms, has_finished=bool(events))
        if connection.is_read_only:
            self.read_only.received(connection, events, self.machine.zxid)
        else:
            self._handle(connection, events)
        if connection.outbox_bytes - unsent_bytes > PORTION_BYTES:
            self.back_pressure.answered(connection.outbox_bytes - unsent_bytes)
        if connection.queue or connection.parking or connection.over_budget:
            self.back_pressure.look_at(connection)
        self.memory.grown(GROWTH * len(data))

    def _handle(self, connection: Connection, events: Sequence[ServerEvent]) -> None:
        if connection.attachment:
            self.touched.add(connection.session_id)
        for event in events:
            if connection.ending:
                break
            if type(event) is bytes:
                self._request(connection, event)
            else:
                self._greet(connection, event)

    def cut_off(self, connection: Connection, reason: str) -> None:
        """Close a connection for what its client did; the operator is told."""
        self.refusal_log.say(connection.address, reason, self.now_ms)
        connection.abort()

    def _turn_away(self, connection: Connection, reason: str = UNLED) -> None:
        """Close a connection for no fault of its client, which goes on elsewhere, or later."""
        self.refusal_log.count += 1
        self.refusal_log.note(("", reason), reason, self.now_ms)
        connection.abort()

    def _greet(self, connection: Connection, event: ServerEvent) -> None:
        if isinstance(event, Command):
            self.commands.append((connection, event.word))
        elif isinstance(event, ConnectRequest):
            if not (event.session_id or self.abandoned.admits(host_of(connection.address))):
                self.cut_off(connection, LEFT_MANY)
            elif self.admission.throttle.admits(event.session_id, self.now_ms):
                self.admission.connect(connection, event, self.machine, self.now_ms)
            else:
                self._turn_away(connection, TOO_MANY)

    def answer_commands(self, answer: Callable[[str], bytes | Slices]) -> None:
        """Answer the first of the four-letter words that have come."""
        count = 1 + COMMAND_LOOKS // (COMMAND_LOOKS // 20 + len(self.connections))
        commands, self.commands = self.commands[:count], self.commands[count:]
        if self.commands:
            self.back_pressure.is_urgent = True
        for connection, word in commands:
            text = answer(word)
            if isinstance(text, bytes):
                connection.write(text)
                connection.finish()
            else:
                self._listings.add(connection, text)

    # ------------------------------------------------------------------------------- requests

    def _request(self, connection: Connection, frame: bytes) -> None:
        xid: int = read_i32_be(frame, 0)
        opcode: int = read_i32_be(frame, OPCODE_AT)
        if connection.parking and opcode != PING and opcode != AUTH:
            connection.park(frame)
            return
        connection.begin(opcode)
        if opcode != PING:
            self.asked_ms = self.now_ms
        if opcode in WRITES:
            self._write(connection, xid, opcode, frame)
        elif opcode == PING:
            now_ms = self._clock()
            if self.lease.holds(now_ms):
                connection.answer_ping(xid, self.machine.zxid)
            else:
                self.late_pings.keep(InFlightRequest(connection, xid, PING, now_ms, 0))
        elif opcode in (AUTH, SASL):
            self._authenticate(connection, xid, opcode, frame)
        elif opcode in (SYNC, RECONFIG, ALTER):
            self._ask_leader(connection, xid, opcode, frame)
        elif connection.queue:
            connection.add_read(frame)
        else:
            self._answer(connection, xid, opcode, frame, self.machine.zxid)

    def _take_parked(self, connection: Connection, frame: bytes) -> None:
        """Handle a request that was parked."""
        if connection.is_read_only:
            self.read_only.request(connection, frame, self.machine.zxid)
        else:
            self._request(connection, frame)

    def _answer(
        self, connection: Connection, xid: int, opcode: int, frame: bytes, zxid: int
    ) -> None:
        """Answer a read from the state as it is now, which is that of `zxid`."""
        if self.demanded and self._is_stranger(connection, xid):
            return
        if len(frame) >= PART_BYTES_MIN and opcode in SET_WATCHES:
            # Others may follow. Should the connection break before, the client names the newest
            # zxid that it knows, and would miss what changed until then under the other watches.
            zxid = min(zxid, RELATIVE_ZXID.unpack_from(frame, REQUEST.size)[0])
        try:
            if opcode in (GET_DATA, EXISTS):
                body = self.machine.answer(connection.caller, opcode, frame)
            else:
                body = self._answer_costly(connection, opcode, frame)
        except ZooKeeperError as error:
            self._tell_of_misuse(connection, opcode, frame, error)
            self._reply_error(connection, xid, opcode, error.code)
            if opcode in SET_WATCHES and error.code == QuotaExceeded.code:
                _close_without_watches(connection)
            return
        if not isinstance(body, bytes):
            if opcode in SET_WATCHES:
                body = _closing_if_refused(connection, body)
            reply = reply_of(body, xid, zxid)
            self.back_pressure.answer_in_slices(connection, frame, reply)
            return
        connection.write(encode_reply(xid, zxid, 0, body), 1)
        if connection.outbox_bytes > self.back_pressure.portion:
            self.back_pressure.park(connection)
            self.memory.grown(len(body))

    def _answer_costly(self, connection: Connection, opcode: int, frame: bytes) -> bytes | Slices:
        """Answer a read that may look at much more than its reply shows; note the time it takes."""
        if self._costly_round_ms != self.now_ms:
            self._costly_ms, self._costly_round_ms = 0, self.now_ms
        begun_ms = self._clock()
        try:
            return self.machine.answer(connection.caller, opcode, frame)
        finally:
            self._costly_ms += self._clock() - begun_ms
            if self._costly_ms >= self.busy_ms:
                self.back_pressure.park(connection)

    def _tell_of_misuse(
        self, connection: Connection, opcode: int, frame: bytes, error: ZooKeeperError
    ) -> None:
        """Tell the operator of a request that cannot be read, or asks for no operation."""
        if error.code == MARSHALLING_ERROR:
            reason = str(error)
        elif error.code == UNIMPLEMENTED and kind_of(opcode) is RequestKind.REFUSED:
            reason = "there is no such operation"
        elif error.code == QuotaExceeded.code and str(error):
            reason = str(error)
        else:
            return
        text = f"a request of {len(frame)} bytes with code {opcode}: {reason}"
        self.refusal_log.say(connection.address, text, self.now_ms)

    def _reply_error(self, connection: Connection, xid: int, opcode: int, code: int) -> None:
        if code == UNIMPLEMENTED and kind_of(opcode) is RequestKind.REFUSED:
            connection.write(encode_reply(xid, -1, code), 1)
            connection.finish()
            return
        connection.write(encode_reply(xid, self.machine.zxid, code), 1)

    def _is_stranger(self, connection: Connection, xid: int) -> bool:
        """Whether a client has not shown who it is as it must; then it is told, and closed."""
        if any(each.scheme in self.demanded for each in connection.caller.identities):
            return False
        self.refusal_log.say(connection.address, STRANGER, self.now_ms)
        connection.write(encode_reply(xid, 0, AUTH_REQUIRED), 1)
        connection.finish()
        return True

    def _write(self, connection: Connection, xid: int, opcode: int, frame: bytes) -> None:
        if self.demanded and self._is_stranger(connection, xid):
            return
        request = InFlightRequest(connection, xid, opcode, self.now_ms, len(frame))
        queue = connection.queue
        if queue and (
            self.back_pressure.has_many_writes
            or (type(queue[-1]) is bytes and not self._stands_behind_little(request))
            or (opcode in (DELETE, SET_ACL) and not self._touches_little(request, frame))
        ):
            connection.park_first(frame)
            self.back_pressure.park(connection)
            return
        try:
            self.machine.check(opcode, frame)
            if self.disk_reserve.is_refused and takes_room(opcode, frame):
                self.refusal_log.count += 1
                request.reply = encode_reply(xid, DISK_FULL_ZXID, QuotaExceeded.code)
                connection.add(request)
                if len(queue) == 1:
                    self._drain(connection)
                return
            if connection.is_local and wants_owner(opcode, frame):
                self.admission.local.upgrade(connection)
        except ZooKeeperError as error:
            self._tell_of_misuse(connection, opcode, frame, error)
            if not queue:
                self._reply_error(connection, xid, opcode, error.code)
                return
            request.answer = error.code, b""
            connection.add(request)
            return
        connection.add(request)
        if connection.is_local and opcode == CLOSE_SESSION:
            self.admission.local.end(connection.session_id)
            request.answer = 0, b""
            self._drain(connection)
            return
        if self.audit is not None:
            request.audited = frame
        self.origin.add(encode_operation(connection.head, frame[4:]), request)

    def _stands_behind_little(self, request: InFlightRequest) -> bool:
        """Whether the reads before a write will have short answers.

        Once the write is on its way they cannot wait until the client takes what it is sent: they
        must not see it.
        """
        connection = request.connection
        size = 0
        for item in reversed(connection.queue):
            if not isinstance(item, bytes):
                break
            size += self.machine.foresee(item, connection.longest_write)
        if connection.owed_bytes + size > OWED_BYTES_MAX:
            return False
        request.reads_bytes = size
        return True

    def _touches_little(self, request: InFlightRequest, frame: bytes) -> bool:
        """Whether a client may have one more short write under way that reads a whole znode.

        An entry is bounded by the bytes of its requests, and a thousand of these could read 1 GiB.
        """
        try:
            size = self.machine.size_of_target(frame)
        except ZooKeeperError:
            return True  # it is refused next
        request.reads_bytes += size * OWED_BYTES_MAX // TOUCHED_BYTES_MAX
        return request.connection.owed_bytes + request.reads_bytes <= OWED_BYTES_MAX

    def _ask_leader(self, connection: Connection, xid: int, opcode: int, frame: bytes) -> None:
        """Take what the leader has to answer; all that comes behind it waits."""
        if self.demanded and self._is_stranger(connection, xid):
            return
        request = InFlightRequest(connection, xid, opcode, self.now_ms, len(frame))
        try:
            body = self.machine.answer(connection.caller, opcode, frame)
        except ZooKeeperError as error:
            request.answer = error.code, b""
            connection.add(request)
            self._drain(connection)
            return
        assert isinstance(body, bytes), "a path is never too wide"
        connection.add_sync(request)
        if opcode != SYNC:
            if self.audit is not None:
                request.audited = frame
            self.pending_changes.add(request, body)
        else:
            self.barriers.add(request, body)

    def _authenticate(self, connection: Connection, xid: int, opcode: int, frame: bytes) -> None:
        """Answer who says, or proves, who it is."""
        try:
            body = self.machine.answer(connection.caller, opcode, frame)
        except ZooKeeperError as error:
            self.refusal_log.say(connection.address, str(error), self.now_ms)
            body = NO_TOKEN if opcode == SASL else b""
            connection.write(encode_reply(xid, 0, error.code, body))
            if error.code != MARSHALLING_ERROR:
                connection.finish()
            return
        assert isinstance(body, bytes), "nobody is so long"
        connection.identify()
        connection.write(encode_reply(xid, 0, 0, body))

    # ------------------------------------------------------------------------------- sessions

    def _attached(self, connection: Connection, zxid: int, error: int, body: bytes) -> None:
        if error:
            connection.write(connection.protocol.refuse())
            connection.finish()
            return
        if zxid < connection.resumed_zxid:
            self.cut_off(connection, LOST_WRITES)  # rule 4 of `admission`
            return
        session = jute.decode(Attached, body)[0]
        self.touched.add(session.session_id)
        self._welcome(connection, session)

    def _welcome(self, connection: Connection, session: Attached) -> None:
        """Tell a client of its session, and take what it has sent since."""
        connection.attach(session.session_id, session.attachment, self.now_ms)
        self.attached[session.session_id] = connection
        response = ConnectResponse(
            0, session.timeout_ms, session.session_id, session.password, read_only=False
        )
        connection.write(connection.protocol.accept(response))
        self.received(connection, b"")

    def tick(self) -> None:
        """Time has passed: attach clients that had to wait, cut those that are overdue."""
        self.admission.tick(self.machine, self.connections, self.now_ms)
        self._reconfig_replies.tick(self.now_ms)
        self.long_requests.tick(self.now_ms)
        self.abandoned.tick()
        self.memory.grown(0)  # parked requests may have set watches
        for session in self.back_pressure.tick(self.now_ms):
            self.touched.add(session)
            if (connection := self.attached.get(session)) is not None:
                connection.keep_alive(self.now_ms)
        self.back_pressure.pending_bytes_max = self.disk_reserve.under_way_bytes_max
        self.late_pings.tick(self.now_ms)
        has_lease = self.lease.holds(self.now_ms)
        if has_lease and self.now_ms < self._next_look_ms:
            return
        # While the lease is lost, and once it is back, each of them has to know at once.
        self._next_look_ms = self.now_ms + len(self.connections) // LOOKS_PER_MS if has_lease else 0
        for connection in list(self.connections):
            if not connection.is_overdue(self.now_ms, has_lease=has_lease):
                continue
            if has_lease or connection.lease_lost_ms < 0:
                connection.abort()
            else:
                self._turn_away(connection)

    def close_all(self) -> None:
        """Cut every client off (a new tree is installed, or the replica ends)."""
        for connection in list(self.connections):
            connection.abort()

    # ------------------------------------------------- what applied operations mean (Audience)

    def changed(self, event: int, path: bytes, zxid: int, acl: bytes) -> None:
        """A znode changed: tell those who watch it and may read it."""
        if self.watches.count and (groups := self.watches.trigger(event, path)):
            self.back_pressure.fan_out.tell(groups, event, path, zxid, acl)

    def over_quota(self, path: bytes, what: str, limit: int, *, is_refused: bool) -> None:
        """There are more znodes or bytes at a path than its quota allows, or would be."""
        shown = path.decode(errors="replace")
        line = f"{shown} is over its quota of {limit} {what}"
        if is_refused:
            line = f"{shown} has its quota of {limit} {what}: more are refused"
        self.refusal_log.note(("", line), line, self.now_ms)

    def ended(self, session_id: int) -> None:
        """A session was closed or has expired."""
        self.over.add(session_id)
        connection = self.attached.pop(session_id, None)
        if connection is not None and not connection.ending:
            connection.abort()

    def swept(self, session_id: int) -> None:
        """The last ephemeral node of a session is gone: who has closed it gets the reply."""
        closing = self._closing.pop(session_id, None)
        if closing is not None:
            request, error = closing
            request.answer = error, b""
            self._drain(request.connection)

    def session_attached(self, session_id: int, attachment: int) -> None:
        """A session began, or has a newer attachment; an older connection here is cut."""
        self.newly_attached.add(session_id)
        self.touched.discard(session_id)
        self.admission.local.end(session_id)
        connection = self.attached.get(session_id)
        if connection is None:
            return
        if connection.attachment == attachment:  # it was known here alone until now
            self.touched.add(session_id)
        else:
            del self.attached[session_id]
            connection.abort()

    def settled(
        self, replica: int, start: int, number: int, zxid: int, error: int, body: bytes
    ) -> None:
        """An operation was applied; if it came from here, its client gets the reply (rule 2)."""
        origin = self.origin
        if replica != origin.replica or start < origin.start:
            return
        request: InFlightRequest | None = origin.settle(start, number)
        if request is None:
            return
        if request.audited is not None:
            self._audit(request, zxid, error, body)
        connection = request.connection
        if connection.close_when_sent:
            self._settled_too_late(request, error, body)
            return
        if request.opcode == ATTACH:
            self._attached(connection, zxid, error, body)
            return
        if error == SESSION_MOVED:
            connection.abort()
            return
        if request.opcode == CLOSE_SESSION and connection.session_id in self.machine.ending:
            self._closing[connection.session_id] = request, error
            return
        request.reply = encode_reply(request.xid, zxid, error, body)
        self.latency.add(self.now_ms - request.since_ms)
        if connection.queue[0] is request:
            read = connection.next_read(zxid)
            if read is not None:
                self._answer_next(connection, read, zxid)

    def _settled_too_late(self, request: InFlightRequest, error: int, body: bytes) -> None:
        """Its connection is gone, and may have left a session that begins only now."""
        connection = request.connection
        session_id, attachment = connection.session_id, connection.attachment
        if request.opcode == ATTACH and body and not error:  # one that was withdrawn has no body
            session = jute.decode(Attached, body)[0]
            session_id, attachment = session.session_id, session.attachment
        self.abandoned.add(session_id, attachment, host_of(connection.address))

    def _audit(self, request: InFlightRequest, zxid: int, error: int, body: bytes) -> None:
        """Tell what became of a request, if that is wanted."""
        if request.audited is not None and self.audit is not None:
            connection = request.connection
            outcome = zxid, error, body
            for entry in entries(connection.caller, connection.address, request.audited, outcome):
                self.audit(entry)

    def barrier_passed(self, request: InFlightRequest, body: bytes) -> None:
        """Everything that was acknowledged before this sync has been applied here."""
        connection = request.connection
        if connection.close_when_sent:
            return
        if request.opcode == PING:
            connection.answer_ping(request.xid, self.machine.zxid)
            return
        self._answered_by_leader(request, 0, body)

    def change_answered(self, request: InFlightRequest, error: int, body: bytes) -> None:
        """The leader has answered who asked for a change, and what it led to is applied here."""
        connection = request.connection
        if connection.close_when_sent:
            return
        is_reconfigured = not error and request.opcode == RECONFIG
        if is_reconfigured:
            frame = REQUEST.pack(request.xid, GET_DATA) + jute.encode(CONFIGURATION)
            answer = self.machine.answer(connection.caller, GET_DATA, frame)
            assert isinstance(answer, bytes), "data is never too wide"
            body = answer
        self._audit(request, self.machine.zxid, error, body)
        # A replica that is no member any more is about to end.
        if is_reconfigured and b"server.%d=" % self.origin.replica in body:
            self._reconfig_replies.add(request, body, self.now_ms)
        else:
            self._answered_by_leader(request, error, body)

    def _answered_by_leader(self, request: InFlightRequest, error: int, body: bytes) -> None:
        connection = request.connection
        connection.answer_sync(request, error, body)
        self._drain(connection)
        self.back_pressure.begin_parked(connection)

    def _drain(self, connection: Connection) -> None:
        """Send what is answered at the head of the queue, and answer the reads behind that."""
        zxid = self.machine.zxid
        read = connection.next_read(zxid)
        if read is not None:
            self._answer_next(connection, read, zxid)

    def _answer_next(self, connection: Connection, read: bytes | None, zxid: int) -> None:
        """Answer a read that is next, and what can be answered behind it."""
        portion = self.back_pressure.portion
        while read is not None:
            is_late = self._costly_ms >= self.busy_ms and self._costly_round_ms == self.now_ms
            is_full = bool(connection.held) or connection.outbox_bytes > portion
            if (is_late or is_full) and connection.park_reads():
                connection.park_first(read)
                self.back_pressure.park(connection)
                return
            xid: int = read_i32_be(read, 0)
            self._answer(connection, xid, read_i32_be(read, OPCODE_AT), read, zxid)
            read = connection.next_read(zxid)


def _closing_if_refused(connection: Connection, slices: Slices) -> Slices:
    """Set watches again; see `_close_without_watches`."""
    try:
        return (yield from slices)
    except QuotaExceeded:
        _close_without_watches(connection)
        raise


def _close_without_watches(connection: Connection) -> None:
    """Clients ignore the error of a setWatches, and would wait for events that never come."""
    connection.finish_for("it sets more watches again than one connection may have")
