"""Logs what the replica refuses its clients, in a bounded number of lines.

The protocol has only one answer to a malformed request: the replica closes the connection. The
client's user sees a lost connection again and again, and only the replica's log says why.
"""

from collections.abc import Callable
from typing import Final

from coord.core.replica.clients.connections import Connection

SAID_AGAIN_MS: Final = 600_000
"""A refusal is logged again when it has not occurred for this long."""
LINES_MAX: Final = 50
"""At most this many different refusals are logged in that time; a later line counts the rest."""
NO_LEADER: Final = (
    "clients are sent to other replicas: no leader confirms this one, so its data may be stale. It"
    " serves again once it reaches a leader; if this lasts, run `coord status`"
)


class RefusalLog:
    """The recent refusals of one replica."""

    def __init__(
        self, warn: Callable[[str], None], clock: Callable[[], int], lines_max: int = LINES_MAX
    ) -> None:
        self._lines_max = lines_max
        self._warn = warn
        self._clock = clock
        self.count = 0
        """All refusals, logged or not."""
        self._seen_ms: dict[str, int] = {}
        """When each refusal last occurred, oldest first."""
        self._left_out = 0

    def cut_off(self, connection: Connection, reason: str) -> None:
        """Close a connection because of what its client did."""
        self.say(connection.address, reason)
        connection.abort()

    def turn_away(self, connection: Connection, reason: str = NO_LEADER) -> None:
        """Close a connection whose client is not at fault, and should retry here or elsewhere."""
        self.count += 1
        self.note(reason)
        connection.abort()

    def say(self, address: str, reason: str) -> None:
        """Count and log a refusal of the client at `address` (host:port)."""
        self.count += 1
        host = address.rpartition(":")[0]  # each connection comes from another port
        self.note(f"refused the client at {address}: {reason}", key=f"{host} {reason}")

    def note(self, line: str, key: str = "") -> None:
        """Log a line, unless the same line, or one with the same key, occurred recently."""
        seen_ms = self._seen_ms
        now_ms = self._clock()
        key = key or line
        while seen_ms and now_ms - next(iter(seen_ms.values())) > SAID_AGAIN_MS:
            del seen_ms[next(iter(seen_ms))]
        is_known = seen_ms.pop(key, None) is not None
        if not is_known and len(seen_ms) >= self._lines_max:
            self._left_out += 1
            return
        seen_ms[key] = now_ms
        if not is_known:
            more = f" ({self._left_out} other refusals were not logged)" if self._left_out else ""
            self._left_out = 0
            self._warn(f"{line}{more}")
