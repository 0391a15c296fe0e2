"""Takes the requests of one replica's clients: answers the reads, and passes the writes on.

`replies` answers a write once it is applied, and sends the watch events.

Rules (the code refers to their numbers):

1. A connection's replies leave in the order of its requests. Each bears the zxid of its write, or
   of the state when it leaves, so zxids never decrease. A write that follows an unanswered sync is
   not sent yet: a read between the two is answered after the sync, and must not see that write.
   Pings, events and auth replies may overtake.
2. Applying an operation sends its watch events, then its reply. Reads between it and the client's
   next write are answered before the next operation is applied. Reads behind the client's last
   write are answered after the whole entry: else a later write of that entry, such as the release
   of a lock, would outdate the reply before it is sent, and the client would have to read again.
3. Connecting is a logged write (ATTACH), and the connection's requests wait until this replica has
   applied it. So a client never sees an older state than it saw at another replica.
4. Every queue is bounded: see `connections`, `back_pressure` and `memory_budget`.
5. A client whose session may be about to expire is cut off, because a reply would claim that the
   session lives (rules 3 and 4 of `session_expiry`). The session survives if the client resumes it
   before the expiry is applied, because an expiry names the *attachment*, the number of the
   session's connection, and resuming raises that number.
6. No client sees a part of an ended session's ephemeral znodes: see `session_endings`.
"""

from collections.abc import Callable
from struct import Struct
from typing import Final

from librt.strings import read_i32_be

from coord.base import jute
from coord.base.wire.connection import Command, ServerEvent
from coord.base.wire.errors import (
    DISK_FULL_ZXID,
    BadArguments,
    ConnectionLoss,
    NoAuth,
    QuotaExceeded,
    ZooKeeperError,
)
from coord.base.wire.frames import FrameError, encode_reply
from coord.base.wire.opcodes import OpCode
from coord.base.wire.pings import NO_PROOF, PROOF, QUESTION
from coord.base.wire.records import ConnectRequest, Id
from coord.base.wire.requests import SaslReply
from coord.core.operations.batch import encode_operation
from coord.core.operations.context import Caller
from coord.core.operations.machine import StateMachine
from coord.core.operations.slices import Slices
from coord.core.operations.table import ANSWERS, LAYOUTS, sets_quota, takes_room, wants_owner
from coord.core.replica.access_log import access_lines
from coord.core.replica.audit import Audit, AuditedRequest, entries
from coord.core.replica.clients.admission import Admission
from coord.core.replica.clients.back_pressure import PORTION_BYTES, BackPressure
from coord.core.replica.clients.connections import (
    Connection,
    InFlightRequest,
    SessionActivity,
    host_of,
)
from coord.core.replica.clients.hidden_events import HiddenEvents
from coord.core.replica.clients.leases import NEVER, ReadBarriers, ReplicaLease
from coord.core.replica.clients.load_sample import LoadSample
from coord.core.replica.clients.logins import Logins
from coord.core.replica.clients.memory_budget import (
    GROWTH,
    SHORT_BYTES_MAX,
    LongRequests,
    MemoryBudget,
    base_bytes,
)
from coord.core.replica.clients.origin import Origin
from coord.core.replica.clients.outbox import CommandQueue, Transport, reply_of
from coord.core.replica.clients.pending_reconfigs import PendingChanges
from coord.core.replica.clients.refusal_log import RefusalLog
from coord.core.replica.clients.revocation import RevocationScanner
from coord.core.replica.clients.session_endings import CAUGHT, Endings
from coord.core.replica.clients.ungranted_writes import SLOWED, UngrantedWrites
from coord.core.replica.disk_reserve import TOO_LONG, DiskReserve
from coord.core.replica.driver_interface import ClientLimits
from coord.core.replica.measurements import Latency, RequestCounts
from coord.core.state.genesis import CONFIG_PATH
from coord.core.state.permissions import SUPER
from coord.core.state.record import body_of

# Plain numbers: compiled code compares them without a look-up.
MARSHALLING_ERROR: Final = -5
UNIMPLEMENTED: Final = -6
AUTH_REQUIRED: Final = -124
PING: Final = int(OpCode.PING)
SYNC: Final = int(OpCode.SYNC)
RECONFIG: Final = int(OpCode.RECONFIG)
ALTER: Final = int(OpCode.ALTER)
TOP: Final = int(OpCode.TOP)
GET_DATA: Final = int(OpCode.GET_DATA)
EXISTS: Final = int(OpCode.EXISTS)
AUTH: Final = int(OpCode.AUTH)
SASL: Final = int(OpCode.SASL)
CLOSE_SESSION: Final = int(OpCode.CLOSE_SESSION)
INTRODUCE: Final = int(OpCode.INTRODUCE)
CHANGE_USER: Final = int(OpCode.CHANGE_USER)
SET_WATCHES: Final = frozenset((OpCode.SET_WATCHES, OpCode.SET_WATCHES2))
WRITES: Final = frozenset(LAYOUTS)

OPCODE_AT: Final = 4
BODY_AT: Final = 8
RELATIVE_ZXID: Final = Struct(">q")
PART_BYTES_MIN: Final = 64 << 10
"""A client with many watches restores them in several setWatches, all but the last of 128 KiB."""
NO_TOKEN: Final = jute.encode(SaslReply(None))
"""The body of a failed SASL reply: ZooKeeper's own client reads a token there, too."""
UNAUTHENTICATED: Final = (
    "it has not logged in, and this replica's require_auth demands a login; give that client"
    " credentials"
)
CHECKS_PER_MS: Final = 20
"""Connections checked for timeouts per ms: with very many of them, not every tick checks."""
CUTS_PER_TICK: Final = 20
"""How often in `tick_ms` a replica without a lease looks for connections to cut. Rule 4 of
`session_expiry` leaves it two thirds of a tick, less the drift of clocks."""


class Clients:
    """The client connections of one replica, and their requests.

    `admission` gives a connection its session, `back_pressure` decides when a request must wait,
    and `memory` and `long_requests` bound what all connections hold together.
    """

    def __init__(  # noqa: PLR0913, PLR0915 - others use each of these parts, too
        self,
        machine: StateMachine,
        limits: ClientLimits,
        *,
        tick_ms: int,
        origin: Origin,
        lease: ReplicaLease,
        barriers: ReadBarriers,
        disk_reserve: DiskReserve,
        allows_proofs: Callable[[int], bool],
        clock: Callable[[], int],
        warn: Callable[[str], None],
        audit: Audit | None = None,
        access_log: Callable[[str], None] | None = None,
    ) -> None:
        """`clock` reads the time afresh: the process may have paused since the round began."""
        self.machine = machine
        self.watches = watches = machine.watches
        self.origin = origin
        self.lease = lease
        self.barriers = barriers
        self.disk_reserve = disk_reserve
        self._allows_proofs = allows_proofs
        self._clock = clock
        self._audit = audit
        self._access_log = access_log
        self._request_bytes_max = limits.request_bytes_max
        self.require_auth = limits.require_auth

        self.connections: dict[Connection, None] = {}
        """Oldest first. A set would order them by address, and a seeded run would not repeat."""
        self.activity = SessionActivity()
        self.refusal_log = refusals = RefusalLog(warn, clock)
        self.admission = Admission(limits, tick_ms, lease, origin, self.activity, refusals)
        self._unadmitted = self.admission.waiting
        self._crashed = self.admission.crashes.waiting
        self.back_pressure = BackPressure(limits, origin, watches, refusals, disk_reserve)
        self.memory = MemoryBudget(limits.memory_bytes_max, self.connections, watches, refusals)
        self.long_requests = LongRequests(origin, refusals, self.back_pressure.await_disk)
        self.commands = CommandQueue(self.back_pressure.sliced)
        self.pending_changes = PendingChanges()
        self.endings = Endings()
        self.hidden_events = HiddenEvents()
        self.ungranted = UngrantedWrites()
        self.logins = logins = Logins(origin, warn, clock)
        self.revocation = RevocationScanner(
            self.connections, origin, self.admission.local, logins, refusals
        )

        self.now_ms = self._next_check_ms = 0
        self._asked_ms = 0
        self._late_pings: dict[Connection, tuple[int, bool]] = {}
        """The pings that wait for a lease: the xid, and whether it asks for a proof. One reply
        serves all pings of a connection."""
        self._lease_ends_ms = NEVER
        """The end of the last lease whose echo arrived in time."""
        self._next_cut_ms = 0
        self._cut_every_ms = max(1, tick_ms // CUTS_PER_TICK)

        self.latency = Latency()
        self._received_count = self._sent_count = 0
        """Requests and replies of closed connections, and from before a reset of the counts."""
        self.sample: LoadSample | None = None
        self._until_record = 1
        # `load_survey` sets these. They live here because attributes of a compiled class are fast.
        self.is_surveyed = False
        self.survey_due_ms = 0
        self.answer_top: Callable[[Caller, bytes], bytes] | None = None

    def sample_into(self, sample: LoadSample | None) -> None:
        """Begin or end the sampling of requests."""
        self.sample = sample
        self._until_record = 1

    def _count(self, connection: Connection, opcode: int, frame: bytes, reply_bytes: int) -> None:
        sample = self.sample
        if sample is None or opcode == TOP:
            return
        self._until_record -= 1
        if not self._until_record:
            sample.record(connection, opcode, frame, reply_bytes)
            self._until_record = sample.gap

    def opened(self, transport: Transport, address: str, shown: tuple[Id, ...] = ()) -> Connection:
        """Accept a client at `address` (host:port); `shown` is what its certificate names."""
        identities = (Id("ip", host_of(address)), *self.machine.known(shown))
        connection = Connection(
            transport, address, identities, self.now_ms, self._request_bytes_max
        )
        self.connections[connection] = None
        self.admission.opened(connection)
        self.memory.grown(base_bytes(connection))
        return connection

    def closed(self, connection: Connection) -> None:
        """Forget a connection whose socket is closed; its session lives until it expires."""
        self._received_count += connection.received_count
        self._sent_count += connection.sent_count
        self.connections.pop(connection, None)
        if connection.fault:
            self.refusal_log.say(connection.address, connection.fault)
        self.revocation.closed(connection)
        connection.let_go()
        self.endings.closed(connection)
        self.admission.closed(connection, self.machine)
        self.back_pressure.forget(connection)
        self.ungranted.forget(connection)
        self.watches.drop(connection)
        self.long_requests.take_back(connection)
        self._late_pings.pop(connection, None)
        self.commands.closed(connection)

    def closed_in_order(self, connection: Connection) -> None:
        """Note that the client's side has closed in order (FIN); the driver then closes its own."""
        self.admission.crashes.closed_in_order(connection, self._clock())

    def close_all(self) -> None:
        """Cut every client off."""
        for connection in list(self.connections):
            connection.abort()

    def received(self, connection: Connection, data: bytes) -> None:
        """Handle bytes from a client. With b"", handle what it sent before it had its session."""
        unsent_bytes = connection.outbox_bytes
        parked_bytes = connection.parked_bytes
        try:
            events = connection.receive(data, self.now_ms)
        except FrameError as error:
            self.refusal_log.cut_off(connection, str(error))
            return
        if connection.ending:
            return
        if connection.long_bytes or connection.protocol.wanted_bytes > SHORT_BYTES_MAX:
            self.long_requests.received(connection, self.now_ms, has_finished=bool(events))
        if connection.attachment and connection.heard_ms == self.now_ms:
            self.activity.heard.add(connection.session_id)
        for event in events:
            if connection.ending:
                break
            if type(event) is bytes:
                self._request(connection, event)
            else:
                self._greet(connection, event)
        if connection.outbox_bytes - unsent_bytes > PORTION_BYTES:
            self.back_pressure.answered(connection.outbox_bytes - unsent_bytes)
        if connection.queue or connection.parking or connection.over_budget:
            self.back_pressure.check(connection, connection.parked_bytes - parked_bytes)
        self.memory.grown(GROWTH * len(data))

    def _greet(self, connection: Connection, event: ServerEvent) -> None:
        if isinstance(event, Command):
            self.commands.waiting.append((connection, event.word))
        elif isinstance(event, ConnectRequest) and self.admission.connect(
            connection, event, self.machine, self.now_ms
        ):
            self.begin(connection)

    def begin(self, connection: Connection) -> None:
        """Serve a client that has just got its session."""
        self.logins.record(connection, self.machine)
        self.received(connection, b"")

    def _request(self, connection: Connection, frame: bytes) -> None:
        xid: int = read_i32_be(frame, 0)
        opcode: int = read_i32_be(frame, OPCODE_AT)
        if (
            connection.parking
            and opcode != PING
            and (opcode != AUTH or self.machine.access.is_used)
        ):
            self._park(connection, opcode, frame)
            return
        if connection.is_read_only and self.admission.answer_reader(
            connection, xid, opcode, self.machine.zxid
        ):
            return
        if opcode == PING:
            self._ping(connection, xid, asks=frame.endswith(QUESTION))
            return
        self._asked_ms = self.now_ms
        if opcode in (AUTH, SASL):
            self._authenticate(connection, xid, opcode, frame)
        elif self.require_auth and not self._has_authenticated(connection):
            self.refusal_log.say(connection.address, UNAUTHENTICATED)
            connection.write(encode_reply(xid, 0, AUTH_REQUIRED), 1)
            connection.finish()
        elif self.machine.large_ending and self.endings.must_wait(connection, frame, self.machine):
            self.back_pressure.park_for_sweep(connection, frame)
        elif opcode in WRITES:
            self._write(connection, xid, opcode, frame)
        elif opcode in (SYNC, RECONFIG, ALTER):
            self._ask_leader(connection, xid, opcode, frame)
        elif connection.queue:
            connection.add_read(frame)
        else:
            self._read(connection, xid, opcode, frame, self.machine.zxid)

    def _park(self, connection: Connection, opcode: int, frame: bytes) -> None:
        """Queue a request for later. For a sync, request its read barrier now, to save time."""
        connection.park(frame)
        if opcode == SYNC and not connection.is_read_only:
            connection.note_reserved_barrier(frame, self.barriers.reserve())

    def _ping(self, connection: Connection, xid: int, *, asks: bool) -> None:
        now_ms = self._clock()
        if self.lease.holds(now_ms):
            body = self._proof_for(connection, now_ms) if asks else b""
            connection.answer_ping(xid, self.machine.zxid, body)
        else:
            self._late_pings[connection] = xid, asks

    def _proof_for(self, connection: Connection, now_ms: int) -> bytes:
        """Answer a ping's question, by the rules of `coord.base.wire.pings`."""
        unlocked_ms = self.activity.unlocked_ms.get(connection.session_id, NEVER)
        if now_ms - unlocked_ms < connection.timeout_ms or connection.holds_back_events():
            return NO_PROOF
        return PROOF if self._allows_proofs(now_ms) and not connection.is_local else NO_PROOF

    def _read(self, connection: Connection, xid: int, opcode: int, frame: bytes, zxid: int) -> None:
        """Answer a read from the present state, whose zxid is `zxid`."""
        if len(frame) >= PART_BYTES_MIN and opcode in SET_WATCHES:
            # A long setWatches may be one of several. If the connection breaks before the others,
            # the client resumes from the newest zxid that it saw, and would miss earlier changes
            # under the remaining watches. So this reply bears no newer zxid than the request.
            zxid = min(zxid, RELATIVE_ZXID.unpack_from(frame, BODY_AT)[0])
        try:
            if opcode in (GET_DATA, EXISTS):
                body = self.machine.answer(connection.caller, opcode, frame)
            else:
                body = self._read_timed(connection, opcode, frame)
        except ZooKeeperError as error:
            self._count(connection, opcode, frame, 0)
            self._log_misuse(connection, opcode, frame, error)
            self._reply_error(connection, xid, opcode, error.code)
            if opcode in SET_WATCHES:
                _close_without_watches(connection, error)
            return
        if self.sample is not None:
            self._count(connection, opcode, frame, len(body) if isinstance(body, bytes) else 0)
        if not isinstance(body, bytes):
            if self.sample is not None:
                body = self.sample.measured(connection, opcode, frame, body)
            if opcode in SET_WATCHES:
                body = _restoring_watches(connection, body)
            self.back_pressure.answer_in_slices(connection, frame, reply_of(body, xid, zxid))
            return
        connection.write(encode_reply(xid, zxid, 0, body), 1)
        if connection.outbox_bytes > self.back_pressure.portion:
            self.back_pressure.park(connection)
            self.memory.grown(len(body))

    def _read_timed(self, connection: Connection, opcode: int, frame: bytes) -> bytes | Slices:
        """Answer a read that may cost much more than the length of its reply suggests."""
        begun_ms = self._clock()
        try:
            return self._answer_of(connection.caller, opcode, frame)
        finally:
            self.back_pressure.spent(connection, self._clock() - begun_ms, self.now_ms)

    def _answer_of(self, caller: Caller, opcode: int, frame: bytes) -> bytes | Slices:
        body = self.machine.answer(caller, opcode, frame)
        if opcode == TOP and self.answer_top is not None:
            return self.answer_top(caller, frame)
        return body

    def _write(self, connection: Connection, xid: int, opcode: int, frame: bytes) -> None:
        request = InFlightRequest(connection, xid, opcode, self.now_ms, len(frame))
        queue = connection.queue
        if queue and not self.back_pressure.may_write(request, frame, self.machine):
            self.back_pressure.park(connection, frame)
            return
        try:
            self.machine.check(opcode, frame)
            if not self._has_disk_space_for(request, frame):
                return
            if self.machine.access.is_closed and self._delays_ungranted(request, frame):
                return
            if connection.is_local and wants_owner(opcode, frame):
                self.admission.local.upgrade(connection)
                self.logins.record(connection, self.machine)
        except ZooKeeperError as error:
            self._count(connection, opcode, frame, 0)
            self._log_misuse(connection, opcode, frame, error)
            if not queue:
                self._reply_error(connection, xid, opcode, error.code)
                return
            request.answer = error.code, b""
            connection.add(request)
            return
        if self.sample is not None:  # counted only here, or a parked write would count twice
            self._count(connection, opcode, frame, 0)
        connection.add(request)
        if connection.is_local and opcode in (CLOSE_SESSION, INTRODUCE):
            self.admission.local.take(connection, opcode, frame)
            self.answer(request, 0)
            return
        if opcode == CHANGE_USER or (self._audit is not None and opcode != INTRODUCE):
            request.audited = _with_author(connection, frame)
        self.origin.add(encode_operation(connection.head, frame[4:]), request)

    def _delays_ungranted(self, request: InFlightRequest, frame: bytes) -> bool:
        """Delay a write if its client keeps writing without a grant. Return True if delayed."""
        connection = request.connection
        if not self.machine.lacks_grant(connection.caller, request.opcode, frame):
            return False
        version = self.machine.access.version
        if not self.ungranted.must_wait(connection, len(frame), version, self.now_ms):
            return False
        self.refusal_log.note(SLOWED)
        self.back_pressure.park(connection, frame)
        connection.wait_behind(request)
        return True

    def _has_disk_space_for(self, request: InFlightRequest, frame: bytes) -> bool:
        """Return True if there is disk space for a write. Otherwise delay or reject the write."""
        reserve = self.disk_reserve
        size = len(frame)
        pending_bytes = self.origin.pending_bytes
        must_wait = reserve.must_wait(size, pending_bytes)
        is_too_long = reserve.is_too_long(size, pending_bytes)
        is_tight = reserve.is_refused or must_wait or is_too_long
        if not (is_tight and takes_room(request.opcode, frame)):
            return True
        connection = request.connection
        is_super = SUPER in connection.caller.identities
        if is_super and not is_too_long and sets_quota(request.opcode, frame):
            return True
        if reserve.is_refused:
            self.refusal_log.count += 1
        elif must_wait:
            self.back_pressure.park_for_disk(connection, frame)
            return False
        else:
            self.refusal_log.say(connection.address, TOO_LONG)
        self._count(connection, request.opcode, frame, 0)
        request.reply = encode_reply(request.xid, DISK_FULL_ZXID, QuotaExceeded.code)
        connection.add(request)
        if len(connection.queue) == 1:
            self.drain(connection, self.machine.zxid)
        return False

    def _ask_leader(self, connection: Connection, xid: int, opcode: int, frame: bytes) -> None:
        """Begin a sync or a change of the ensemble; the connection's later requests wait for it."""
        request = InFlightRequest(connection, xid, opcode, self.now_ms, len(frame))
        self._count(connection, opcode, frame, 0)
        reserved = connection.take_reserved_barrier(frame)
        if opcode != SYNC:
            request.audited = _with_author(connection, frame)
        try:
            body = self._whole_answer(connection, opcode, frame)
        except ZooKeeperError as error:
            self.log_audit(request, self.machine.zxid, error.code, b"")
            connection.add(request)
            self.answer(request, error.code)
            return
        if reserved is not None and self.barriers.has_passed(reserved):
            connection.add(request)
            self.answer(request, 0, body)
            return
        connection.add_sync(request)
        if opcode == SYNC:
            self.barriers.add(request, body, reserved)
        else:
            self.pending_changes.add(request, body)

    def _authenticate(self, connection: Connection, xid: int, opcode: int, frame: bytes) -> None:
        is_checked = opcode == AUTH and self.machine.access.is_used
        if is_checked and self.logins.must_wait(connection, frame, self.machine):
            self.back_pressure.park(connection, frame)
            connection.wait_behind(InFlightRequest(connection, xid, opcode, self.now_ms, 0))
            return
        try:
            body = self._whole_answer(connection, opcode, frame)
        except ZooKeeperError as error:
            if reason := str(error):  # empty for a wrong password, which `Refusals` logs
                self.refusal_log.say(connection.address, reason)
            connection.write(encode_reply(xid, 0, error.code, NO_TOKEN if opcode == SASL else b""))
            if error.code != MARSHALLING_ERROR:
                connection.finish()
            return
        finally:
            self.logins.note_result(connection.caller)
        connection.identify()
        self.logins.record(connection, self.machine)
        connection.write(encode_reply(xid, 0, 0, body))

    def _has_authenticated(self, connection: Connection) -> bool:
        return any(each.scheme in self.require_auth for each in connection.caller.identities)

    def _whole_answer(self, connection: Connection, opcode: int, frame: bytes) -> bytes:
        body = self.machine.answer(connection.caller, opcode, frame)
        assert isinstance(body, bytes), (
            "a bug in coord: this reply must be built in one step, not in slices"
        )
        return body

    def _log_misuse(
        self, connection: Connection, opcode: int, frame: bytes, error: ZooKeeperError
    ) -> None:
        """Log a request that is malformed, unknown or over a limit; other errors are ordinary."""
        is_over_limit = error.code == QuotaExceeded.code or (
            error.code == BadArguments.code and opcode in WRITES
        )
        if error.code == MARSHALLING_ERROR or (is_over_limit and str(error)):
            reason = str(error)
        elif _is_unknown(opcode, error.code):
            reason = "coord does not know this op code; the client must do without that operation"
        else:
            return
        text = f"its request of {len(frame)} bytes with op code {opcode} has failed: {reason}"
        self.refusal_log.say(connection.address, text)

    def _reply_error(self, connection: Connection, xid: int, opcode: int, code: int) -> None:
        if _is_unknown(opcode, code):
            connection.write(encode_reply(xid, -1, code), 1)
            connection.finish()
        else:
            connection.write(encode_reply(xid, self.machine.zxid, code), 1)

    def answer(self, request: InFlightRequest, error: int, body: bytes = b"") -> None:
        """Answer a queued request as soon as it is first in its queue."""
        request.answer = error, body
        self.drain(request.connection, self.machine.zxid)

    def drain(self, connection: Connection, zxid: int) -> None:
        """Send the replies at the head of the queue, and answer the reads behind them."""
        while connection.send_replies(zxid):
            read = connection.take_read()
            if not self.back_pressure.may_read(connection, self.now_ms) and connection.park_reads():
                self.back_pressure.park(connection, read)
                return
            if self.machine.partly_deleted and self._holds_back(connection, read):
                return
            self._read(connection, read_i32_be(read, 0), read_i32_be(read, OPCODE_AT), read, zxid)

    def _holds_back(self, connection: Connection, read: bytes) -> bool:
        """Park a queued read for a session's end, or cut its client off (`session_endings`)."""
        touches = self.endings.touches(read, self.machine)
        if not touches and not self.endings.is_watching(connection, self.machine):
            return False
        if connection.park_reads():
            self.back_pressure.park_for_sweep(connection, read)
            return True
        if touches:
            self.refusal_log.turn_away(connection, CAUGHT)
            return True
        self.back_pressure.check(connection)  # its last reads may be parked now
        return False

    def go_on(self) -> None:
        """Give the waiting connections their turns; call it when `back_pressure.are_due`."""
        pressure = self.back_pressure
        for connection in pressure.begin_turn():
            if pressure.is_turn_spent:
                pressure.hurry()
                break
            if connection.parking:
                self._begin_parked(connection)
            pressure.resume(connection)

    def _begin_parked(self, connection: Connection) -> None:
        unsent_bytes = connection.outbox_bytes
        parked = len(connection.parked)
        while connection.parked and self.back_pressure.may_begin(connection):
            self._request(connection, self.back_pressure.unpark(connection))
            if connection.ending:
                connection.drop_parked()
            if connection.parking:
                break
        begun = parked - len(connection.parked)
        self.back_pressure.served(connection, begun, connection.outbox_bytes - unsent_bytes)

    def change_answered(self, request: InFlightRequest, error: int, body: bytes) -> None:
        """Answer a change of the ensemble, whose configuration this replica has applied."""
        is_reconfigured = not error and request.opcode == RECONFIG
        if is_reconfigured:
            # Skip the access check: the client's user may have been removed since the request.
            body = body_of(self.machine.store.get(CONFIG_PATH) or b"")
        self.log_audit(request, self.machine.zxid, error, body)
        if request.connection.close_when_sent:
            return
        # Curator expects the event of a reconfig well before the reply, so the reply is delayed.
        # A replica that was removed answers at once: it is about to end.
        if is_reconfigured and b"server.%d=" % self.origin.replica in body:
            self.pending_changes.delay(request, body, self.now_ms)
        else:
            self.answer_sync(request, error, body)

    def lose_changes(self) -> None:
        """Abandon the reconfigs in flight after losing the leader; log them as uncertain."""
        for request in self.pending_changes.lose():
            self.log_audit(request, self.machine.zxid, ConnectionLoss.code, b"")

    def answer_sync(self, request: InFlightRequest, error: int, body: bytes) -> None:
        """Answer a sync once all earlier commits are applied, or a change of the ensemble."""
        connection = request.connection
        if not connection.close_when_sent:
            connection.answer_sync(request, error, body)
            self.drain(connection, self.machine.zxid)
            self._begin_parked(connection)

    def answer_commands(self, answer: Callable[[str], bytes | Slices]) -> None:
        """Answer as many of the waiting four-letter words as one round has time for."""
        self.commands.answer_some(answer, len(self.connections))
        if self.commands.waiting:
            self.back_pressure.hurry()

    @property
    def are_waiting(self) -> bool:
        """Whether work is queued: delayed requests, or sessions to be opened, checked or ended."""
        if self.machine.access.is_used and self.revocation.has_work(self.machine):
            return True
        return bool(self.back_pressure.waiting or self._unadmitted or self._crashed)

    @property
    def have_work(self) -> bool:
        """Whether this round had a request other than a ping, or an earlier one is unanswered."""
        if self.sample is not None:
            return True  # keep ticking, so that the load sample ends on time
        return self._asked_ms == self.now_ms or bool(self.origin.pending) or self.are_waiting

    def take_time(self, now_ms: int) -> None:
        """Begin a round, and apply rule 4 of `session_expiry` before its input.

        That input may renew the lease, although this replica was paused or cut off for so long that
        the leader has expired its sessions.
        """
        lease = self.lease
        if lease.holds(self.now_ms):
            self._lease_ends_ms = lease.echoed_ms + lease.duration_ms
        self.now_ms = now_ms
        if now_ms > self._lease_ends_ms and now_ms >= self._next_cut_ms:
            self._next_cut_ms = now_ms + self._cut_every_ms
            for connection in list(self.connections):
                if connection.has_outlived(self._lease_ends_ms, now_ms):
                    self.refusal_log.turn_away(connection)

    def tick(self) -> None:
        """Admit waiting clients, send delayed replies, and close overdue connections."""
        now_ms = self.now_ms
        for connection, greeting in self.admission.tick(self.machine, self.connections, now_ms):
            if self.admission.admit(connection, greeting, self.machine, now_ms):
                self.begin(connection)
        for connection in self.logins.due():
            connection.wait_behind(None)
            self._begin_parked(connection)
        self.logins.log_refusals(self.machine)
        if self.ungranted.waiting:
            for connection in self.ungranted.due(self.machine.access.version, now_ms):
                connection.wait_behind(None)
                self._begin_parked(connection)
        for request, body in self.pending_changes.due(now_ms):
            self.answer_sync(request, 0, body)
            if not request.connection.ending:
                self.pending_changes.pause(request.connection, now_ms)
                self.back_pressure.check(request.connection)
        self.long_requests.tick(now_ms)
        self.memory.grown(0)  # check the memory budget: parked requests may have set watches
        for session_id in self.back_pressure.tick(now_ms, self.disk_reserve.under_way_bytes_max):
            self.activity.keep_alive(session_id, now_ms)
        if self._late_pings and self.lease.holds(now_ms):
            self._answer_late_pings()
        self.hidden_events.tick(self.connections, self.machine, now_ms)
        self._close_overdue(now_ms)

    def _answer_late_pings(self) -> None:
        late_pings = self._late_pings
        self._late_pings = {}
        for connection, (xid, asks) in late_pings.items():
            self._ping(connection, xid, asks=asks)

    def _close_overdue(self, now_ms: int) -> None:
        if now_ms < self._next_check_ms:
            return
        self._next_check_ms = now_ms + len(self.connections) // CHECKS_PER_MS
        for connection in list(self.connections):
            if connection.is_overdue(now_ms):
                connection.abort()

    def request_counts(self) -> RequestCounts:
        """Return the counts since the replica started."""
        return RequestCounts(
            received=self._received_count + sum([each.received_count for each in self.connections]),
            sent=self._sent_count + sum([each.sent_count for each in self.connections]),
            refused=self.refusal_log.count,
        )

    def reset_connection_counts(self) -> None:
        """Let each connection count from 0; `request_counts` stays as it is."""
        for connection in self.connections:
            received, sent = connection.reset_counts()
            self._received_count += received
            self._sent_count += sent

    def log_audit(self, request: InFlightRequest, zxid: int, error: int, body: bytes) -> None:
        """Log the outcome of a request, if it changes access or belongs in the audit log."""
        asked = request.audited
        if asked is not None and self._access_log is not None:
            for line in access_lines(asked, error, body):
                self._access_log(line)
        if asked is not None and self._audit is not None:
            for entry in entries(asked, zxid, error, body):
                self._audit(entry)


def _with_author(connection: Connection, frame: bytes) -> AuditedRequest:
    caller = connection.caller
    return AuditedRequest(frame, caller.session_id, connection.address, caller.identities)


def _is_unknown(opcode: int, error: int) -> bool:
    return error == UNIMPLEMENTED and opcode not in WRITES and opcode not in ANSWERS


def _restoring_watches(connection: Connection, slices: Slices) -> Slices:
    connection.note_restoring(1)
    try:
        return (yield from slices)
    except ZooKeeperError as error:
        _close_without_watches(connection, error)
        raise
    finally:
        connection.note_restoring(-1)


def _close_without_watches(connection: Connection, error: ZooKeeperError) -> None:
    """Close the connection: clients ignore a setWatches error, and would await events in vain."""
    if isinstance(error, NoAuth):
        connection.close_as_revoked()
    elif isinstance(error, QuotaExceeded):
        connection.finish(
            "after reconnecting, it restores more watches than one connection may have; it should"
            " watch fewer paths"
        )
