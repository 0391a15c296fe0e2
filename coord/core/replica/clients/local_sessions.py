"""Sessions that only one replica knows. They cost no write until their client wants to own a znode.

Rules:

1. A local session lives only in this process. Its client can resume it here within the timeout; at
   other replicas, and after a restart, it has expired. The timeout starts again after this replica
   was paused or had no lease, that is, no contact with a leader.
2. Its client writes like any other, but owns nothing: the state machine refuses to create an
   ephemeral znode for it.
3. So before the first such write, the replica proposes an UPGRADE to a session of the ensemble with
   the same id. From then on the leader watches the session, and it can move to any replica.
4. A client that resumes waits until all earlier writes of this replica are applied: it must see its
   own writes.
5. A client that moves to another replica is told there that its session has expired, so its pending
   writes must not take effect later. That replica logs a ban on the session's writes. The ban lasts
   for the session timeout, and until this replica has none of them left (`bans`). If this replica
   sends a write again after its client has left, it marks the write to be refused.

Source: org/apache/zookeeper/server/quorum: UpgradeableSessionTracker, QuorumZooKeeperServer
(checkUpgradeSession).
"""

import hmac
from typing import Final

from coord.base import jute
from coord.base.frozen import define
from coord.base.wire.opcodes import OpCode
from coord.base.wire.records import ConnectRequest, Id
from coord.core.operations.batch import encode_operation, encode_request, operation_head
from coord.core.operations.machine import StateMachine
from coord.core.operations.sessions import ADDRESS, Attached, Internal, UpgradeRequest
from coord.core.replica.clients.connections import Connection, InFlightRequest
from coord.core.replica.clients.local_modes import KEEP, OFF
from coord.core.replica.clients.origin import Origin
from coord.core.state.genesis import LOCAL_SESSIONS_LEVEL
from coord.core.state.sessions import LOCAL_IDS, password_of

HOME_SHIFT: Final = 53
"""A local session's id has its replica's id above this many bits."""
INTRODUCTION_BYTES_MAX: Final = 300
LOOK_EVERY_MS: Final = 1000
AWAY_MS: Final = 2 * LOOK_EVERY_MS
"""A longer gap between two checks means that the replica was paused or had no lease (rule 1)."""


@define
class _Known:
    connection: Connection | None
    """None once it is closed, to free its memory: a client may leave many sessions behind."""
    timeout_ms: int
    heard_ms: int = 0
    awaited: int = 0
    """The client is resuming, and waits until the writes before this number are applied."""

    def cut(self) -> None:
        if self.connection is not None:
            self.connection.abort()


class LocalSessions:
    """The local sessions of one replica."""

    def __init__(self, origin: Origin, mode: str) -> None:
        self.mode = mode
        self._origin = origin
        self._known: dict[int, _Known] = {}
        self._numbered = 0
        self._looked_ms = 0

    def __len__(self) -> int:
        return len(self._known)

    def __contains__(self, session_id: int) -> bool:
        return session_id in self._known

    def is_for(self, request: ConnectRequest, state: StateMachine) -> bool:
        """Whether a client gets a new local session, or resumes one with the right password."""
        session_id = request.session_id
        settings = state.settings
        if session_id == 0:
            return self.mode != OFF and settings.format_level >= LOCAL_SESSIONS_LEVEL
        return session_id in self._known and hmac.compare_digest(
            password_of(settings.password_key, session_id), request.password or b""
        )

    def admit(
        self, connection: Connection, session_id: int, state: StateMachine
    ) -> Attached | None:
        """Begin or resume a session; None: the client has to wait (rule 4)."""
        if session_id == 0:
            session_id = self._new_id(state)
        else:
            known = self._known[session_id]
            if not known.awaited:
                known.cut()
                known.heard_ms = connection.heard_ms
                known.awaited = self._origin.next_number
            if self._origin.first_pending < known.awaited:
                return None
        self._known[session_id] = _Known(connection, connection.timeout_ms)
        password = password_of(state.settings.password_key, session_id)
        return Attached(session_id, 0, connection.timeout_ms, password)

    def _new_id(self, state: StateMachine) -> int:
        origin = self._origin
        begin = LOCAL_IDS.start | origin.replica << HOME_SHIFT | (origin.start & 0x1FFFFF) << 32
        while True:
            self._numbered += 1
            session_id = begin | self._numbered & 0xFFFFFFFF
            if session_id not in self._known and state.session(session_id) is None:
                return session_id

    def upgrade(self, connection: Connection) -> None:
        """Make a local session one of the ensemble, if the mode allows it (rule 3)."""
        if self.mode == KEEP:
            return
        self.end(connection.session_id)
        request = UpgradeRequest(connection.session_id, connection.timeout_ms)
        self._origin.add(for_connection(connection, 0, Internal.UPGRADE, request), None)
        connection.upgrade()
        if connection.introduction:
            self._origin.add(encode_operation(connection.head, connection.introduction), None)

    def take(self, connection: Connection, opcode: int, frame: bytes) -> None:
        """Handle a local session's closeSession or INTRODUCE without writing to the log."""
        if opcode == OpCode.CLOSE_SESSION:
            self.end(connection.session_id)
        elif len(frame) <= INTRODUCTION_BYTES_MAX:
            connection.introduce(frame[4:])

    def closed(self, connection: Connection) -> None:
        """Forget a closed connection; its session lives until its timeout."""
        known = self._known.get(connection.session_id)
        if known is not None and known.connection is connection:
            known.connection = None
            known.heard_ms = max(known.heard_ms, connection.heard_ms)

    def end(self, session_id: int) -> None:
        """Forget a session that was closed or upgraded."""
        self._known.pop(session_id, None)

    def tick(self, now_ms: int) -> None:
        """End the sessions that were silent for their timeout; call it only with a lease."""
        since_ms = now_ms - self._looked_ms
        if since_ms < LOOK_EVERY_MS:
            return
        self._looked_ms = now_ms
        over = []
        for session_id, known in self._known.items():
            if since_ms > AWAY_MS:
                known.heard_ms = now_ms
                if known.connection is not None:
                    known.connection.keep_alive(now_ms)
            elif known.connection is not None:
                known.heard_ms = max(known.heard_ms, known.connection.heard_ms)
            if now_ms - known.heard_ms >= known.timeout_ms:
                over.append(session_id)
        for session_id in over:
            self._known.pop(session_id).cut()


def for_connection(connection: Connection, session_id: int, opcode: int, request: object) -> bytes:
    """Encode an ATTACH or an UPGRADE, with the client's address."""
    head = operation_head(session_id, 0, (Id(ADDRESS, connection.address),))
    return encode_operation(head, encode_request(opcode, jute.encode(request)))


def home_of(session_id: int) -> int:
    """Return the replica at which a local session began."""
    return (session_id - LOCAL_IDS.start) >> HOME_SHIFT


def is_withdrawn(request: InFlightRequest) -> bool:
    """Whether a write must be refused if its client has left (rule 5)."""
    connection = request.connection
    began_here = connection.session_id in LOCAL_IDS and connection.attachment <= 1
    return began_here and request.opcode != OpCode.CLOSE_SESSION
