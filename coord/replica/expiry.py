"""What has lived for too long: sessions that nobody hears, and znodes with a lifetime.

Which sessions are overdue is kept by the leader, from the reports of all replicas. T is a session's
timeout, L half a tick.

1. A session with a home (the replica that reported it last) is overdue when a report of that home,
   sent T or more after the report that showed it last, shows it no more. Both times are the home's
   own clock, so no two clocks are compared. By this leader's clock T has passed, too.
2. When the home has been silent for T + L, its sessions are overdue.
3. A session has no home until a report shows it that was made with its newest attachment applied:
   replicas report those of all their connections when they attach, and again to each new leader.
   Without a home it is overdue T + 2L after it attached or the term began. Who has not applied the
   attachment yet may turn out to be its home, so that time begins with their last report instead,
   but at most T later: no client waits longer for its connection.
4. Silence counts only against who could have been heard. A leader that stood still, or reached no
   quorum, for a time P > L, heard nobody, and nobody could resume a session anywhere. Then every
   silence is shorter by 2P: it does not count P, and whoever tried in vain meanwhile tries less and
   less often, so gets as much again to come back. After a long pause that is all of T.
5. The same for the sessions of a home that stood still, which shows in the times of its reports.

Rule 4 does not simply begin all silences anew: where a machine stops for a moment now and then, the
sessions of dead clients would live for ever.
"""

import heapq
from bisect import bisect_left
from collections.abc import Iterable, Iterator
from typing import Final

from coord.frozen import define

NO_CLOCK: Final = 1 << 62
"""Later than any time: no report can show that its home stood still since then."""


@define
class _Watched:
    timeout_ms: int
    """Negotiated timeout T."""
    home: int
    """Replica that reported it last; 0: none yet."""
    touched_ms: int
    """The home's clock in the report that showed it last; -1: no report since it attached."""
    heard_ms: int
    """This leader's clock at that moment."""
    attached_index: int
    """Entry of its newest attachment, or 0 when that was before this term."""
    look_ms: int
    """When it is to be looked at next."""


@define
class _Home:
    sent_ms: int
    """The replica's clock in its newest report."""
    received_ms: int
    """This leader's clock when that report came."""
    index: int
    """Newest entry that it had applied."""


class SessionExpiry:
    """One leader's term of watching sessions."""

    def __init__(self, lease_ms: int) -> None:
        """`attached` then names all sessions that exist."""
        self._lease_ms = lease_ms
        self._homes: dict[int, _Home] = {}
        self._sessions: dict[int, _Watched] = {}
        self._due: list[tuple[int, int]] = []

    def attached(self, session: int, timeout_ms: int, now_ms: int, index: int = 0) -> None:
        """A session was opened or resumed by this entry; 0: it was there when the term began."""
        known, look_ms = self._sessions.get(session), now_ms + timeout_ms
        if known is not None and known.look_ms <= look_ms:
            look_ms = known.look_ms
        else:
            heapq.heappush(self._due, (look_ms, session))
        self._sessions[session] = _Watched(timeout_ms, 0, -1, now_ms, index, look_ms)

    def __contains__(self, session: int) -> bool:
        return session in self._sessions

    def __len__(self) -> int:
        return len(self._sessions)

    def ended(self, session: int) -> None:
        """A session was closed or expired."""
        self._sessions.pop(session, None)

    def reported(
        self, home: int, sent_ms: int, sessions: Iterable[int], now_ms: int, index: int = 0
    ) -> None:
        """A report of `home`, sent at its `sent_ms` when it had applied `index`, shows these."""
        known = self._homes.get(home)
        if known is not None and sent_ms - known.sent_ms > self._lease_ms:
            self._home_was_away(home, sent_ms, sent_ms - known.sent_ms)
        self._homes[home] = _Home(sent_ms, now_ms, index)
        for session in sessions:
            watched = self._sessions.get(session)
            if watched is not None and index >= watched.attached_index:
                watched.home = home
                watched.touched_ms = sent_ms
                watched.heard_ms = now_ms

    def caught_up(
        self, home: int, sent_ms: int, sessions: Iterable[int], now_ms: int, index: int
    ) -> None:
        """What this report had applied is applied here, too: who attached by that has its home."""
        for session in sessions:
            watched = self._sessions.get(session)
            if watched is not None and not watched.home and index >= watched.attached_index:
                watched.home, watched.touched_ms, watched.heard_ms = home, sent_ms, now_ms

    def _home_was_away(self, home: int, back_ms: int, away_ms: int) -> None:
        """A home did not run for a while, and is back, by its own clock (rule 5)."""
        for watched in self._sessions.values():
            if watched.home == home and watched.touched_ms >= 0:
                watched.touched_ms = min(watched.touched_ms + 2 * away_ms, back_ms)

    def restarted(self, home: int) -> None:
        """A link is new, so a clock may be, too: only silence counts until it reports.

        Up to its last report it may have heard its sessions, and answered them, without a word of
        that to us.
        """
        known = self._homes.get(home)
        if known is not None:
            known.sent_ms = NO_CLOCK
        for watched in self._sessions.values():
            if watched.home == home:
                watched.touched_ms = -1
                if known is not None:
                    watched.heard_ms = max(watched.heard_ms, known.received_ms)

    def was_away(self, now_ms: int, away_ms: int) -> None:
        """This leader is back after a time in which it could hear, or do, nothing (rule 4)."""
        for home in self._homes.values():
            home.received_ms = min(home.received_ms + 2 * away_ms, now_ms)
        for watched in self._sessions.values():
            watched.heard_ms = min(watched.heard_ms + 2 * away_ms, now_ms)

    def overdue(self, now_ms: int) -> Iterator[int]:
        """The sessions to expire now, each given once a timeout at most."""
        while self._due and self._due[0][0] <= now_ms:
            look_ms, session = heapq.heappop(self._due)
            watched = self._sessions.get(session)
            if watched is None or watched.look_ms != look_ms:
                continue
            deadline_ms = self._deadline(watched, now_ms)
            is_overdue = deadline_ms <= now_ms
            if is_overdue:
                # It may be refused at apply (a newer attachment), so it stays watched.
                deadline_ms = now_ms + watched.timeout_ms
            watched.look_ms = max(deadline_ms, now_ms + 1)
            heapq.heappush(self._due, (watched.look_ms, session))
            if is_overdue:  # last: the caller may leave the rest for later
                yield session

    def _deadline(self, watched: _Watched, now_ms: int) -> int:
        """The earliest time, by this leader's clock, at which the session may be overdue."""
        timeout_ms = watched.timeout_ms
        if watched.home == 0:
            attached = watched.attached_index
            behind = [home.received_ms for home in self._homes.values() if home.index < attached]
            since_ms = max([watched.heard_ms, *behind])
            since_ms = min(since_ms, watched.heard_ms + timeout_ms)
            return since_ms + timeout_ms + 2 * self._lease_ms
        home = self._homes.get(watched.home)
        if home is None or (watched.touched_ms < 0 and home.received_ms <= watched.heard_ms):
            return watched.heard_ms + timeout_ms + 2 * self._lease_ms
        if watched.touched_ms < 0:
            # The first report since it attached fixes the home's clock.
            watched.touched_ms = home.sent_ms
            return now_ms + timeout_ms
        left_ms = timeout_ms - (home.sent_ms - watched.touched_ms)
        if left_ms <= 0:
            return watched.heard_ms + timeout_ms
        return min(home.received_ms + timeout_ms + self._lease_ms, now_ms + left_ms)


NOTES_MAX: Final = 4096
"""Enough for years at the precision below."""
PRECISION: Final = 256
"""An age is known to this part of itself."""


class WriteAges:
    """One replica's memory of when it applied what, by a clock that nobody sets.

    The times in a Stat are the time of day of who led then. That clock may be wrong, and set right.
    What has a lifetime, as TTL nodes, must not go all at once when it jumps ahead, nor stay for a
    day when it was written while the clock was a day ahead. So each replica remembers when it saw
    which zxid, by its own clock since boot. Only of what is older than this memory the time of day
    tells the age, as it was when the memory began.
    """

    def __init__(self, zxid: int, wall_ms: int, now_ms: int) -> None:
        """Others, or an earlier process, have made the state up to this zxid."""
        self._zxids, self._seen_ms = [zxid], [now_ms]
        self._began_wall_ms = wall_ms
        self._ahead_ms = wall_ms - now_ms

    def note(self, zxid: int, time_ms: int, now_ms: int) -> None:
        """So much is applied by now, and bears times of day up to this one."""
        self._ahead_ms = max(self._ahead_ms, time_ms - now_ms)
        if zxid > self._zxids[-1]:
            self._zxids.append(zxid)
            self._seen_ms.append(now_ms)
            if len(self._zxids) > NOTES_MAX:
                self._forget_some(now_ms)

    def _forget_some(self, now_ms: int) -> None:
        """The older things are, the fewer notes tell their age as precisely."""
        seen_ms, kept = self._seen_ms, [0]
        for place in range(1, len(seen_ms) - 1):
            gap_ms = seen_ms[place + 1] - seen_ms[kept[-1]]
            if gap_ms * PRECISION > now_ms - seen_ms[place]:
                kept.append(place)
        kept.append(len(seen_ms) - 1)
        self._zxids = [self._zxids[place] for place in kept]
        self._seen_ms = [seen_ms[place] for place in kept]

    def latest_ms(self, now_ms: int) -> int:
        """The latest time of day that anything written by now may bear."""
        return now_ms + self._ahead_ms

    def age_ms(self, zxid: int, time_ms: int, now_ms: int) -> int:
        """For how long something has been there, at least, that was written as `zxid`.

        `time_ms` is the time of day that it bears.
        """
        place = bisect_left(self._zxids, zxid)
        if place == 0:
            return now_ms - self._seen_ms[0] + max(0, self._began_wall_ms - time_ms)
        return now_ms - self._seen_ms[place] if place < len(self._zxids) else 0
