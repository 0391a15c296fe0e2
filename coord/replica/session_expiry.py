"""Decides when a session is overdue, and how old a container or TTL node is.

Each replica regularly reports to the leader which sessions it has heard from. T is a session's
timeout, L is half a tick. A session's *home* is the replica that reported it last. A session
*attaches*, by a logged write, whenever its client connects.

1. A session is overdue when its home sends a report without it, T or more after the last report
   with it. Both times are of the home's clock, so no two clocks are compared. T must have passed on
   the leader's clock, too.
2. When a home has been silent for T + L, its sessions are overdue.
3. A session has no home until a replica that has applied its newest attachment reports it. Replicas
   report a session when it attaches, and all their sessions to each new leader. A session without a
   home is overdue T + 2L after it attached or the epoch began. But a replica that has not applied
   the attachment may still turn out to be the home. So the time counts from the last report of such
   a replica. That adds T at most, because no client waits longer than T to connect.
4. Silence counts only while a client could have been heard. If the leader was paused or had no
   quorum for a time P > L, no client could resume its session anywhere. The leader then shortens
   every silence by 2P: once for the pause, and once more because clients that failed meanwhile have
   backed off. After a long pause, every session has all of T again.
5. Rule 4 also applies to the sessions of a home that was paused: its reports then have a gap.
6. A session that is barred gets all of T again. Reports of its connection still count, because a
   replica that lags goes on answering its pings.
7. Reports of an upgraded local session count even before their replica has applied the upgrade,
   because that replica answers the session's pings meanwhile.

Rule 4 does not simply restart all timeouts: on a machine that often pauses briefly, the sessions of
dead clients would live for ever.
"""

import heapq
from bisect import bisect_left
from collections.abc import Iterable, Iterator
from typing import Final

from coord.frozen import define

PRECISION: Final = 256
"""The age of a write is known to 1/256 of itself."""
NOTES_MAX: Final = 4096
"""The most (zxid, time) pairs that `WriteAges` keeps: enough for years at that precision."""


@define
class _Watched:
    timeout_ms: int
    home: int
    """0: none yet."""
    touched_ms: int
    """The home's time in the last report that listed it; -1: there was none since it attached."""
    heard_ms: int
    """The leader's time when that report arrived."""
    attached_index: int
    """The entry of its newest attachment; 0 if that was before this epoch."""
    look_ms: int


@define
class _Home:
    sent_ms: int
    """The replica's time in its newest report."""
    received_ms: int
    """The leader's time when that report arrived."""
    index: int
    """The last entry that the replica had applied."""


class SessionExpiry:
    """The timeouts of all sessions, as one leader sees them in one epoch."""

    def __init__(self, lease_ms: int) -> None:
        """The leader then calls `attached` for every existing session."""
        self._lease_ms = lease_ms
        self._homes: dict[int, _Home] = {}
        self._sessions: dict[int, _Watched] = {}
        self._due: list[tuple[int, int]] = []

    def attached(self, session: int, timeout_ms: int, now_ms: int, index: int = 0) -> None:
        """Restart the timeout of a session that entry `index` attached; 0: an earlier epoch did."""
        known = self._sessions.get(session)
        look_ms = now_ms + timeout_ms
        if known is not None and known.look_ms <= look_ms:
            look_ms = known.look_ms
        else:
            heapq.heappush(self._due, (look_ms, session))
        self._sessions[session] = _Watched(timeout_ms, 0, -1, now_ms, index, look_ms)

    def barred(self, session: int, timeout_ms: int, now_ms: int, index: int) -> None:
        """Restart the timeout of a session whose access was revoked by log entry `index`."""
        known = self._sessions.get(session)
        self.attached(session, timeout_ms, now_ms, index if known is None else known.attached_index)

    def __contains__(self, session: int) -> bool:
        return session in self._sessions

    def __len__(self) -> int:
        return len(self._sessions)

    def ended(self, session: int) -> None:
        """Forget a session."""
        self._sessions.pop(session, None)

    def reported(
        self, home: int, sent_ms: int, sessions: Iterable[int], now_ms: int, index: int = 0
    ) -> None:
        """Take a report that `home` sent at its time `sent_ms`, with `index` applied."""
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
        """Give a home to the sessions that the leader did not know when this report arrived."""
        for session in sessions:
            watched = self._sessions.get(session)
            if watched is not None and not watched.home and index >= watched.attached_index:
                watched.home = home
                watched.touched_ms = sent_ms
                watched.heard_ms = now_ms

    def _home_was_away(self, home: int, back_ms: int, away_ms: int) -> None:
        """Apply rule 5; `back_ms` is of the home's clock."""
        for watched in self._sessions.values():
            if watched.home == home and watched.touched_ms >= 0:
                watched.touched_ms = min(watched.touched_ms + 2 * away_ms, back_ms)

    def restarted(self, home: int) -> None:
        """Forget a home's clock, because its link is new: only rule 2 applies until it reports.

        The home may have answered its sessions up to its last report, so they count as heard then.
        """
        known = self._homes.get(home)
        for watched in self._sessions.values():
            if watched.home == home:
                watched.touched_ms = -1
                if known is not None:
                    watched.heard_ms = max(watched.heard_ms, known.received_ms)

    def was_away(self, now_ms: int, away_ms: int) -> None:
        """Apply rule 4: the leader is back from a pause, or has a quorum again."""
        for home in self._homes.values():
            home.received_ms = min(home.received_ms + 2 * away_ms, now_ms)
        for watched in self._sessions.values():
            watched.heard_ms = min(watched.heard_ms + 2 * away_ms, now_ms)

    def overdue(self, now_ms: int) -> Iterator[int]:
        """Return the sessions to expire now; each at most once per timeout."""
        while self._due and self._due[0][0] <= now_ms:
            look_ms, session = heapq.heappop(self._due)
            watched = self._sessions.get(session)
            if watched is None or watched.look_ms != look_ms:
                continue
            deadline_ms = self._deadline(watched, now_ms)
            is_overdue = deadline_ms <= now_ms
            if is_overdue:
                # Keep watching: the expiry fails if the session attaches again first.
                deadline_ms = now_ms + watched.timeout_ms
            watched.look_ms = max(deadline_ms, now_ms + 1)
            heapq.heappush(self._due, (watched.look_ms, session))
            if is_overdue:  # last, because the caller may stop iterating here
                yield session

    def _deadline(self, watched: _Watched, now_ms: int) -> int:
        """Return the leader's earliest time at which a session can be overdue."""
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
            # Start the timeout on the home's clock, at its first report since the session attached.
            watched.touched_ms = home.sent_ms
            return now_ms + timeout_ms
        left_ms = timeout_ms - (home.sent_ms - watched.touched_ms)
        if left_ms <= 0:
            return watched.heard_ms + timeout_ms
        return min(home.received_ms + timeout_ms + self._lease_ms, now_ms + left_ms)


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
