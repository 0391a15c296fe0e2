"""Leases and read barriers: when a replica may answer at once, and when it asks the leader first.

With every heartbeat a replica sends the leader a report that bears the replica's own time h. The
leader *echoes* h, that is, sends it back, only if voters that intersect every election quorum have
recently answered its heartbeats. The replica has a *lease*, and answers its clients' pings, while
now - h <= L, where L is half a tick.

A ping that arrives without a lease waits for the next one. `coord.core.replica.session_expiry`
shows why the reply then proves that the session lives, however far the replica's log lags.
"""

from typing import Final

from coord.core.consensus.read_pacing import next_confirmation_ms
from coord.core.replica.clients.connections import InFlightRequest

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


class _BarrierInFlight:
    """A request for a barrier, and the syncs that arrived before it was sent."""

    def __init__(self, token: int, sent_ms: int, syncs: list[Sync]) -> None:
        self.token = token
        self.sent_ms = sent_ms
        self.syncs = syncs


class ReadBarriers:
    """The syncs that wait until this replica has applied all earlier commits.

    A *barrier* is the leader's commit index, as in Raft's ReadIndex. It covers only what was
    committed before it was asked for, so a sync that arrives later needs another one. The replica
    asks for that when all earlier requests are answered, or after a short gap (`read_pacing`).

    A sync that is parked behind other requests of its connection *reserves* a barrier on arrival.
    Otherwise the syncs of threads that share a client would take one round trip after another.
    """

    def __init__(self, start: int) -> None:
        """`start` numbers the replica's process; with it, barrier tokens differ across restarts."""
        self.waiting: list[Sync] = []
        self._asked: list[_BarrierInFlight] = []
        self._confirmed: list[tuple[int, _BarrierInFlight]] = []
        self._token = self._reserved_token = self._passed_token = start << 32

    @property
    def is_wanted(self) -> bool:
        """Whether a sync is waiting for a read barrier that has not been requested yet."""
        return bool(self.waiting) or self._reserved_token > self._token

    def reserve(self) -> int:
        """Reserve the next read barrier for a sync that arrives now, and return its token."""
        self._reserved_token = self._token + 1
        return self._reserved_token

    def has_passed(self, token: int) -> bool:
        """Whether this replica has applied the log up to the read barrier with this token."""
        return token <= self._passed_token

    def add(self, request: InFlightRequest, body: bytes, reserved: int | None = None) -> None:
        """Queue a sync behind its reserved read barrier, or otherwise behind the next one."""
        if reserved is not None:
            for question in [each for _, each in self._confirmed] + self._asked:
                if question.token >= reserved:
                    question.syncs.append((request, body))
                    return
        self.waiting.append((request, body))

    def ask_due_ms(self, now_ms: int) -> int:
        """Return the earliest time at which to request another read barrier from the leader."""
        if not self._asked:
            return now_ms
        return next_confirmation_ms(self._asked[0].sent_ms, self._asked[-1].sent_ms)

    def ask(self, now_ms: int) -> int | None:
        """Return the token of a barrier to ask the leader for now, if any."""
        if not self.is_wanted or now_ms < self.ask_due_ms(now_ms):
            return None
        self._token += 1
        self._asked.append(_BarrierInFlight(self._token, now_ms, self.waiting))
        self.waiting = []
        return self._token

    def is_lost(self, now_ms: int, after_ms: int) -> bool:
        """Whether the leader has left a barrier request unanswered for more than `after_ms`."""
        return bool(self._asked) and now_ms - self._asked[0].sent_ms > after_ms

    def ask_again(self) -> None:
        """Requeue the syncs of all unanswered requests, after a timeout or a leader change."""
        self.waiting = [sync for question in self._asked for sync in question.syncs] + self.waiting
        self._asked = []

    def confirmed(self, token: int, index: int) -> None:
        """Handle the leader's answer: the barrier is at `index`. Old answers are ignored.

        The answer also serves all earlier requests, whose syncs arrived earlier still. So
        barriers pass in the order of their tokens, even if an answer is lost.
        """
        while self._asked and self._asked[0].token <= token <= self._token:
            self._confirmed.append((index, self._asked.pop(0)))

    def passed(self, applied_index: int) -> list[Sync]:
        """Remove and return the requests whose barrier is applied."""
        done: list[Sync] = []
        while self._confirmed and self._confirmed[0][0] <= applied_index:
            _, question = self._confirmed.pop(0)
            self._passed_token = question.token
            done.extend(question.syncs)
        return done
