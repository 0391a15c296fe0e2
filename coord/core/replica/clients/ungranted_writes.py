"""Slows down a connection that keeps sending writes for which it has no grant.

A write is authorized when applied, so a refused write costs every replica about as much as
an accepted one. The client's replica predicts the refusal from its current grants, and delays the
write. It never refuses the write itself, because it may not have applied the newest grant yet.

Rules

1. A connection's first writes without a grant do not wait, and no write with its grant waits here.
2. Each further one waits for a pause after the previous one. The pause grows with the length of
   that write and with the number of waiting connections, which therefore share one rate.
3. A pause lasts at most a quarter of the session timeout, because the client's pings may be stuck
   behind its writes. The replies then show the client that the replica lives, and `back_pressure`
   renews the session of a client whose TCP acknowledges them.
4. After a change of users, grants or access, each waiting write is checked again.
"""

from collections.abc import Iterator
from typing import Final

from coord.base.frozen import define
from coord.core.replica.clients.connections import Connection

WRITE_MS: Final = 20
BYTES_PER_MS: Final = 256
"""A write without a grant incurs a penalty of WRITE_MS + size // BYTES_PER_MS milliseconds."""
FREE_MS: Final = 10 * WRITE_MS
"""Throttling starts when a connection's accumulated penalty reaches this."""
PAUSE_MS_MAX: Final = 5000
RESET_AFTER_MS: Final = 10_000
"""A connection's penalty is reset after this long without an unauthorized write."""
SLOWED: Final = (
    "slowing down clients that keep writing without a grant. The lines about missing grants name"
    " them: stop those programs, or check their grants with `coord user list`"
)


@define
class _Pace:
    """A connection's penalty for unauthorized writes, and the earliest time of its next one."""

    cost_ms: int = 0
    next_ms: int = 0


class UngrantedWrites:
    """The connections of one replica that have sent writes without a grant."""

    def __init__(self) -> None:
        self._paces: dict[Connection, _Pace] = {}
        self.waiting: dict[Connection, int] = {}
        """The connections with a delayed write, and the access table's version at its check."""

    def must_wait(self, connection: Connection, size: int, version: int, now_ms: int) -> bool:
        """Return True if an unauthorized write must be delayed. Otherwise charge its penalty."""
        pace = self._paces.get(connection)
        if pace is None or now_ms - pace.next_ms >= RESET_AFTER_MS:
            pace = self._paces[connection] = _Pace()
        if now_ms < pace.next_ms:
            self.waiting[connection] = version
            return True
        cost_ms = WRITE_MS + size // BYTES_PER_MS
        pace.cost_ms += cost_ms
        pace.next_ms = now_ms
        if pace.cost_ms >= FREE_MS:
            shared_ms = cost_ms * (1 + len(self.waiting))
            pace.next_ms += min(shared_ms, connection.timeout_ms // 4, PAUSE_MS_MAX)
        return False

    def due(self, version: int, now_ms: int) -> Iterator[Connection]:
        """Yield the connections whose parked write the caller must handle again."""
        for connection, checked_version in list(self.waiting.items()):
            if checked_version != version or self._paces[connection].next_ms <= now_ms:
                del self.waiting[connection]
                yield connection

    def forget(self, connection: Connection) -> None:
        """Forget a connection that is closed."""
        self._paces.pop(connection, None)
        self.waiting.pop(connection, None)
