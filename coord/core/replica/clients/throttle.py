"""Limits new clients: their rate, the connections of one host, and the sessions that it abandons.

Source: org/apache/zookeeper/server/BlueThrottle.java, and `maxClientCnxns` in
NIOServerCnxnFactory.java.
"""

from collections import Counter
from typing import Final

from coord.core.replica.driver_interface import ClientLimits

TOKEN: Final = 1000
"""The bucket counts thousandths of a token, so that each ms adds a whole number."""
CHECKS_PER_TICK: Final = 1000


class Throttle:
    """A token bucket for session requests, and a count of each host's connections.

    A client that finds the bucket empty is closed, and retries. A client that resumes a session
    takes a token if there is one, and is admitted either way: it might otherwise lose its ephemeral
    znodes.
    """

    def __init__(self, limits: ClientLimits) -> None:
        self._limits = limits
        self.admitted = self.refused = 0
        self._hosts: Counter[str] = Counter()
        self._left = limits.connects_max * TOKEN
        self._filled_ms = 0

    def opened(self, host: str) -> bool:
        """Count a connection; return whether it may stay."""
        self._hosts[host] += 1
        is_too_many = 0 < self._limits.connections_per_host < self._hosts[host]
        self.refused += is_too_many
        return not is_too_many

    def closed(self, host: str) -> None:
        """Stop counting a connection."""
        _count_down(self._hosts, host)

    def admits(self, session_id: int, now_ms: int) -> bool:
        """Whether a client may ask for a session now; `session_id` is the one it has, or 0."""
        if self._limits.connects_max:
            added = (now_ms - self._filled_ms) * self._limits.connects_per_s
            self._left = min(self._limits.connects_max * TOKEN, self._left + added)
            self._filled_ms = now_ms
            if self._left >= TOKEN:
                self._left -= TOKEN
            elif not session_id:
                self.refused += 1
                return False
        self.admitted += 1
        return True


class AbandonedSessions:
    """Counts, by host, the sessions whose clients left this replica without closing them.

    Each takes memory until it expires, which may take hours, and a client that reconnects in a loop
    abandons thousands per second. No session ends early for this, and each can be resumed.
    """

    def __init__(self, count_max: int) -> None:
        self._count_max = count_max
        self._sessions: dict[int, tuple[int, str]] = {}
        """By session: the number of its last connection (*attachment*), and the client's host."""
        self._hosts: Counter[str] = Counter()
        self._unchecked: list[int] = []

    def add(self, session_id: int, attachment: int, host: str) -> None:
        """Count a session, once."""
        if session_id in self._sessions:
            self.remove(session_id)
        self._sessions[session_id] = attachment, host
        self._hosts[host] += 1

    def remove(self, session_id: int) -> None:
        """Stop counting a session that has ended or was resumed."""
        _count_down(self._hosts, self._sessions.pop(session_id)[1])

    def admits(self, host: str) -> bool:
        """Whether a host may begin a session: it has abandoned fewer than the room left."""
        return self._hosts[host] < self._count_max - len(self._sessions)

    def next_to_check(self) -> list[tuple[int, int]]:
        """Return the sessions to check in this tick, with their attachments.

        The caller polls them, because a session can also vanish when a snapshot is installed.
        """
        self._unchecked = self._unchecked or list(self._sessions)
        due = self._unchecked[-CHECKS_PER_TICK:]
        del self._unchecked[-CHECKS_PER_TICK:]
        return [(session_id, self._sessions[session_id][0]) for session_id in due]


def _count_down(hosts: Counter[str], host: str) -> None:
    hosts[host] -= 1
    if not hosts[host]:
        del hosts[host]
