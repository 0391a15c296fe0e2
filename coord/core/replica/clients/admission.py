"""Gives clients their sessions. A replica without a lease admits only clients that read.

A replica has a *lease* while the leader keeps confirming it (`leases`). Rules:

1. A session begins or resumes by a logged write, ATTACH, which needs a leader. While the replica
   has no lease, new clients wait, because their requests would only pile up. So do clients of
   *local* sessions, which only this replica knows and which need no write.
2. After `READ_ONLY_AFTER_MS` without a lease the replica is read-only. It closes the connections
   that ask for a session, so that they try another replica, unless their ConnectRequest accepts
   read-only service. Connected clients that accept read-only service are closed too, and reconnect
   as read-only clients. Without `read_only_mode`, no client counts as accepting it.
3. A read-only replica lets a client read under its old session, which may have expired. It turns
   away a session that owns an ephemeral znode, because kazoo and Curator consider a lock held while
   they are connected. It refuses as expired a session that has ended, or was local to another
   replica; the client then begins a new one.
4. No client sees an older state than it saw last. A client that is ahead of this replica gets its
   session by a write, even with `local_sessions`: once that write is applied here, so are all
   earlier ones. If the client is still ahead then, it comes from the ensemble before a restore. If
   its session is unknown, it is refused as expired. If the session lives, this ensemble has lost
   writes that the client saw, and the replica closes the connection.
5. When the lease is back, the replica cuts the read-only connections. Their clients come back and
   get sessions.
6. A replica whose state is damaged or wrong (`divergence`) serves nobody.
7. The ATTACH of a client that has left is not sent again. That client has usually resumed its
   session at another replica, where the ATTACH would cut it off.
8. A read-only client that was refused a write and left is turned away once when it asks for a new
   session, so that it tries the next replica. ClickHouse accepts read-only service, drops its
   session at the first refusal, and dials in a fixed order: it would never leave this replica.
   Only its host and timeout identify the client. Another client that matches simply retries.
9. A replica that lags sends clients to the other replicas: see `lag_refusals`.

Source: org/apache/zookeeper/server/ZooKeeperServer.java (processConnectRequest),
quorum/ReadOnlyZooKeeperServer.java.
"""

import hmac
from collections.abc import Callable, Iterable
from typing import Final

from coord.base import jute
from coord.base.wire.crash import CrashVerdict
from coord.base.wire.errors import NotReadOnly
from coord.base.wire.frames import encode_reply
from coord.base.wire.opcodes import OpCode
from coord.base.wire.records import ConnectRequest, ConnectResponse
from coord.base.wire.requests import GetEphemeralsRequest
from coord.core.operations.batch import overtaken
from coord.core.operations.context import Caller
from coord.core.operations.machine import StateMachine
from coord.core.operations.request_fields import BODY_AT
from coord.core.operations.sessions import Attached, AttachRequest, ExpireRequest, Internal
from coord.core.operations.table import LAYOUTS
from coord.core.replica.clients.connections import (
    Connection,
    InFlightRequest,
    SessionActivity,
    host_of,
)
from coord.core.replica.clients.lag_refusals import LagRefusals
from coord.core.replica.clients.leases import ReplicaLease
from coord.core.replica.clients.local_sessions import LocalSessions, for_connection, is_withdrawn
from coord.core.replica.clients.memory_budget import BACKLOG_BYTES
from coord.core.replica.clients.origin import Origin, internal_operation
from coord.core.replica.clients.refusal_log import RefusalLog
from coord.core.replica.clients.release_on_crash import Crashes, verdict_on
from coord.core.replica.clients.throttle import AbandonedSessions, Throttle
from coord.core.replica.driver_interface import ClientLimits
from coord.core.state.sessions import BARRED, LOCAL_IDS, password_of

READ_ONLY_AFTER_MS: Final = 2000
"""As in ZooKeeper, or one tick if that is longer: most elections are over by then."""
READ_ONLY_IDS: Final = 1 << 62
"""The ids of read-only sessions begin here; those of the ensemble count from 1."""
DISAPPOINTED_MAX: Final = 1000
"""Clients that are remembered for rule 8; the oldest is forgotten first."""
ATTACH: Final = int(Internal.ATTACH)
NO_OPERATION: Final = internal_operation(Internal.EXPIRE, ExpireRequest(0, 0))
NEED_LEADER: Final = frozenset(
    {*LAYOUTS, OpCode.SYNC, OpCode.CHECK, OpCode.RECONFIG, OpCode.ALTER, OpCode.DELETE_CONTAINER}
)
TOO_MANY: Final = (
    "more clients connect at once than connects_max allows, so some have to try again. Raise"
    " connects_max if this lasts"
)
TOO_MANY_OF_ONE: Final = (
    "its host has more connections than connections_per_host allows; close some, or raise the limit"
)
LEFT_MANY: Final = (
    "its host has left too many sessions behind that have not expired yet; programs there should"
    " close their sessions"
)
TOO_LATE: Final = (
    "clients have to connect again, because they waited a whole session timeout for their sessions."
    " Check the links between the replicas, and whether they are overloaded"
)
LOST_WRITES: Final = (
    "it has seen writes that this ensemble no longer has, as after a restore; it must start a new"
    " session"
)
_ALL_EPHEMERALS: Final = bytes(BODY_AT) + jute.encode(GetEphemeralsRequest("/"))
_NO_PATHS: Final = bytes(4)

Greeting = tuple[Connection, ConnectRequest]


class Admission:
    """Decides whether a connection gets a session, and of which kind.

    A method that returns True has accepted the client: the caller then handles the requests that
    the client has sent meanwhile.
    """

    def __init__(
        self,
        limits: ClientLimits,
        tick_ms: int,
        lease: ReplicaLease,
        origin: Origin,
        activity: SessionActivity,
        refusals: RefusalLog,
    ) -> None:
        self._timeouts_ms = limits.session_timeouts_ms or (2 * tick_ms, 20 * tick_ms)
        self._read_only_after_ms = max(READ_ONLY_AFTER_MS, tick_ms)
        self._lease = lease
        self._origin = origin
        self._activity = activity
        self._refusals = refusals
        self.throttle = Throttle(limits)
        self.abandoned = AbandonedSessions(limits.abandoned_max)
        self.local = LocalSessions(origin, limits.local_sessions)
        self.lag_refusals = LagRefusals(activity, self.local, refusals)
        self.crashes = Crashes(origin, refusals)
        self.waiting: Final[list[Greeting]] = []
        """Clients that wait for the lease, or for their earlier writes at this replica."""
        self.is_read_only = False
        self.admits_readers = limits.read_only_mode
        self.readers: dict[Connection, bool] = {}
        """The read-only connections, and whether each was refused a write. They keep no session
        alive."""
        self._disappointed: dict[tuple[str, int], None] = {}
        """Host and timeout of the clients to turn away once (rule 8)."""
        self._lost_ms = -1
        """When a tick first found the lease lost; -1: the lease holds."""
        self._reader_count = 0
        self.turns_away: Callable[[int], bool] | None = None
        """While the replica drains: tells by its session whether a client must try others first."""

    def opened(self, connection: Connection) -> None:
        """Cut off a new connection if its host has too many."""
        if not self.throttle.opened(host_of(connection.address)):
            self._refusals.cut_off(connection, TOO_MANY_OF_ONE)

    def closed(self, connection: Connection, state: StateMachine) -> None:
        """Forget a connection, and count the session that it leaves behind."""
        self.throttle.closed(host_of(connection.address))
        if self.readers.pop(connection, None):
            self._disappointed[_client_of(connection)] = None
            if len(self._disappointed) > DISAPPOINTED_MAX:
                del self._disappointed[next(iter(self._disappointed))]
        self.local.closed(connection)
        if self._activity.connections.get(connection.session_id) is connection:
            del self._activity.connections[connection.session_id]
            self._abandon(connection, connection.session_id, connection.attachment, state)

    def connect(
        self, connection: Connection, request: ConnectRequest, state: StateMachine, now_ms: int
    ) -> bool:
        """Handle a client's request for a new or an existing session."""
        if self.turns_away is not None and self.turns_away(request.session_id):
            connection.abort()
            return False
        if not (request.session_id or self.abandoned.admits(host_of(connection.address))):
            self._refusals.cut_off(connection, LEFT_MANY)
            return False
        if not self.throttle.admits(request.session_id, now_ms):
            self._refusals.turn_away(connection, TOO_MANY)
            return False
        least_ms, greatest_ms = self._timeouts_ms
        resumed_zxid = request.last_zxid_seen if request.session_id else 0
        timeout_ms = min(max(request.timeout_ms, least_ms), greatest_ms)
        read_only = self.admits_readers and bool(request.read_only)
        connection.ask_for_session(timeout_ms, resumed_zxid, read_only=read_only)
        return self.admit(connection, request, state, now_ms)

    def admit(
        self, connection: Connection, request: ConnectRequest, state: StateMachine, now_ms: int
    ) -> bool:
        """Accept or refuse a client, propose its ATTACH, or put it into `waiting`."""
        if connection.ending:
            return False
        if self.is_read_only:
            return self._admit_to_read(connection, request, state, now_ms)
        if self.lag_refusals.refuses(connection, request.session_id, now_ms):
            return False
        if self._lease.holds(now_ms):  # rule 1
            is_ahead = request.last_zxid_seen > state.zxid  # rule 4
            if is_ahead or not self.local.is_for(request, state):
                self._propose_attach(connection, request, state, now_ms)
                return False
            # Wait while too many writes are pending, as an ATTACH would. Otherwise clients could
            # pile up writes by reconnecting: the writes of a closed connection stay pending.
            if self._origin.pending_bytes <= BACKLOG_BYTES and (
                session := self.local.admit(connection, request.session_id, state)
            ):
                self._welcome(connection, session, now_ms)
                return True
        self.waiting.append((connection, request))
        return False

    def _propose_attach(
        self, connection: Connection, request: ConnectRequest, state: StateMachine, now_ms: int
    ) -> None:
        # Log a wrong password as an empty one. A backup that replays the log has no key to check
        # passwords with, and would accept it.
        shown = request.password or b""
        key = state.settings.password_key
        if shown and key and not hmac.compare_digest(password_of(key, request.session_id), shown):
            shown = b""
        body = AttachRequest(request.session_id, shown, connection.timeout_ms)
        attach = InFlightRequest(connection, 0, ATTACH, now_ms, 0)
        connection.add(attach)
        connection.resume(request.session_id)
        self._origin.add(for_connection(connection, request.session_id, ATTACH, body), attach)

    def attach_applied(
        self, attach: InFlightRequest, zxid: int, error: int, body: bytes, now_ms: int
    ) -> bool:
        """Tell a client the outcome of its ATTACH."""
        connection = attach.connection
        if error:
            _refuse_as_expired(connection)
            return False
        if zxid < connection.resumed_zxid:
            self._refusals.cut_off(connection, LOST_WRITES)  # rule 4
            return False
        if now_ms - attach.since_ms >= connection.timeout_ms:
            self._refusals.turn_away(connection, TOO_LATE)  # rule 3 of `session_expiry`
            return False
        session = jute.decode(Attached, body)[0]
        self._activity.heard.add(session.session_id)
        self._welcome(connection, session, now_ms)
        return True

    def _welcome(self, connection: Connection, session: Attached, now_ms: int) -> None:
        connection.attach(session.session_id, session.attachment, session.timeout_ms, now_ms)
        self._activity.connections[session.session_id] = connection
        response = ConnectResponse(
            0, session.timeout_ms, session.session_id, session.password, read_only=False
        )
        if (verdict := verdict_on(connection)) == CrashVerdict.ACCEPTED:
            connection.release_on_crash()
        connection.write(connection.protocol.accept(response, verdict))

    def tick(
        self, state: StateMachine, connections: Iterable[Connection], now_ms: int
    ) -> list[Greeting]:
        """Enter or leave read-only service; return the waiting clients, to `admit` again."""
        if self._lease.holds(now_ms):
            self._lost_ms = -1
            self._end_read_only()  # rule 5
            self.local.tick(now_ms)
        elif self._lost_ms < 0:
            self._lost_ms = now_ms
        elif now_ms - self._lost_ms > self._read_only_after_ms:
            self._begin_read_only(state, connections)
        self._close_silent_readers(now_ms)
        for session_id, attachment in self.abandoned.next_to_check():
            if not self._is_abandoned(session_id, attachment, state):
                self.abandoned.remove(session_id)
        if self.crashes.waiting:
            self.crashes.tick(state, now_ms)
        waiting = self.waiting.copy()
        self.waiting.clear()  # `Clients` has the same list
        return waiting

    def _close_silent_readers(self, now_ms: int) -> None:
        for connection in list(self.readers):
            silent_ms = now_ms - connection.heard_ms
            if silent_ms <= connection.timeout_ms // 2:
                continue  # spare the system call
            if connection.is_heard():
                connection.keep_alive(now_ms)
            elif silent_ms > connection.timeout_ms:
                connection.abort()

    def suspend(self, now_ms: int) -> None:
        """Turn every client away (rule 6); call it in each tick while the state is not trusted."""
        for connection, _request in self.waiting:
            connection.abort()
        self.waiting.clear()
        self._lost_ms = now_ms
        self._end_read_only()

    def withdraw(self) -> None:
        """Before pending writes are sent again, make no-ops of those that rule 7 forbids.

        The writes of a local session whose client has left are marked to be refused.
        """
        self._origin.revise(_as_sent_again)

    def applied_too_late(
        self, request: InFlightRequest, error: int, body: bytes, state: StateMachine
    ) -> None:
        """Count the session that a write may have created after its client left."""
        connection = request.connection
        session_id = connection.session_id
        attachment = connection.attachment
        if request.opcode == ATTACH and body and not error:  # a withdrawn ATTACH has no body
            session = jute.decode(Attached, body)[0]
            session_id = session.session_id
            attachment = session.attachment
        self._abandon(connection, session_id, attachment, state)

    def _abandon(
        self, connection: Connection, session_id: int, attachment: int, state: StateMachine
    ) -> None:
        if self._is_abandoned(session_id, attachment, state):
            self.abandoned.add(session_id, attachment, host_of(connection.address))

    def _is_abandoned(self, session_id: int, attachment: int, state: StateMachine) -> bool:
        """Whether a session lives, and its connection number `attachment` was the last."""
        if session_id in self._activity.connections:
            return False
        session = state.session(session_id)
        return session_id in self.local if session is None else session.attachment == attachment

    def _begin_read_only(self, state: StateMachine, connections: Iterable[Connection]) -> None:
        """Close the clients that wait for their ATTACH, or can come back to read (rule 2)."""
        if self.is_read_only or not state.is_founded:
            return
        self.is_read_only = True
        for connection in connections:
            if connection.ending:
                continue
            if not connection.session_id:
                if connection.queue:
                    self._refusals.turn_away(connection)
            elif connection.accepts_read_only and self._owns_nothing(connection.session_id, state):
                self._refusals.turn_away(connection)

    def _end_read_only(self) -> None:
        self.is_read_only = False
        for connection in list(self.readers):
            connection.abort()
        self.readers.clear()
        self._disappointed.clear()

    def _admit_to_read(
        self, connection: Connection, request: ConnectRequest, state: StateMachine, now_ms: int
    ) -> bool:
        """Admit a read-only client. A new one gets an id and password valid at every replica."""
        session_id = request.session_id
        if not connection.accepts_read_only or request.last_zxid_seen > state.zxid:
            self._refusals.turn_away(connection)  # rules 2 and 4
            return False
        if session_id == 0 and _client_of(connection) in self._disappointed:
            del self._disappointed[_client_of(connection)]
            self._refusals.turn_away(connection)  # rule 8
            return False
        if session_id == 0:
            self._reader_count += 1
            process = self._origin.replica << 22 | self._origin.start & 0x3FFFFF
            session_id = READ_ONLY_IDS | process << 32 | self._reader_count & 0xFFFFFFFF
        elif self._is_expired(request, state):
            _refuse_as_expired(connection)
            return False
        elif not self._owns_nothing(session_id, state):
            self._refusals.turn_away(connection)  # rule 3
            return False
        password = password_of(state.settings.password_key, session_id)
        response = ConnectResponse(0, connection.timeout_ms, session_id, password, read_only=True)
        connection.admit_to_read(now_ms)
        self.readers[connection] = False
        connection.write(connection.protocol.accept(response))
        return True

    def _is_expired(self, request: ConnectRequest, state: StateMachine) -> bool:
        """Whether a read-only replica can tell that a client will not get its session back."""
        session_id = request.session_id
        password = password_of(state.settings.password_key, session_id)
        if not hmac.compare_digest(password, request.password or b""):
            return True
        if (session := state.session(session_id)) is not None:
            return session.attachment == BARRED and session_id not in state.ending
        if session_id in state.ending:
            return False  # it still has znodes, so nobody may hear of its end (`session_endings`)
        if session_id in LOCAL_IDS:
            return session_id not in self.local
        # The client has had a reply and is not ahead of this state. So its session began in this
        # state, and has ended since.
        return session_id < READ_ONLY_IDS and request.last_zxid_seen > 0

    def _owns_nothing(self, session_id: int, state: StateMachine) -> bool:
        """Whether this replica knows a session, and knows no ephemeral znode of it."""
        if state.session(session_id) is None:
            return session_id >= READ_ONLY_IDS or session_id in self.local
        owner = Caller(session_id, (), None, lambda _event, _path, _zxid: None)
        return state.answer(owner, OpCode.GET_EPHEMERALS, _ALL_EPHEMERALS) == _NO_PATHS

    def answer_reader(self, connection: Connection, xid: int, opcode: int, zxid: int) -> bool:
        """Answer a read-only client's request unless it is a read or auth; tell whether it did."""
        if opcode == OpCode.PING:
            # needs no lease: a read-only connection keeps no session alive
            connection.answer_ping(xid, zxid)
        elif opcode == OpCode.CLOSE_SESSION:
            connection.write(encode_reply(xid, zxid, 0), 1)
            connection.finish()
        elif opcode in NEED_LEADER:
            if connection in self.readers:
                self.readers[connection] = True
            connection.write(encode_reply(xid, zxid, NotReadOnly.code), 1)
        else:
            return False
        return True


def _client_of(connection: Connection) -> tuple[str, int]:
    return host_of(connection.address), connection.timeout_ms


def _refuse_as_expired(connection: Connection) -> None:
    connection.write(connection.protocol.refuse())
    connection.finish()


def _as_sent_again(operation: bytes, request: InFlightRequest | None) -> bytes:
    if request is None or not request.connection.closed:
        return operation
    if request.opcode == ATTACH:
        return NO_OPERATION  # rule 7
    return overtaken(operation) if is_withdrawn(request) else operation
