"""Who is admitted as a client: everybody while there is a lease, later only who reads.

Rules (numbers are referred to in the code):

1. A session begins, or is resumed, by a write: that takes a leader. Without a lease clients wait,
   for their requests would only pile up. So do those of `local_sessions`, which take no write.
2. After a while without a lease the replica is read-only. Those that wait, and those that come, are
   closed without a word, so that they try another replica; but for those that said in their
   ConnectRequest that reading is enough. Such clients that have a session here are closed too,
   so that they come back to read.
3. A read-only replica lets a client read under the session that it has, and promises nothing of
   that session: it may live or be over. So a session that owns an ephemeral znode is turned away,
   for kazoo and Curator take a lock for held while they are connected. A session that has ended,
   or that another replica knew alone, is refused as expired, and its client begins a new one.
4. No client sees a state older than the one that it saw last. Who is ahead gets its session by a
   write, also with `local_sessions`: when that is applied here, so is all that the ensemble had
   done before. Who is still ahead then comes from another ensemble, whose place this one has
   taken: its session is refused as expired, and it begins a new one. If its session lives, this
   ensemble has lost something that it has seen, and it is closed.
5. When there is a lease again, the read-only connections are cut: their clients come back, and get
   their sessions.
6. A state that is not to be trusted, or none, is served to nobody.
7. Who is gone before it got its session has it elsewhere by now, as a rule, and would be cut there:
   so what asks for it is not sent again.

Source: org/apache/zookeeper/server/ZooKeeperServer.java (processConnectRequest),
quorum/ReadOnlyZooKeeperServer.java.
"""

import hmac
from collections.abc import Callable, Iterable, Sequence
from struct import Struct
from typing import Final

from coord import jute
from coord.operations.batch import encode_operation, encode_request, operation_head, overtaken
from coord.operations.context import Caller
from coord.operations.machine import StateMachine
from coord.operations.sessions import AttachRequest, ExpireRequest, Internal
from coord.operations.table import KINDS, RequestKind
from coord.replica.connections import Connection, InFlightRequest
from coord.replica.leases import ReplicaLease
from coord.replica.local_sessions import LocalSessions, is_withdrawn
from coord.replica.long_requests import BACKLOG_BYTES
from coord.replica.origin import Origin
from coord.replica.throttle import Throttle
from coord.state.sessions import BARRED, LOCAL_IDS, password_of
from coord.wire.errors import NotReadOnly
from coord.wire.frames import encode_reply
from coord.wire.opcodes import OpCode
from coord.wire.records import ConnectRequest, ConnectResponse
from coord.wire.requests import GetEphemeralsRequest

SAID_AGAIN_MS: Final = 600_000
"""A refusal that was not seen for so long is said again."""
LINES_MAX: Final = 50
"""In that time, over all clients; a later line tells how many were left out."""


class RefusalLog:
    """What clients sent that was refused: lines for the operator, bounded however often it comes.

    Who sends what is no request finds the connection closed, for the protocol has no other answer.
    The user of that program sees a lost connection again and again, and only this line tells why.
    """

    def __init__(self, warn: Callable[[str], None]) -> None:
        """`warn` takes a line for the operator."""
        self._warn = warn
        self.count = 0
        """How often something was refused here, told or not."""
        self._seen_ms: dict[tuple[str, str], int] = {}
        """When each was seen last, by its key; the oldest come first."""
        self._untold = 0

    def say(self, address: str, reason: str, now_ms: int) -> None:
        """Something of the client at `address` (host:port) was refused."""
        self.count += 1
        host = address.rpartition(":")[0]  # each connection comes from another port
        self.note((host, reason), f"refused the client at {address}: {reason}", now_ms)

    def note(self, key: tuple[str, str], line: str, now_ms: int) -> None:
        """Tell something else that clients do, unless a line with this key was told lately."""
        seen_ms = self._seen_ms
        while seen_ms and now_ms - next(iter(seen_ms.values())) > SAID_AGAIN_MS:
            del seen_ms[next(iter(seen_ms))]
        is_known = seen_ms.pop(key, None) is not None
        if not is_known and len(seen_ms) >= LINES_MAX:
            self._untold += 1
            return
        seen_ms[key] = now_ms
        if not is_known:
            more = f" (besides, {self._untold} of others)" if self._untold else ""
            self._untold = 0
            self._warn(f"{line}{more}")


ID_RANGE: Final = 1 << 62
"""Added to the ids of such sessions; those of the ensemble are counted from 1."""

REFUSED: Final = frozenset(
    {opcode for opcode, kind in KINDS.items() if kind is RequestKind.WRITE}
    - {int(OpCode.CLOSE_SESSION)}
    | {
        int(OpCode.SYNC),
        int(OpCode.CHECK),
        int(OpCode.RECONFIG),
        int(OpCode.ALTER),
        int(OpCode.DELETE_CONTAINER),
    }
)
"""What needs a leader, whatever its body holds."""

_request: Final = Struct(">ii")
"""xid, op code."""


def id_of(replica: int, start: int, number: int) -> int:
    """Return the id of the `number`-th such session of a replica's process."""
    return ID_RANGE | replica << 54 | (start & 0x3FFFFF) << 32 | number & 0xFFFFFFFF


class ReadOnly:
    """The connections of clients that only read, at a replica without a lease.

    Such a connection keeps no session alive, and nothing is kept of it once it is closed. A client
    without a session gets an id from a range of its own and a password that any replica without a
    lease accepts again. It has no writes in flight, so every request is answered as it comes.
    """

    def __init__(
        self,
        answer: Callable[[Connection, int, int, bytes, int], None],
        authenticate: Callable[[Connection, int, int, bytes], None],
    ) -> None:
        """`answer` answers a read from the state as it is, `authenticate` auth and SASL."""
        self._answer = answer
        self._authenticate = authenticate
        self._admitted: dict[Connection, None] = {}

    def __len__(self) -> int:
        return len(self._admitted)

    def add(self, connection: Connection, now_ms: int) -> None:
        """A client has been admitted."""
        connection.admit_to_read(now_ms)
        self._admitted[connection] = None

    def forget(self, connection: Connection) -> None:
        """The connection is gone."""
        self._admitted.pop(connection, None)

    def received(self, connection: Connection, frames: Sequence[object], zxid: int) -> None:
        """Bytes have come, and so these whole requests."""
        for frame in frames:
            if connection.ending:
                break
            assert isinstance(frame, bytes), "the greeting is over"
            self.request(connection, frame, zxid)

    def request(self, connection: Connection, frame: bytes, zxid: int) -> None:
        """Answer a request; `zxid` is that of the state."""
        xid, opcode = _request.unpack_from(frame)
        if connection.parking and opcode not in (OpCode.PING, OpCode.AUTH):
            connection.park(frame)
            return
        connection.begin(opcode)
        if opcode in REFUSED:
            self._reply(connection, xid, zxid, NotReadOnly.code)
        elif opcode == OpCode.PING:
            # It says that the replica runs, and no more: there is no session to hold.
            connection.answer_ping(xid, zxid)
        elif opcode in (OpCode.AUTH, OpCode.SASL):
            self._authenticate(connection, xid, opcode, frame)
        elif opcode == OpCode.CLOSE_SESSION:
            self._reply(connection, xid, zxid, 0)
            connection.finish()
        else:
            self._answer(connection, xid, opcode, frame, zxid)

    def cut_all(self) -> None:
        """There is a lease again, or the state is not to be read any more."""
        for connection in list(self._admitted):
            connection.abort()
        self._admitted.clear()

    def tick(self, now_ms: int) -> None:
        """Cut those from which nothing was heard for the whole timeout."""
        for connection in list(self._admitted):
            if connection.is_heard():
                connection.keep_alive(now_ms)
            elif now_ms - connection.heard_ms > connection.timeout_ms:
                connection.abort()

    def _reply(self, connection: Connection, xid: int, zxid: int, code: int) -> None:
        connection.write(encode_reply(xid, zxid, code), 1)


READ_ONLY_AFTER_MS: Final = 2000
"""So long without a lease, or a tick if that is longer, and only reads are left, as in ZooKeeper:
most elections are over by then."""
ATTACH: Final = int(Internal.ATTACH)
NOTHING: Final = encode_operation(
    operation_head(0, 0, ()), encode_request(Internal.EXPIRE, jute.encode(ExpireRequest(0, 0)))
)
"""A write that does nothing: nobody's session ends."""
_ALL_EPHEMERALS: Final = bytes(_request.size) + jute.encode(GetEphemeralsRequest("/"))
_NO_PATHS: Final = bytes(4)


class Admission:
    """The clients of one replica that ask for a session."""

    def __init__(
        self,
        lease: ReplicaLease,
        origin: Origin,
        timeouts_ms: tuple[int, int],
        read_only: ReadOnly,
        local: LocalSessions,
        received: Callable[[Connection, bytes], None],
    ) -> None:
        """`received` takes what a client sends, and goes on with what was kept of it."""
        self.waiting: list[tuple[Connection, ConnectRequest]] = []
        """Clients that came while this replica had no leader, or wait for what they wrote here."""
        self.read_only = read_only
        self.local = local
        self.throttle = Throttle()
        """Says who may ask for a session now, before `connect` is told of it."""
        self.is_read_only = False
        """Whether only those who read are admitted."""
        self._lease = lease
        self._origin = origin
        self.timeouts_ms = timeouts_ms
        """The shortest and the longest that a client gets."""
        self._received = received
        self.turn_away: Callable[[Connection], None] = Connection.abort
        """Closes a connection for want of a leader."""
        self._read_only_after_ms = max(READ_ONLY_AFTER_MS, timeouts_ms[0] // 2)
        self._lost_ms = -1
        """Since when there has been no lease; -1: there is one, or it was not missed yet."""
        self._numbered = 0
        """Read-only sessions so far."""

    def connect(
        self, connection: Connection, request: ConnectRequest, state: StateMachine, now_ms: int
    ) -> None:
        """A client asks for a session, new or known."""
        least_ms, greatest_ms = self.timeouts_ms
        resumed_zxid = request.last_zxid_seen if request.session_id else 0
        timeout_ms = min(max(request.timeout_ms, least_ms), greatest_ms)
        connection.ask_for_session(timeout_ms, resumed_zxid, read_only=bool(request.read_only))
        if not self._is_decided(connection, request, state, now_ms):
            self.waiting.append((connection, request))

    def tick(self, state: StateMachine, connections: Iterable[Connection], now_ms: int) -> None:
        """Time has passed: look at the lease, and at those that had to wait."""
        if self._lease.holds(now_ms):
            self._lost_ms = -1
            self._end_reading()  # rule 5
            self.local.tick(now_ms)
        elif self._lost_ms < 0:
            self._lost_ms = now_ms
        elif now_ms - self._lost_ms > self._read_only_after_ms and state.is_founded:
            self._begin_reading(state, connections)
        self.read_only.tick(now_ms)
        waiting, self.waiting = self.waiting, []
        for connection, request in waiting:
            if connection.ending:
                continue
            if not self._is_decided(connection, request, state, now_ms):
                self.waiting.append((connection, request))

    def withdraw(self) -> None:
        """Writes are to be sent again: not all those of clients that are gone."""
        self._origin.revise(_as_sent_again)

    def suspend(self, now_ms: int) -> None:
        """Turn everybody away: there is no state to be served (rule 6). Call it again and again."""
        for connection, _request in self.waiting:
            connection.abort()
        self.waiting.clear()
        self._lost_ms = now_ms
        self._end_reading()

    def _begin_reading(self, state: StateMachine, connections: Iterable[Connection]) -> None:
        """Close those that wait for their ATTACH, and those that can come back to read (rule 2)."""
        if self.is_read_only:
            return
        self.is_read_only = True
        for connection in connections:
            if connection.ending:
                continue
            if not connection.session_id:
                if connection.queue:
                    self.turn_away(connection)
            elif connection.accepts_read_only and self._owns_nothing(connection.session_id, state):
                self.turn_away(connection)

    def _end_reading(self) -> None:
        if self.is_read_only:
            self.is_read_only = False
            self.read_only.cut_all()

    def _is_decided(
        self, connection: Connection, request: ConnectRequest, state: StateMachine, now_ms: int
    ) -> bool:
        """Admit the client, or cut it, or let it wait: then it is not decided."""
        if self.is_read_only:
            self._admit_to_read(connection, request, state, now_ms)
            return True
        if not self._lease.holds(now_ms):
            return False  # rule 1
        is_ahead = request.last_zxid_seen > state.zxid  # rule 4
        if not is_ahead and self.local.is_for(request, state):
            if self._origin.pending_bytes > BACKLOG_BYTES:
                return False  # as an ATTACH would wait: who leaves, leaves its writes behind
            return self.local.admit(connection, request.session_id, state)
        self._attach(connection, request, now_ms)
        return True

    def _attach(self, connection: Connection, request: ConnectRequest, now_ms: int) -> None:
        """Ask for the session; the answer goes out when the attach is applied here."""
        body = AttachRequest(request.session_id, request.password or b"", connection.timeout_ms)
        attach = InFlightRequest(connection, 0, ATTACH, now_ms, 0)
        connection.add(attach)
        head = operation_head(request.session_id, 0, ())
        self._origin.add(encode_operation(head, encode_request(ATTACH, jute.encode(body))), attach)

    def _admit_to_read(
        self, connection: Connection, request: ConnectRequest, state: StateMachine, now_ms: int
    ) -> None:
        session_id = request.session_id
        is_ahead = request.last_zxid_seen > state.zxid
        if not request.read_only or is_ahead:
            self.turn_away(connection)  # rules 2 and 4
            return
        key = state.settings.password_key
        if session_id == 0:
            self._numbered += 1
            session_id = id_of(self._origin.replica, self._origin.start, self._numbered)
        elif self._is_expired(request, state):
            connection.write(connection.protocol.refuse())
            connection.finish()
            return
        elif not self._owns_nothing(session_id, state):
            self.turn_away(connection)  # rule 3
            return
        password = password_of(key, session_id)
        response = ConnectResponse(0, connection.timeout_ms, session_id, password, read_only=True)
        self.read_only.add(connection, now_ms)
        connection.write(connection.protocol.accept(response))
        self._received(connection, b"")

    def _is_expired(self, request: ConnectRequest, state: StateMachine) -> bool:
        """Whether a read-only replica can tell that a client will not get its session back."""
        session_id = request.session_id
        password = password_of(state.settings.password_key, session_id)
        if not hmac.compare_digest(password, request.password or b""):
            return True
        if (session := state.session(session_id)) is not None:
            return session.attachment == BARRED
        if session_id in LOCAL_IDS:
            return session_id not in self.local
        # A client that has had a reply is not ahead of this state, so its session began before.
        return session_id < ID_RANGE and request.last_zxid_seen > 0

    def _owns_nothing(self, session_id: int, state: StateMachine) -> bool:
        """Whether this replica knows a session, and of no ephemeral znode of it."""
        if state.session(session_id) is None:
            return session_id >= ID_RANGE or session_id in self.local
        owner = Caller(session_id, (), None, lambda _event, _path, _zxid: None)
        return state.answer(owner, OpCode.GET_EPHEMERALS, _ALL_EPHEMERALS) == _NO_PATHS


def _as_sent_again(operation: bytes, request: InFlightRequest | None) -> bytes:
    if request is None or not request.connection.closed:
        return operation
    if request.opcode == ATTACH:
        return NOTHING  # rule 7
    return overtaken(operation) if is_withdrawn(request) else operation
