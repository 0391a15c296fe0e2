"""Makes the end of a session one moment for clients, although its znodes may take several entries.

`coord.core.operations.sessions` has the rules for the log. The *remains* are the znodes that a
*large* ended session still has, and `operations.ephemeral_conflicts` says which requests *touch*
them.

1. The reply to closeSession, and the answer "expired", wait until the session has no znode left.
2. A request that touches the remains is parked until a sweep has ended, and is then judged again.
   Until the deletions begin nobody knows of the end, so a read that can be answered at once is.
3. Once they have begun, each request of a client whose watches touch the remains is parked too. So
   that client gets all events of the end before the reply.
4. A read with a write behind it cannot be parked, since that write may be applied at any moment. So
   a write is parked too if a queued read before it touches the remains.
5. A read can still be caught between writes that were sent before this replica knew of the end. If
   the deletions have not begun, the read sees all znodes. Otherwise its connection is cut.
6. Read-only clients do not wait: their replica has no leader that would delete the remains.
"""

from typing import Final

from coord.base.wire.errors import MarshallingError
from coord.base.wire.numbers import OpCode
from coord.core.operations.ephemeral_conflicts import read_touches, watches_touch, write_touches
from coord.core.operations.machine import StateMachine
from coord.core.operations.request_fields import BODY_AT
from coord.core.operations.table import LAYOUTS
from coord.core.replica.clients.connections import Connection, InFlightRequest

CAUGHT: Final = (
    "a client was disconnected, and will reconnect: a read between its pending writes would have"
    " shown ephemeral znodes of a session that has ended"
)


class Endings:
    """Decides which requests wait for the end of a session, and keeps the replies that do."""

    def __init__(self) -> None:
        self._replies: dict[int, dict[Connection, tuple[InFlightRequest, int]]] = {}
        """By session: its closeSession and its refused ATTACHes, with their error codes."""
        self._unconcerned: set[Connection] = set()
        """The connections whose watches do not touch the remains of the sessions in `_judged`. A
        watch that does can be set only while no deletions are under way, when this is empty."""
        self._judged: set[int] = set()

    def hold(self, session_id: int, request: InFlightRequest, error: int) -> None:
        """Keep a reply that tells of a session's end (rule 1)."""
        self._replies.setdefault(session_id, {})[request.connection] = request, error

    def swept(self, session_id: int) -> list[tuple[InFlightRequest, int]]:
        """Return the replies that have waited for a session's last znode."""
        if session_id in self._judged:
            self._judge_anew(set())
        return list(self._replies.pop(session_id, {}).values())

    def closed(self, connection: Connection) -> None:
        """Forget a connection."""
        self._unconcerned.discard(connection)
        session_id = connection.session_id or connection.resumed_id
        if replies := self._replies.get(session_id):
            replies.pop(connection, None)
            if not replies:
                del self._replies[session_id]

    def must_wait(self, connection: Connection, frame: bytes, machine: StateMachine) -> bool:
        """Whether a new request must be parked (rules 2 to 4, and 6)."""
        opcode = _opcode_of(frame)
        if connection.is_read_only or opcode == OpCode.CLOSE_SESSION:
            return False
        if not (machine.partly_deleted or connection.queue or opcode in LAYOUTS):
            return False
        if self.touches(frame, machine) or self.is_watching(connection, machine):
            return True
        if opcode in LAYOUTS:
            for item in reversed(connection.queue):
                if not isinstance(item, bytes):
                    break
                if self.touches(item, machine):
                    return True
        return False

    def touches(self, frame: bytes, machine: StateMachine) -> bool:
        """Whether a request concerns a znode that an ended session still has."""
        opcode, remains = _opcode_of(frame), machine.remains_now()
        if opcode in LAYOUTS:
            try:
                return write_touches(remains, opcode, LAYOUTS[opcode].fields(frame, BODY_AT))
            except MarshallingError:
                return False  # the request is refused anyway
        return read_touches(remains, opcode, frame)

    def is_watching(self, connection: Connection, machine: StateMachine) -> bool:
        """Whether the deletions have begun, and a connection's watches touch the remains."""
        if not machine.partly_deleted:
            return False
        remains = machine.remains_now()
        if not self._judged.issuperset(remains.sessions):
            self._judge_anew(set(remains.sessions))
        if connection in self._unconcerned:
            return False
        if watches_touch(remains, machine.watches.kinds_of(connection).items()):
            return True
        if not connection.held:  # else a long setWatches may be adding watches
            self._unconcerned.add(connection)
        return False

    def _judge_anew(self, sessions: set[int]) -> None:
        self._judged = sessions
        self._unconcerned.clear()


def _opcode_of(frame: bytes) -> int:
    return int.from_bytes(frame[BODY_AT - 4 : BODY_AT], signed=True)
