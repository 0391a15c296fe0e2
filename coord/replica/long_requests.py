"""Room for long requests while they arrive: a replica holds each until its last byte has come.

Rules

1. A short request needs no room. A long one gets room for all its bytes when its length is known,
   so it can always be finished.
2. Without room, the connection is not read from; the rest of its request waits in the network. The
   oldest and the newest of those that wait take turns: a crowd delays neither for long.
3. While a connection waits, a client that has room and does not get on with its request is cut off.
4. No room is given while the writes that wait to be applied are far over their limit. Each client
   may have one write there, and with very many clients that alone would be too much.
"""

from collections.abc import Callable
from typing import Final

from coord.replica.back_pressure import PENDING_BYTES_MAX
from coord.replica.connections import Connection
from coord.replica.origin import Origin

SHORT_BYTES_MAX: Final = 32 << 10
ROOM_BYTES: Final = 64 << 20
"""For the long requests of all clients of a replica."""
BACKLOG_BYTES: Final = 2 * PENDING_BYTES_MAX
"""See rule 4."""
STEP_BYTES: Final = 16 << 10
STEP_MS: Final = 500
"""A client gets on while it sends STEP_BYTES in each such time: a packet may be lost."""
ARRIVAL_MS: Final = 5000
"""It does not when its request is not whole after so long."""
STALLED: Final = "it does not finish a long request, and others wait for the room"


class _Arrival:
    """How a request that has room gets on."""

    def __init__(self, now_ms: int, size: int) -> None:
        self.begun_ms = self.stepped_ms = now_ms
        self.stepped_bytes = size


class LongRequests:
    """Those of one replica's clients."""

    def __init__(self, origin: Origin, cut_off: Callable[[Connection, str], None]) -> None:
        """`cut_off` closes a connection, and says why."""
        self.free_bytes = ROOM_BYTES
        self._origin = origin
        self._cut_off = cut_off
        self._arriving: dict[Connection, _Arrival] = {}
        self._waiting: dict[Connection, None] = {}
        self._is_newest_next = False

    def read_size(self, connection: Connection, share_bytes: int) -> int:
        """Return how much to read of a client whose share of a round is so large."""
        if self._waiting or self._origin.pending_bytes > BACKLOG_BYTES:
            share_bytes = min(share_bytes, SHORT_BYTES_MAX)
        if connection.long_bytes:
            return max(share_bytes, connection.long_bytes - connection.protocol.unfinished_bytes)
        return share_bytes

    def came(self, connection: Connection, now_ms: int, *, has_finished: bool) -> None:
        """Bytes of a long request have come; `has_finished`: they have made a request whole."""
        if has_finished:
            self.closed(connection)
        size = connection.protocol.unfinished_bytes
        arrival = self._arriving.get(connection)
        if arrival is not None:
            if size >= arrival.stepped_bytes + STEP_BYTES:
                arrival.stepped_ms, arrival.stepped_bytes = now_ms, size
            return
        if connection.protocol.wanted_bytes > SHORT_BYTES_MAX and connection not in self._waiting:
            self._waiting[connection] = None
            connection.stop()
        self._give_room(now_ms, [])

    def closed(self, connection: Connection) -> None:
        """Take back the room of a connection, or its place among those that wait."""
        if self._arriving.pop(connection, None) is not None:
            self.free_bytes += connection.long_bytes
            connection.have_room(0)
        elif connection in self._waiting:
            del self._waiting[connection]
            connection.lift_stop()

    def tick(self, now_ms: int) -> None:
        """Time has passed: make room for those that wait (rule 3)."""
        if not self._waiting:
            return
        stalled = []
        for connection, arrival in self._arriving.items():
            if connection.paused and connection.queue:  # it waits for this replica
                arrival.begun_ms = arrival.stepped_ms = now_ms
            elif now_ms - arrival.begun_ms > ARRIVAL_MS or (
                now_ms - arrival.stepped_ms > STEP_MS
                and (connection.paused or not connection.transport.unread_bytes())
            ):
                stalled.append(connection)
        stalled.reverse()
        self._give_room(now_ms, stalled)

    def _give_room(self, now_ms: int, stalled: list[Connection]) -> None:
        """Let those go on that wait; the `stalled` make room as it is needed, the last first."""
        waiting = self._waiting
        while waiting and self._origin.pending_bytes <= BACKLOG_BYTES:
            connection = next(reversed(waiting)) if self._is_newest_next else next(iter(waiting))
            size = connection.protocol.wanted_bytes
            while size > self.free_bytes and stalled:
                slow = stalled.pop()
                self._cut_off(slow, STALLED)
                self.closed(slow)
            if size > self.free_bytes:
                return
            self.closed(connection)
            self._is_newest_next = not self._is_newest_next
            self._arriving[connection] = _Arrival(now_ms, connection.protocol.unfinished_bytes)
            connection.have_room(size)
            self.free_bytes -= size
