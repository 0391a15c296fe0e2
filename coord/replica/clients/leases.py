"""Leases and read barriers: when a replica may answer at once, and when it asks the leader first.

With every heartbeat a replica sends the leader a report that bears the replica's own time h. The
leader *echoes* h, that is, sends it back, only if voters that intersect every election quorum have
recently answered its heartbeats. The replica has a *lease*, and answers its clients' pings, while
now - h <= L, where L is half a tick.

The leader expires the sessions of a silent replica no earlier than T + L after that replica's last
report, where T is the session timeout. So a client whose ping, sent at t, was answered holds its
session until t + T at least. The same is true of an answered write: either it went through the
leader, after a report, or the replica sent it on the fast path while it had a lease.
"""

from typing import Final

from coord.replica.clients.connections import Connection, InFlightRequest

NEVER: Final = -(1 << 62)
Sync = tuple[InFlightRequest, bytes]
"""A request that waits for a read barrier, and the body of its reply."""


class ReplicaLease:
    """The time of this replica's newest report that the leader has echoed."""

    def __init__(self, duration_ms: int) -> None:
        self.duration_ms = duration_ms
        self.echoed_ms = NEVER

    def echo(self, sent_ms: int) -> None:
        """Renew the lease: the leader has echoed the report that was sent at `sent_ms`."""
        self.echoed_ms = max(self.echoed_ms, sent_ms)

    def holds(self, now_ms: int) -> bool:
        """Whether pings may be answered now."""
        return now_ms - self.echoed_ms <= self.duration_ms


class ReadBarriers:
    """The syncs and late pings that wait until this replica has applied all earlier commits.

    A *barrier* is the leader's commit index, as in Raft's ReadIndex. The replica asks for one at a
    time. Syncs that arrive meanwhile wait for the next one, because a barrier covers only what was
    committed before it was asked for.

    A ping is late if it arrives while the replica has no lease. Its reply must wait for proof that
    the session has survived:

    1. The leader echoes a report that was sent after the ping arrived, and so listed its session.
       From then on the leader counts the session as heard.
    2. A barrier passes after that echo. An earlier expiry would have been applied by then, and
       would have cut the connection.
    """

    def __init__(self, start: int) -> None:
        """`start` numbers the replica's process; with it, barrier tokens differ across restarts."""
        self._pings: dict[Connection, InFlightRequest] = {}
        self.waiting: list[Sync] = []
        self._asked: list[Sync] = []
        self._confirmed: list[tuple[int, list[Sync]]] = []
        self._token = start << 32
        self._sent_ms = 0

    def add(self, request: InFlightRequest, body: bytes) -> None:
        """Take a sync; `passed` returns it."""
        self.waiting.append((request, body))

    def add_ping(self, request: InFlightRequest) -> None:
        """Take a late ping. One reply serves all late pings of a connection."""
        self._pings.setdefault(request.connection, request)

    def forget(self, connection: Connection) -> None:
        """Drop the late ping of a closed connection."""
        self._pings.pop(connection, None)

    def tick(self, lease: ReplicaLease, now_ms: int) -> None:
        """Let the late pings that the leader has heard of wait for a barrier."""
        if not self._pings or not lease.holds(now_ms):
            return
        for connection, request in list(self._pings.items()):
            if request.since_ms < lease.echoed_ms:
                del self._pings[connection]
                self.add(request, b"")

    def ask(self, now_ms: int) -> int | None:
        """Return the token of a barrier to ask the leader for now, if any."""
        if self._asked or not self.waiting:
            return None
        self._asked, self.waiting = self.waiting, []
        self._token += 1
        self._sent_ms = now_ms
        return self._token

    def is_lost(self, now_ms: int, after_ms: int) -> bool:
        """Whether the leader has left the question unanswered for more than `after_ms`."""
        return bool(self._asked) and now_ms - self._sent_ms > after_ms

    def ask_again(self) -> None:
        """Withdraw the question, because it may be lost or the leader has changed."""
        self.waiting = self._asked + self.waiting
        self._asked = []

    def confirmed(self, token: int, index: int) -> None:
        """Take the leader's answer: the barrier is at `index`. Old answers are ignored."""
        if token == self._token and self._asked:
            self._confirmed.append((index, self._asked))
            self._asked = []

    def passed(self, applied_index: int) -> list[Sync]:
        """Remove and return the requests whose barrier is applied."""
        done: list[Sync] = []
        while self._confirmed and self._confirmed[0][0] <= applied_index:
            done.extend(self._confirmed.pop(0)[1])
        return done
