"""Closes a stopping replica's client connections gradually, so that not all reconnect at once.

Rules:

1. A replica drains only if it has at least CLIENTS_MIN connections, and only while the other
   replicas can serve without it. Replicas that are stopping too do not count, so an ensemble that
   is stopped as a whole does not wait.
2. Owners of ephemeral znodes move last. They may hold locks, and one that can reach no other
   replica should lose its connection only once. Local sessions move just before them, because they
   cannot be resumed elsewhere.
3. A client is served as usual until its turn. Then the replica stops reading from it, answers the
   requests that it has already read, and closes the connection. It waits REPLIES_MS at most.
4. Clients move only while another replica leads, because resuming a session is a write. If this
   replica wins an election that began before the signal, it resigns.
5. A drain ends no session. The replica closes the whole socket, so it never sees the client's own
   close, which `release_on_crash` would take for a crash.
6. The client ports stay open, because a client may be unable to reach another replica. A client
   that asks to resume its session is turned away once, so that it tries the others. If it comes
   again, it is served until the process ends. A client that returns over RETURN_MS after its turn
   is served at once: it has tried the others, or it pauses too long to be turned away.
7. If most clients of a group of rule 2 come back instead of moving, the rest of that group stay
   until the process ends. Their reconnects would help nobody, and could overload this replica. A
   group's turns are interleaved, so that its first clients are a fair sample.
"""

from collections import defaultdict, deque
from typing import Final

from coord.core.operations.machine import StateMachine
from coord.core.replica.clients.connections import Connection
from coord.core.replica.replica import Replica
from coord.core.state.rows import number_key
from coord.core.state.store import Store, Table
from coord.core.status.quorums import counted_voters, needed

CLIENTS_MIN: Final = 100
"""A replica with fewer clients does not drain: they can all reconnect at once, even with TLS."""
DRAIN_MS: Final = 4900
"""The longest drain. With 2 s for a leader's hand-over, it ends 3 s before `docker stop` kills the
process."""
REPLIES_MS: Final = 400
GAP_MS_MAX: Final = 5
"""The longest pause between closing two connections, so that few clients drain quickly."""
RETURN_MS: Final = 500
"""Java's client pauses for 1 to 2 s before it dials the same server again."""
SAMPLE_CLIENTS: Final = 50
"""Rule 7 is checked each time that this many more clients have come back."""
STRIDE: Final = 31
"""Neighbours in a group's order are this many sessions apart."""


def should_drain(replica: Replica) -> bool:
    """Whether a stopping replica has enough clients to drain, and the others can serve them."""
    return len(replica.clients.connections) >= CLIENTS_MIN and others_can_serve(replica)


def others_can_serve(replica: Replica) -> bool:
    """Whether the voters that are not stopping can commit, and have a leader or can get one."""
    if replica.clients.admission.is_read_only:
        # A read-only replica has not heard from a leader for seconds, so assume that there is no
        # quorum, even if its peer links are up.
        return False
    node = replica.node
    system = needed(node.membership)
    voting = counted_voters(replica).counting
    staying = voting - node.stopping
    can_be_led = node.leader in staying or system.is_election_quorum(voting)
    return can_be_led and system.is_replication_quorum(staying)


class _Group:
    """Connections that are closed one after the other, and what became of their clients."""

    def __init__(self, connections: list[Connection]) -> None:
        self.waiting = deque(each for at in range(STRIDE) for each in connections[at::STRIDE])
        self.attachments: dict[int, int] = {}
        """By session: the number of the connection that had its turn."""
        self._returned = 0

    def note_return(self, session_id: int, machine: StateMachine) -> None:
        """Note that a client resumes its session at this replica, and apply rule 7."""
        if self.attachments.pop(session_id, None) is None:
            return
        self._returned += 1
        if self._returned % SAMPLE_CLIENTS == 0 and self._returned > self._moved(machine):
            self.waiting.clear()

    def _moved(self, machine: StateMachine) -> int:
        sessions = ((machine.session(each), old) for each, old in self.attachments.items())
        return sum(session is None or session.attachment != old for session, old in sessions)


class Drain:
    """The connections that a stopping replica has yet to close. The caller passes the time."""

    def __init__(self, replica: Replica, now_ms: int) -> None:
        """Begin the drain. From now on it also decides who may resume a session here."""
        self._replica = replica
        store = replica.machine.store
        groups = defaultdict(list)
        for connection in sorted(replica.clients.connections, key=lambda each: each.session_id):
            groups[_drain_order(connection, store)].append(connection)
        self._groups = [_Group(groups[key]) for key in sorted(groups)]
        self._closing: dict[Connection, int] = {}
        """The connections that only await their last replies, each with the time to abort it."""
        self._turn_ms = float(now_ms)
        self._deadline_ms = now_ms + DRAIN_MS
        self._now_ms = now_ms
        self._admitted_from_ms: dict[int, int] = {}
        """By session: from when its client may resume it here (rule 6)."""
        replica.clients.admission.turns_away = self.turns_away

    def turns_away(self, session_id: int) -> bool:
        """Whether a client that asks for this session must try other replicas first (rule 6)."""
        if not session_id:
            return False
        admitted_from_ms = self._admitted_from_ms.get(session_id)
        if admitted_from_ms is None or self._now_ms < admitted_from_ms:
            self._admitted_from_ms[session_id] = self._now_ms
            return True
        for group in self._groups:
            group.note_return(session_id, self._replica.machine)
        return False

    def is_over(self, now_ms: int) -> bool:
        """Whether all connections are closed, or waiting longer would not help their clients."""
        has_clients = bool(self._closing) or any(group.waiting for group in self._groups)
        return not has_clients or now_ms >= self._deadline_ms or not others_can_serve(self._replica)

    def step(self, now_ms: int) -> None:
        """Close the connections that are due. The caller then flushes the sockets."""
        self._now_ms = now_ms
        node = self._replica.node
        if node.established and node.leader != self._replica.id:
            self._take_turns(now_ms)
        else:
            # Clients need another leader to resume their sessions, so pause the drain.
            node.resign()
            self._turn_ms = now_ms
        for connection, cut_ms in list(self._closing.items()):
            if connection.closed:
                del self._closing[connection]
            elif now_ms >= cut_ms:
                connection.abort()
            elif not (connection.queue or connection.parked or connection.ending):
                connection.finish()

    def _take_turns(self, now_ms: int) -> None:
        """Stop reading from the clients that are due; spread the rest over the remaining time."""
        for group in self._groups:
            while group.waiting and self._turn_ms <= now_ms:
                left_ms = self._deadline_ms - REPLIES_MS - self._turn_ms
                gap_ms = min(GAP_MS_MAX, left_ms / sum(len(each.waiting) for each in self._groups))
                connection = group.waiting.popleft()
                if not connection.closed:
                    group.attachments[connection.session_id] = connection.attachment
                    self._begin_to_close(connection, now_ms)
                    self._turn_ms += gap_ms

    def _begin_to_close(self, connection: Connection, now_ms: int) -> None:
        connection.stop()
        self._replica.clients.back_pressure.check(connection)
        connection.wake()
        self._closing[connection] = now_ms + REPLIES_MS
        self._admitted_from_ms[connection.session_id] = now_ms + RETURN_MS


def _drain_order(connection: Connection, store: Store) -> tuple[bool, bool]:
    """Return the key by which connections are grouped and ordered (rule 2)."""
    session_id = connection.session_id
    is_owner = next(store.rows(Table.EPHEMERALS, number_key(session_id), b""), None) is not None
    return is_owner, connection.is_local
