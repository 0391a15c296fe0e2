"""Sends clients from a replica that lags to the other replicas. `lag` decides when.

1. A replica that trails turns a resuming client away, also one that already waits for its ATTACH.
   That write can take longer to arrive here than a holder may wait.
2. A client that returns within its session's timeout has found no better replica, and may wait. It
   can take seconds to return, if it backs off or dials a dead host. But a client that has seen a
   newer zxid was served elsewhere meanwhile, and is turned away once more. A local session is not
   turned away: no other replica knows it, and it needs no write.
3. A replica that is far behind, or lags with a stalled log, accepts no client. It closes the
   connections of its sessions over SPREAD_MS: each client resumes by a write, and together they
   must not flood the leader.
4. Closing ends no session. The replica closes the whole socket, so it never sees the client's own
   close, which `release_on_crash` would take for a crash.
"""

from collections.abc import Iterable
from itertools import islice
from typing import Final

from coord.core.replica.clients.connections import Connection, SessionActivity
from coord.core.replica.clients.local_sessions import LocalSessions
from coord.core.replica.clients.refusal_log import RefusalLog

SPREAD_MS: Final = 5000
TRAILS: Final = (
    "clients are sent to other replicas: a committed entry is slow to arrive here. If this recurs,"
    " check the link to the leader, and the size of the values"
)
FAR_BEHIND: Final = (
    "all clients are sent to other replicas: this one is far behind the leader. It takes clients"
    " again when it has caught up; do not restart it. Check its disk, its link to the leader, and"
    " its load"
)


class LagRefusals:
    """The clients that one replica refuses because of its lag."""

    def __init__(
        self, activity: SessionActivity, local: LocalSessions, refusals: RefusalLog
    ) -> None:
        self._activity = activity
        self._local = local
        self._refusals = refusals
        self._turns_away = False
        self._sends_away = False
        self._may_wait_until_ms: dict[tuple[int, int], int] = {}
        """By session and zxid: the clients that were turned away (rule 2); oldest first."""
        self._sending_since_ms = self._to_send = self._sent = 0
        """When rule 3 began to apply, the sessions here then, and how many were sent away since."""

    def refuses(self, connection: Connection, session_id: int, now_ms: int) -> bool:
        """Close a connection that asks for a session, if it must try elsewhere; tell whether."""
        if self._sends_away:
            self._refusals.turn_away(connection, FAR_BEHIND)
            return True
        if not (self._turns_away and session_id) or session_id in self._local:
            return False
        client = session_id, connection.resumed_zxid
        if client in self._may_wait_until_ms:
            return False  # rule 2
        self._may_wait_until_ms[client] = now_ms + connection.timeout_ms
        self._refusals.turn_away(connection, TRAILS)
        return True

    def tick(
        self, connections: Iterable[Connection], now_ms: int, *, turns_away: bool, sends_away: bool
    ) -> None:
        """Take the decisions of `lag`, and close the connections that are due."""
        has_worsened = turns_away > self._turns_away or sends_away > self._sends_away
        if sends_away and not self._sends_away:
            self._sending_since_ms = now_ms
            self._to_send = max(1, len(self._activity.connections))
            self._sent = 0
        self._turns_away = turns_away
        self._sends_away = sends_away
        while self._may_wait_until_ms:
            client, until_ms = next(iter(self._may_wait_until_ms.items()))
            if now_ms <= until_ms:
                break
            del self._may_wait_until_ms[client]
        if has_worsened:
            for connection in connections:
                if connection.queue and not (connection.session_id or connection.ending):
                    self.refuses(connection, connection.resumed_id, now_ms)
        if sends_away:
            self._send_some_away(now_ms)

    def _send_some_away(self, now_ms: int) -> None:
        due = 1 + self._to_send * (now_ms - self._sending_since_ms) // SPREAD_MS
        staying = (each for each in self._activity.connections.values() if not each.ending)
        for connection in list(islice(staying, due - self._sent)):
            self._refusals.turn_away(connection, FAR_BEHIND)
            self._sent += 1
