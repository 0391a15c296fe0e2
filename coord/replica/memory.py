"""One budget for all that a replica holds for its connections: watches, requests, unsent replies.

Each connection has limits of its own, but one client may open any number of connections.

Rules

1. Over the budget, the replica closes the largest connection of the host that takes most, and so
   on until there is room again. Its client sees a lost connection, keeps its session, and sets its
   watches again where it connects next: no watch is dropped in silence.
2. To add up all connections takes as long as there are many. So the replica only notes how much
   they may have grown, and adds them up when that could have used the room that was left.
"""

import heapq
from collections.abc import Callable
from typing import Final

from coord.replica.connections import PARKED_BYTES, Connection, host_of
from coord.replica.outbox import OUTBOX_BYTES_MAX
from coord.state.watches import WatchTable

CLIENTS_BYTES_MAX: Final = 1 << 30
"""Half of what the manual asks for: five million watches on paths of 50 bytes."""
CONNECTION_BYTES: Final = 4 << 10
TLS_CONNECTION_BYTES: Final = 48 << 10
OBJECT_BYTES: Final = 64
"""What a frame in a list costs beside its own bytes."""
IN_FLIGHT_BYTES: Final = 384
"""The same for a request whose answer is not known yet."""
GROWTH: Final = 16
"""A byte that a client sends makes a connection grow by about so many at most, watches aside."""
TAKES_MOST: Final = (
    "watches, requests and unread replies of all clients take more memory than they may,"
    " and it takes most"
)


class MemoryBudget:
    """That of one replica's connections."""

    def __init__(
        self,
        connections: set[Connection],
        watches: WatchTable,
        cut_off: Callable[[Connection, str], None],
    ) -> None:
        """`cut_off` closes a connection, and says why."""
        self.bytes_max = CLIENTS_BYTES_MAX
        self._connections = connections
        self._watches = watches
        self._cut_off = cut_off
        self._estimate_bytes = 0
        """At least what the connections take, watches aside."""

    def grown(self, size: int) -> None:
        """Connections may take so much more; this may close any of them."""
        self._estimate_bytes += size
        if self._estimate_bytes + self._watches.spent_bytes > self.bytes_max:
            self._look()

    def _look(self) -> None:
        sizes = [(self._size_of(each), each) for each in self._connections if not each.cut]
        total_bytes = sum([size for size, _ in sizes])
        step_bytes = self.bytes_max // 64
        if total_bytes > self.bytes_max:
            total_bytes -= self._shed(sizes, total_bytes - self.bytes_max + step_bytes)
        # However little room is left, the next look waits for a step of growth.
        total_bytes = min(total_bytes, self.bytes_max - step_bytes)
        self._estimate_bytes = total_bytes - self._watches.spent_bytes

    def _shed(self, sizes: list[tuple[int, Connection]], wanted_bytes: int) -> int:
        """Close connections (rule 1); return how much they took."""
        by_host: dict[str, list[tuple[int, Connection]]] = {}
        for item in sorted(sizes, key=lambda item: (item[0], item[1].opened_ms, item[1].address)):
            by_host.setdefault(host_of(item[1].address), []).append(item)
        hosts = [(-sum([size for size, _ in items]), host) for host, items in by_host.items()]
        heapq.heapify(hosts)
        freed_bytes = 0
        while hosts and freed_bytes < wanted_bytes:
            negated_bytes, host = heapq.heappop(hosts)
            size, connection = by_host[host].pop()
            self._cut_off(connection, TAKES_MOST)
            self._watches.drop(connection)
            freed_bytes += size
            if by_host[host]:
                heapq.heappush(hosts, (negated_bytes + size, host))
        return freed_bytes

    def _size_of(self, connection: Connection) -> int:
        if not connection.timeout_ms and connection.outbox_bytes_max > OUTBOX_BYTES_MAX:
            # An operator's long list: there is one at a time, and no client is closed for it.
            return base_bytes(connection)
        protocol = connection.protocol
        requests_bytes = (
            protocol.kept_bytes
            + protocol.unfinished_bytes
            + connection.queue_bytes
            + len(connection.queue) * IN_FLIGHT_BYTES
            + len(connection.parked) * (OBJECT_BYTES - PARKED_BYTES)
        )
        parts = len(connection.outbox) + len(connection.held) + connection.unsent_parts
        replies_bytes = connection.outbox_bytes + connection.held_bytes + parts * OBJECT_BYTES
        watches_bytes = self._watches.bytes_of(connection)
        return base_bytes(connection) + requests_bytes + replies_bytes + watches_bytes


def base_bytes(connection: Connection) -> int:
    """Return what a connection takes that asks for nothing: its objects, and who its client is."""
    own_bytes = TLS_CONNECTION_BYTES if connection.transport.is_secure else CONNECTION_BYTES
    identities = connection.caller.identities
    return own_bytes + 2 * len(connection.head) + len(identities) * 3 * OBJECT_BYTES
