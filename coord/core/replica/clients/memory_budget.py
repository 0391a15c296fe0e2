"""Bounds the memory of all connections together: each has limits, but a client can open many."""

import heapq
from collections.abc import Iterable
from typing import Final

from coord.core.replica.clients.connections import OBJECT_BYTES, Connection, host_of
from coord.core.replica.clients.origin import PENDING_BYTES_MAX, Origin
from coord.core.replica.clients.outbox import OUTBOX_BYTES_MAX
from coord.core.replica.clients.refusal_log import RefusalLog
from coord.core.state.watches import WatchTable

CONNECTION_BYTES: Final = 4 << 10
TLS_CONNECTION_BYTES: Final = 48 << 10
IN_FLIGHT_BYTES: Final = 384
"""The overhead of a queued request."""
GROWTH: Final = 16
"""One byte from a client takes at most about this many bytes of memory, not counting watches."""
TAKES_MOST: Final = (
    "the watches, requests and unread replies of all clients exceed the memory budget, and this"
    " client holds the most; it should set fewer watches, or send fewer requests at once"
)

SHORT_BYTES_MAX: Final = 32 << 10
ROOM_BYTES: Final = 64 << 20
"""For the long requests of all clients of a replica."""
BACKLOG_BYTES: Final = 2 * PENDING_BYTES_MAX
"""With more bytes of pending writes, no long request gets room (rule 4 of `LongRequests`)."""
STEP_BYTES: Final = 16 << 10
STEP_MS: Final = 500
"""A client that takes longer for STEP_BYTES has stalled. This allows for one lost packet."""
ARRIVAL_MS: Final = 5000
"""A client that takes longer for the whole request has stalled, too."""
STALLED: Final = (
    "it has stopped in the middle of sending a large request, and other clients wait for the memory"
    " that the request holds; check that program and its network"
)


class MemoryBudget:
    """One budget for the watches, requests and unsent replies of all connections.

    1. Over the budget, the replica closes the largest connection of the host that takes most, until
       there is room again. That client keeps its session, and restores its watches when it
       reconnects: no watch is dropped silently.
    2. Adding up all connections is slow. So the replica only tracks how much they may have grown,
       and adds them up when that growth could have exhausted the budget.
    """

    def __init__(
        self,
        bytes_max: int,
        connections: Iterable[Connection],
        watches: WatchTable,
        log: RefusalLog,
    ) -> None:
        self._bytes_max = bytes_max
        self._connections = connections
        self._watches = watches
        self._refusals = log
        self._estimate_bytes = 0
        """An upper bound of what the connections take, watches aside."""

    def grown(self, size: int) -> None:
        """Note that connections may have grown by `size` bytes. This may close any of them."""
        self._estimate_bytes += size
        if self._estimate_bytes + self._watches.spent_bytes > self._bytes_max:
            self._add_up()

    def _add_up(self) -> None:
        sizes = [(self._size_of(each), each) for each in self._connections if not each.cut]
        total_bytes = sum([size for size, _ in sizes])
        step_bytes = self._bytes_max // 64
        if total_bytes > self._bytes_max:
            total_bytes -= self._shed(sizes, total_bytes - self._bytes_max + step_bytes)
        # Leave `step_bytes` of slack, or a nearly full budget would be added up at every call.
        total_bytes = min(total_bytes, self._bytes_max - step_bytes)
        self._estimate_bytes = total_bytes - self._watches.spent_bytes

    def _shed(self, sizes: list[tuple[int, Connection]], wanted_bytes: int) -> int:
        """Close connections (rule 1); return the bytes freed."""
        by_host: dict[str, list[tuple[int, Connection]]] = {}
        for item in sorted(sizes, key=lambda item: (item[0], item[1].opened_ms, item[1].address)):
            by_host.setdefault(host_of(item[1].address), []).append(item)
        hosts = [(-sum([size for size, _ in items]), host) for host, items in by_host.items()]
        heapq.heapify(hosts)
        freed_bytes = 0
        while hosts and freed_bytes < wanted_bytes:
            negated_bytes, host = heapq.heappop(hosts)
            size, connection = by_host[host].pop()
            self._refusals.cut_off(connection, TAKES_MOST)
            self._watches.drop(connection)
            freed_bytes += size
            if by_host[host]:
                heapq.heappush(hosts, (negated_bytes + size, host))
        return freed_bytes

    def _size_of(self, connection: Connection) -> int:
        if not connection.timeout_ms and connection.outbox_bytes_max > OUTBOX_BYTES_MAX:
            # A long answer to a four-letter word is not counted: only one exists at a time.
            return base_bytes(connection)
        protocol = connection.protocol
        requests_bytes = (
            protocol.kept_bytes
            + protocol.unfinished_bytes
            + connection.queue_bytes
            + len(connection.queue) * IN_FLIGHT_BYTES
            + connection.parked_bytes
        )
        parts = len(connection.outbox) + len(connection.held) + connection.unsent_parts
        replies_bytes = connection.outbox_bytes + connection.held_bytes + parts * OBJECT_BYTES
        watches_bytes = self._watches.bytes_of(connection)
        return base_bytes(connection) + requests_bytes + replies_bytes + watches_bytes


def base_bytes(connection: Connection) -> int:
    """Return the size of an idle connection: its objects and its client's identities."""
    own_bytes = TLS_CONNECTION_BYTES if connection.transport.is_secure else CONNECTION_BYTES
    identities = connection.caller.identities
    return own_bytes + 2 * len(connection.head) + len(identities) * 3 * OBJECT_BYTES


class _Arrival:
    def __init__(self, now_ms: int, size: int) -> None:
        self.begun_ms = self.stepped_ms = now_ms
        self.stepped_bytes = size


class LongRequests:
    """Reserves room for long requests, which the replica must hold until their last byte arrives.

    1. A short request needs no room. A long one gets room for all its bytes as soon as its length
       is known, so it can always be finished.
    2. A connection without room is not read from. Room goes alternately to the oldest and the
       newest waiting connection: none starves, and a new one need not wait behind a crowd.
    3. While a connection waits, a client that has room and stalls is cut off.
    4. No room is given while the pending writes are far over their limit. Each client may have one
       pending write, and with very many clients that alone would be too much. Writes that wait
       for the disks count as pending.
    """

    def __init__(
        self, origin: Origin, refusals: RefusalLog, await_disk: dict[Connection, int]
    ) -> None:
        self._await_disk = await_disk
        self.free_bytes = ROOM_BYTES
        self._origin = origin
        self._refusals = refusals
        self._arriving: dict[Connection, _Arrival] = {}
        self._waiting: dict[Connection, None] = {}
        self._is_newest_next = False

    def read_size(self, connection: Connection, share_bytes: int) -> int:
        """Return how much to read from a client whose share of this round is `share_bytes`."""
        if self._waiting or self._await_disk or self._origin.pending_bytes > BACKLOG_BYTES:
            share_bytes = min(share_bytes, SHORT_BYTES_MAX)
        if connection.long_bytes:
            return max(share_bytes, connection.long_bytes - connection.protocol.unfinished_bytes)
        return share_bytes

    def received(self, connection: Connection, now_ms: int, *, has_finished: bool) -> None:
        """Note bytes of a long request; `has_finished`: they have completed a request."""
        if has_finished:
            self.take_back(connection)
        size = connection.protocol.unfinished_bytes
        arrival = self._arriving.get(connection)
        if arrival is not None:
            if size >= arrival.stepped_bytes + STEP_BYTES:
                arrival.stepped_ms = now_ms
                arrival.stepped_bytes = size
            return
        if connection.protocol.wanted_bytes > SHORT_BYTES_MAX and connection not in self._waiting:
            self._waiting[connection] = None
            connection.stop()
        self._give_room(now_ms, [])

    def take_back(self, connection: Connection) -> None:
        """Take back a connection's room, or its place among the waiting."""
        if self._arriving.pop(connection, None) is not None:
            self.free_bytes += connection.long_bytes
            connection.have_room(0)
        elif connection in self._waiting:
            del self._waiting[connection]
            connection.lift_stop()

    def tick(self, now_ms: int) -> None:
        """Make room for the waiting connections (rule 3)."""
        if not self._waiting:
            return
        stalled = []
        for connection, arrival in self._arriving.items():
            if connection.paused and connection.queue:  # the client waits for this replica
                arrival.begun_ms = arrival.stepped_ms = now_ms
            elif now_ms - arrival.begun_ms > ARRIVAL_MS or (
                now_ms - arrival.stepped_ms > STEP_MS
                and (connection.paused or not connection.transport.unread_bytes())
            ):
                stalled.append(connection)
        stalled.reverse()
        self._give_room(now_ms, stalled)

    def _give_room(self, now_ms: int, stalled: list[Connection]) -> None:
        """Give room to waiting connections; cut off `stalled` ones as needed, the last first."""
        waiting = self._waiting
        parked_bytes = sum(self._await_disk.values()) if waiting else 0
        while waiting and self._origin.pending_bytes + parked_bytes <= BACKLOG_BYTES:
            connection = next(reversed(waiting)) if self._is_newest_next else next(iter(waiting))
            size = connection.protocol.wanted_bytes
            while size > self.free_bytes and stalled:
                slow = stalled.pop()
                self._refusals.cut_off(slow, STALLED)
                self.take_back(slow)
            if size > self.free_bytes:
                return
            self.take_back(connection)
            self._is_newest_next = not self._is_newest_next
            self._arriving[connection] = _Arrival(now_ms, connection.protocol.unfinished_bytes)
            connection.have_room(size)
            self.free_bytes -= size
