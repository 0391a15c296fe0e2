"""Decides when a session is overdue, and how old a container or TTL node is.

T is a session's timeout, and L is the duration of a lease, half a tick (`leases`). A session
*attaches*, by a logged write, whenever its client connects. Each replica regularly *reports* to the
leader which sessions it has heard. `tests/models/sessions.pml` checks rules 1 to 9.

The promise: if a handshake, ping, sync or write that was sent at t succeeds, the session does not
time out before t + T. The leader finds a session overdue only when every connection of that session
is certain to be cut before it gets another reply. So the expiry may be committed and applied
arbitrarily late, and even a deposed leader may still forward it.

A replica

1. answers pings only while it has a lease.
2. lists a session that attaches there, or that it hears, until the leader has echoed a later
   report. Its first report to a leader lists all its living connections. Its first report on a
   new link lists exactly those, and leaves the other sessions to rule 7.
3. cuts a connection that was silent for T, or has waited T for its ATTACH.
4. cuts a connection after 2T/3 without a lease, before it handles any input.

The leader finds a session overdue when no replica has a *claim* on it. It keeps the claims for its
whole epoch, also while it has no quorum:

5. A report that lists the session gives its replica a claim. The claim ends when the replica has
   reported for T without the session (see rule 3), or has been silent for T + L (see rule 4).
6. A replica that has not applied the newest attachment has a claim too, because a client may be
   about to get its session there. By rule 3, that claim can end 2T + 2L after the attachment.
7. A new leader expires no session of an earlier epoch for T + 2L. Its predecessor may echo for L,
   and such a lease holds for another L. A newer session's replica has reported to this leader
   first. Likewise, the claims from a replica's old link last until T after its lease ended.
8. Rules 5 to 7 count a replica's silence only up to the last moment at which no newer leader can
   have existed. That leader might renew the replica's lease.
9. Resuming a session never shortens its timeout, because the client may not get the answer. This
   rule is in `coord.core.operations.sessions`.

The remaining rules only delay an expiry, so that a client has time to resume its session:

10. A session lasts for T after its last report or attachment. Barring it counts as an attachment.
11. Silence counts only while a client could have been heard. If the leader was paused or had no
    quorum for a time P > L, it shortens every silence by 2P: once for the pause, and once more
    because clients that failed meanwhile have backed off. A gap in a replica's reports does the
    same for the sessions that it claims. Restarting all timeouts instead would let the sessions of
    dead clients live for ever on a machine that often pauses briefly.

The rules add up to about 3T for a dead client. If its host dies, new links list its connection for
T more. The last listing gives a claim for T, and rule 7 can add another T. Rules 6 and 7 reach the
same sum. Rule 11 adds twice the time of all stalls to that.

Clocks may drift by 1%. That must never let a connection outlive its claim, since the client could
then go on for as long as its replica lags. Rule 3 and the first end of a claim use the same clock,
the replica's. Rule 4 acts T/3 before the second end. What remains is that the leader measures the T
of the promise on its own clock, and the client allows for that.
"""

import heapq
from bisect import bisect_left
from collections.abc import Iterable, Iterator
from typing import Final

from coord.base.frozen import define

PRECISION: Final = 256
"""The age of a write is known to 1/256 of itself."""
NOTES_MAX: Final = 4096
"""The most (zxid, time) pairs that `WriteAges` keeps: enough for years at that precision."""


@define
class _Watched:
    timeout_ms: int
    attached_index: int
    """An entry at or after its newest attachment."""
    attached_ms: int
    heard_ms: int
    """The leader's time from which rule 10 counts."""
    look_ms: int
    is_inherited: bool
    """Whether the session may have begun in an earlier epoch."""


@define
class _Reporter:
    """What one replica has reported on its present link."""

    sent_ms: int
    """The replica's time in its newest report."""
    received_ms: int
    """The leader's time when that report arrived."""
    index: int
    """The last entry that the replica had applied."""
    claims: dict[int, int]
    """By session: the replica's time in the last report that listed it."""
    unknown: set[int]
    """Sessions of the newest report that the leader does not know: the replica may be ahead."""
    is_link_replaced: bool = False


class SessionExpiry:
    """The timeouts of all sessions, as one leader sees them in one epoch."""

    def __init__(self, lease_ms: int, now_ms: int, last_index: int) -> None:
        """`last_index` ends the log so far. The leader then calls `attached` for every session."""
        self._lease_ms = lease_ms
        self._begun_ms = now_ms
        self._inherited_index = last_index
        self._contact_ms = -1
        self._reporters: dict[int, _Reporter] = {}
        self._sessions: dict[int, _Watched] = {}
        self._due: list[tuple[int, int]] = []

    def attached(self, session: int, timeout_ms: int, now_ms: int, index: int) -> None:
        """Restart the timeout of a session whose newest attachment is at or before `index`."""
        known = self._sessions.get(session)
        look_ms = now_ms + timeout_ms
        if known is not None and known.look_ms <= look_ms:
            look_ms = known.look_ms
        else:
            heapq.heappush(self._due, (look_ms, session))
        is_inherited = index <= self._inherited_index if known is None else known.is_inherited
        self._sessions[session] = _Watched(timeout_ms, index, now_ms, now_ms, look_ms, is_inherited)
        for reporter in self._reporters.values():
            if session in reporter.unknown:
                reporter.claims[session] = reporter.sent_ms

    def attached_index(self, session: int) -> int:
        """Return an entry at or after the one that last attached or barred a session."""
        return self._sessions[session].attached_index

    def __contains__(self, session: int) -> bool:
        return session in self._sessions

    def __len__(self) -> int:
        return len(self._sessions)

    def ended(self, session: int) -> None:
        """Forget a session."""
        self._sessions.pop(session, None)
        for reporter in self._reporters.values():
            reporter.claims.pop(session, None)

    def reported(
        self, replica: int, sent_ms: int, sessions: Iterable[int], now_ms: int, index: int
    ) -> None:
        """Take a report that `replica` sent at its time `sent_ms`, with `index` applied."""
        reporter = self._reporters.get(replica)
        if reporter is not None and reporter.is_link_replaced:
            self._wait_out(reporter, now_ms)
            reporter = None
        if reporter is None:
            reporter = self._reporters[replica] = _Reporter(sent_ms, now_ms, index, {}, set())
        if sent_ms - reporter.sent_ms > self._lease_ms:
            self._replica_was_away(reporter, sent_ms, now_ms)
        reporter.sent_ms, reporter.received_ms, reporter.index = sent_ms, now_ms, index
        reporter.unknown.clear()
        for session in sessions:
            if (watched := self._sessions.get(session)) is None:
                reporter.unknown.add(session)
            else:
                reporter.claims[session] = sent_ms
                watched.heard_ms = now_ms

    def link_replaced(self, replica: int) -> None:
        """Note that a replica may have restarted, so that its next report may have a new clock."""
        if (reporter := self._reporters.get(replica)) is not None:
            reporter.is_link_replaced = True

    def _wait_out(self, reporter: _Reporter, now_ms: int) -> None:
        """Apply rule 7 to an old link: its replica may have died with pings unreported."""
        answered_ms = min(reporter.received_ms + self._lease_ms, now_ms)
        for session, watched in self._sessions.items():
            if self._claim_left_ms(reporter, session, watched, reporter.received_ms) > 0:
                watched.heard_ms = max(watched.heard_ms, answered_ms)

    def _replica_was_away(self, reporter: _Reporter, back_ms: int, now_ms: int) -> None:
        """Apply rule 11 to the sessions that a replica claims; `back_ms` is of its own clock.

        The claims are not extended. A replica that keeps stalling would hold them for ever, even
        those of clients that left it long ago.
        """
        credit_ms = 2 * (back_ms - reporter.sent_ms)
        for session, listed_ms in reporter.claims.items():
            watched = self._sessions[session]
            if reporter.sent_ms - listed_ms < watched.timeout_ms:
                silent_ms = max(0, back_ms - listed_ms - credit_ms)
                watched.heard_ms = max(watched.heard_ms, now_ms - silent_ms)

    def was_away(self, now_ms: int, away_ms: int) -> None:
        """Apply rule 11: the leader is back from a pause, or has a quorum again."""
        for reporter in self._reporters.values():
            reporter.received_ms = min(reporter.received_ms + 2 * away_ms, now_ms)
        for watched in self._sessions.values():
            watched.heard_ms = min(watched.heard_ms + 2 * away_ms, now_ms)

    def overdue(self, now_ms: int, contact_ms: int) -> Iterator[int]:
        """Return the sessions to expire now; each at most once per timeout.

        `contact_ms` is the last time at which certainly no newer leader existed. It falls back when
        a voter's disk is replaced, but what was certain stays so.
        """
        contact_ms = self._contact_ms = max(self._contact_ms, contact_ms)
        while self._due and self._due[0][0] <= now_ms:
            look_ms, session = heapq.heappop(self._due)
            watched = self._sessions.get(session)
            if watched is None or watched.look_ms != look_ms:
                continue
            left_ms = self._left_ms(session, watched, now_ms, contact_ms)
            # Keep watching an overdue session: the expiry fails if it attaches again first.
            watched.look_ms = now_ms + (left_ms if left_ms > 0 else watched.timeout_ms)
            heapq.heappush(self._due, (watched.look_ms, session))
            if left_ms <= 0:  # last, because the caller may stop iterating here
                yield session

    def _left_ms(self, session: int, watched: _Watched, now_ms: int, contact_ms: int) -> int:
        """Return how soon to look at a session again; 0 or less: it is overdue."""
        timeout_ms, lease_ms = watched.timeout_ms, self._lease_ms
        left_ms = watched.heard_ms + timeout_ms - now_ms  # rule 10
        if watched.is_inherited:  # rules 7 and 8
            left_ms = max(left_ms, self._begun_ms + timeout_ms + 2 * lease_ms - contact_ms)
        for reporter in self._reporters.values():
            if_reporting_ms = self._claim_left_ms(reporter, session, watched, contact_ms)
            if_silent_ms = reporter.received_ms + timeout_ms + lease_ms - contact_ms
            left_ms = max(left_ms, min(if_reporting_ms, if_silent_ms))
        return left_ms

    def _claim_left_ms(
        self, reporter: _Reporter, session: int, watched: _Watched, at_ms: int
    ) -> int:
        """Return how long a claim lasts if its replica goes on reporting; 0 or less: no claim."""
        listed_ms = reporter.claims.get(session)
        left_ms = 0 if listed_ms is None else listed_ms + watched.timeout_ms - reporter.sent_ms
        if left_ms <= 0 and reporter.index < watched.attached_index:  # rule 6
            ends_ms = watched.attached_ms + 2 * watched.timeout_ms + 2 * self._lease_ms
            return min(ends_ms - at_ms, self._lease_ms)  # the replica may catch up sooner
        return left_ms


class WriteAges:
    """Remembers when a replica applied which zxid, by its monotonic clock.

    The times in a Stat are the leader's time of day, which can be wrong and then be corrected. TTL
    nodes must not all expire when that clock jumps ahead, nor stay for a day because it was a day
    ahead. Only for writes from before this object was made does the time of day count: their age at
    that moment.
    """

    def __init__(self, zxid: int, wall_ms: int, now_ms: int) -> None:
        self._zxids = [zxid]
        self._seen_ms = [now_ms]
        self._began_wall_ms = wall_ms
        self._ahead_ms = wall_ms - now_ms

    def note(self, zxid: int, time_ms: int, now_ms: int) -> None:
        """Note that `zxid` is applied, and that writes bear times of day up to `time_ms`."""
        self._ahead_ms = max(self._ahead_ms, time_ms - now_ms)
        if zxid > self._zxids[-1]:
            self._zxids.append(zxid)
            self._seen_ms.append(now_ms)
            if len(self._zxids) > NOTES_MAX:
                self._forget_some(now_ms)

    def _forget_some(self, now_ms: int) -> None:
        """Thin out the notes: older ones can be further apart for the same relative precision."""
        seen_ms = self._seen_ms
        kept = [0]
        for place in range(1, len(seen_ms) - 1):
            gap_ms = seen_ms[place + 1] - seen_ms[kept[-1]]
            if gap_ms * PRECISION > now_ms - seen_ms[place]:
                kept.append(place)
        kept.append(len(seen_ms) - 1)
        self._zxids = [self._zxids[place] for place in kept]
        self._seen_ms = [seen_ms[place] for place in kept]

    def latest_ms(self, now_ms: int) -> int:
        """Return the latest time of day that any write so far can bear."""
        return now_ms + self._ahead_ms

    def age_ms(self, zxid: int, time_ms: int, now_ms: int) -> int:
        """Return the least possible age of write `zxid`, whose time of day is `time_ms`."""
        place = bisect_left(self._zxids, zxid)
        if place == 0:
            return now_ms - self._seen_ms[0] + max(0, self._began_wall_ms - time_ms)
        return now_ms - self._seen_ms[place] if place < len(self._zxids) else 0
