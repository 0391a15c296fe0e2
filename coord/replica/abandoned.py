"""Sessions whose clients have gone without closing them: each takes memory until it expires.

A client that connects and goes in a loop leaves thousands behind in a second, and a timeout may
last hours. So a replica counts the sessions that were left at it, by host.

Rules

1. A host gets no new session while it has left as many behind as there is still room for. So one
   host takes half of the room at most, and others go on.
2. No session ends early for that, and a client that comes back with its session is let in.
3. A session counts until it ends or is resumed. The replica finds that out by looking at some in
   each tick, so it also notices what a snapshot has changed.
"""

from collections import Counter
from collections.abc import Callable
from typing import Final

ABANDONED_MAX: Final = 100_000
"""At one replica. Each takes about 800 bytes at the leader, and less at the others."""
LOOKS_PER_TICK: Final = 1000
LEFT_MANY: Final = "its host has left too many sessions behind that have not expired yet"


class AbandonedSessions:
    """Those that were left at one replica."""

    def __init__(self, is_abandoned: Callable[[int, int], bool]) -> None:
        """`is_abandoned` says whether a session still waits for its client under an attachment."""
        self.count_max = ABANDONED_MAX
        self._is_abandoned = is_abandoned
        self._sessions: dict[int, tuple[int, str]] = {}
        """The attachment and the host of each."""
        self._hosts: Counter[str] = Counter()
        self._to_look_at: list[int] = []

    def add(self, session_id: int, attachment: int, host: str) -> None:
        """The connection of a session is gone; nothing happens if the session is, too."""
        if self._is_abandoned(session_id, attachment):
            if session_id in self._sessions:
                self._remove(session_id)
            self._sessions[session_id] = attachment, host
            self._hosts[host] += 1

    def admits(self, host: str) -> bool:
        """Whether a client of this host may begin a session (rule 1)."""
        return self._hosts[host] < self.count_max - len(self._sessions)

    def tick(self) -> None:
        """Forget some that have ended, or have a connection again (rule 3)."""
        if not self._to_look_at:
            self._to_look_at = list(self._sessions)
        for _ in range(min(LOOKS_PER_TICK, len(self._to_look_at))):
            session_id = self._to_look_at.pop()
            if not self._is_abandoned(session_id, self._sessions[session_id][0]):
                self._remove(session_id)

    def _remove(self, session_id: int) -> None:
        _, host = self._sessions.pop(session_id)
        self._hosts[host] -= 1
        if not self._hosts[host]:
            del self._hosts[host]
