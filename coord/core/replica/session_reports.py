"""Reports and echoes: how the leader learns which sessions live, and renews the replicas' leases.

Every replica, the leader included, *reports* the sessions that it has heard, a checksum of its
state (the *digest*) and the room on its disks. The leader answers with an *echo*, which
renews the replica's *lease* to answer pings (`leases`). The leader also expires overdue sessions
(`session_expiry`), and deletes (*reaps*) containers and TTL nodes.
"""

from collections.abc import Callable
from functools import partial
from itertools import islice
from typing import Final

from coord.core.consensus import checks
from coord.core.consensus.epochs import owner_of
from coord.core.consensus.node import Node
from coord.core.operations.machine import StateMachine
from coord.core.operations.sessions import ExpireRequest, Internal, ReapRequest
from coord.core.replica.bans import Bans, is_banned
from coord.core.replica.clients.connections import SessionActivity
from coord.core.replica.clients.leases import ReplicaLease
from coord.core.replica.clients.local_sessions import home_of
from coord.core.replica.clients.origin import Origin
from coord.core.replica.disk_reserve import DiskReserve
from coord.core.replica.messages import Echo, Report
from coord.core.replica.peers.divergence import WAIT_MS, DivergenceCheck, StateDiffersError
from coord.core.replica.session_expiry import SessionExpiry, WriteAges
from coord.core.replica.timekeeper import Timekeeper
from coord.core.state.store import SumCheck
from coord.core.state.ttl_and_containers import reapable

REAP_EVERY_MS: Final = 1000
REAPED_AT_ONCE: Final = 1000
CONTAINERS_EVERY_MS: Final = 60_000
"""Empty containers are reaped this rarely, as in ZooKeeper: many, such as a lock's, are used again
soon, and not every program creates them anew."""
EXPIRED_AT_ONCE: Final = 500
"""At most this many expiries are pending: when a whole rack fails, other clients can still
write."""
EXPIRED_AT_LEAST: Final = 50
"""Expiries in one tick, however many other writes are pending."""
DIGESTS_KEPT: Final = 4096
"""The leader can compare a report that is up to this many entries behind."""


class Leadership:
    """What a leader has learnt from the reports of its epoch.

    This outlasts a time without a quorum. Followers may not notice such a time, and would not list
    their connections again. Beginning anew would also restart the timeouts of dead sessions.
    """

    def __init__(self, epoch: int, lease_ms: int, now_ms: int, last_index: int) -> None:
        self.epoch = epoch
        self.expiry = SessionExpiry(lease_ms, now_ms, last_index)
        self.divergence = DivergenceCheck()
        self.reports: dict[int, tuple[int, Report]] = {}
        """The newest report of each replica, and when it arrived."""
        self.early: dict[int, Report] = {}
        """By replica: a report of entries that the leader has not applied yet. Its echo waits."""


class SessionTracker:
    """Makes one replica's reports and takes the echoes; while it leads, answers all reports."""

    def __init__(
        self,
        node: Node,
        origin: Origin,
        lease: ReplicaLease,
        disk_reserve: DiskReserve,
        activity: SessionActivity,
        wall_ms: Callable[[], int],
    ) -> None:
        self._node = node
        self._origin = origin
        self._lease = lease
        self._disk_reserve = disk_reserve
        self._activity = activity
        self._wall_ms = wall_ms
        self._bans = Bans(origin)
        self._reaper = Reaper(origin)
        self.timekeeper = Timekeeper(origin)
        self._leadership: Leadership | None = None
        self.are_writes_quick = False
        """What this replica's echoes say of the writes while it leads (`lag`)."""
        self._led_since_ms = 0
        self._leader_ahead_ms = 0
        """The leader's time of day minus this replica's monotonic time."""
        self._applied_index = 0
        self._digests: dict[int, int] = {}
        self._sum_check = SumCheck.PENDING
        """What this replica has last reported about its tree."""
        self._withheld_since_ms = -1
        """When this leader was first asked for a snapshot of its stale tree; -1: not yet."""
        self._unechoed: dict[int, int] = {}
        """By session: when the first report after its last request was sent, until its echo."""

    def applied(self, index: int, machine: StateMachine, now_ms: int) -> None:
        """Keep the digest after an entry, and restart the timeouts of the sessions it attached."""
        self._applied_index = index
        self._digests[index] = machine.digest
        self._digests.pop(index - DIGESTS_KEPT, None)
        self._reaper.applied(machine.time_ms)
        if not self._activity.attached:
            return
        if self._leadership is not None:
            for session in self._activity.attached:
                if (known := machine.session(session)) is not None:
                    self._leadership.expiry.attached(session, known.timeout_ms, now_ms, index)
        self._activity.attached.clear()

    def installed(self, index: int) -> None:
        """Begin with the state after entry `index`, from the disk or from a snapshot."""
        self._reaper.forget_ages()
        self._applied_index = index
        self._digests.clear()

    def led_by(self, leader: int, machine: StateMachine, now_ms: int) -> None:
        """Take a new leader, or 0. The next report lists all sessions that are connected here."""
        node = self._node
        self._forget_if_deposed()
        self._led_since_ms = now_ms
        self._withheld_since_ms = -1
        if self._leadership is not None:
            return  # this leader has only lost or regained its quorum
        if leader == self._origin.replica:
            lease_ms = self._lease.duration_ms
            self._leadership = Leadership(node.epoch, lease_ms, now_ms, node.last_index)
            self._watch_all(self._leadership.expiry, machine, now_ms)
        self._activity.hear_all(now_ms)

    def _forget_if_deposed(self) -> None:
        """Drop the leadership of a past epoch. Without a quorum, no `led_by` tells of its end."""
        node, leadership = self._node, self._leadership
        if leadership is None:
            return
        if node.epoch != leadership.epoch or node.leader != self._origin.replica:
            self._leadership = None

    def link_renewed(self, peer: int, now_ms: int) -> None:
        """Forget a peer's clock and state: it may have restarted. A leader forgets ours, too."""
        self._bans.linked.add(peer)
        if peer == owner_of(self._node.epoch):
            # Rule 7 of `session_expiry` covers what was heard before. Links that carry a report
            # but never its echo would otherwise keep the sessions of former clients for ever.
            self._unechoed.clear()
            self._activity.heard.clear()
            self._activity.hear_all(now_ms)
        if self._leadership is not None:
            self._leadership.divergence.forget(peer)
            self._leadership.early.pop(peer, None)
            self._leadership.expiry.link_replaced(peer)

    def link_lost(self, peer: int) -> None:
        """Note that nothing more can arrive from a peer before its next link."""
        self._bans.linked.discard(peer)

    def tick(self, machine: StateMachine, now_ms: int) -> None:
        """Note the ages of recent writes; a leader with a quorum also reaps and expires."""
        self._forget_if_deposed()
        leadership = self._leadership
        leads = leadership is not None and self._node.established
        has_lease = self._lease.holds(now_ms)
        self._disk_reserve.members = 1 + len(self._node.membership.others)
        if not has_lease:
            self._disk_reserve.end_allowance()
        if self._reaper.is_due(now_ms, has_lease=has_lease):
            wall_ms = self.leaders_time_ms(now_ms)
            self._reaper.tick(machine, wall_ms, now_ms, leads=leads)
        if now_ms >= self.timekeeper.next_poll_ms:
            self.timekeeper.poll(machine, now_ms, leads=leads)
        if leadership is None:
            self._activity.ended.clear()
            return
        self._watch_all(leadership.expiry, machine, now_ms)
        # Without a lease, the leader may be back from a pause that it has not noticed yet.
        if leads and has_lease:
            self._expire(leadership, machine, now_ms)

    # --------------------------------------------------------------------------- every replica

    def take_report(
        self, machine: StateMachine, now_ms: int, idle_ms: int, *, is_behind: bool = False
    ) -> Report:
        """Return the next report.

        It lists the sessions heard since the last one, and again those of reports without an echo:
        such a report may be lost, and its sessions would expire too early.
        """
        for session in self._activity.heard:
            self._unechoed[session] = now_ms
        self._activity.heard.clear()
        self._sum_check = machine.store.sum_check()
        return Report(
            now_ms,
            tuple(self._unechoed),
            index=self._applied_index,
            digest=machine.digest,
            is_short=self._disk_reserve.is_short,
            idle_ms=idle_ms,
            room_bytes=self._disk_reserve.room_bytes,
            settled_index=self._bans.settled_index(self._applied_index),
            sum_check=int(self._sum_check),
            is_behind=is_behind,
        )

    def echoed(self, echo: Echo, now_ms: int) -> None:
        """Renew the lease by the leader's echo; raises StateDiffersError."""
        away_ms = echo.sent_ms - self._lease.echoed_ms
        if self._leadership is not None and away_ms > self._lease.duration_ms:
            self._leadership.expiry.was_away(now_ms, away_ms)
        self._lease.echo(echo.sent_ms)
        self._leader_ahead_ms = echo.time_ms - now_ms
        self._note_room(echo, now_ms)
        listed = self._unechoed.items()
        self._unechoed = {each: first_ms for each, first_ms in listed if first_ms > echo.sent_ms}
        if echo.differs_at and self._sum_check is SumCheck.WRONG:
            raise StateDiffersError(
                f"the tree of replica {self._origin.replica} is stale, so its znodes are discarded"
                " (check its disk, which has probably lost a write)"
            )
        if echo.differs_at:
            raise StateDiffersError(
                f"the state of replica {self._origin.replica} differs from the leader's after entry"
                f" {echo.differs_at}, so its znodes are discarded (check its memory and disk; if"
                " they are sound, report a bug in coord)"
            )

    def _note_room(self, echo: Echo, now_ms: int) -> None:
        """Pass on what the leader says of the disks (rules 1 and 7 of `disk_reserve`)."""
        self._disk_reserve.told(
            is_ensemble_short=echo.is_short,
            room_bytes=echo.room_bytes,
            is_leader_new=now_ms - self._led_since_ms < self._lease.duration_ms,
        )
        membership = self._node.membership
        is_dispensable = checks.has_room(membership, set(membership.other_voters))
        if not (is_dispensable and self._lease.holds(now_ms)):
            self._disk_reserve.end_allowance()

    def has_lease(self, now_ms: int) -> bool:
        """Whether the lease is valid and from the present leader, whose time came with it."""
        return self._lease.echoed_ms >= self._led_since_ms and self._lease.holds(now_ms)

    def leaders_time_ms(self, now_ms: int) -> int:
        """Return the leader's time of day, or slightly less.

        On the fast path, followers make entries too, and stamp them with this time. Clients that
        compare the times of two znodes must not see two clocks.
        """
        return now_ms + self._leader_ahead_ms if self._leadership is None else self._wall_ms()

    # ------------------------------------------------------------------------------ the leader

    def reported(self, peer: int, report: Report, now_ms: int) -> Echo | None:
        """Take a report and return its echo, if any; raises StateDiffersError."""
        leadership = self._leadership
        if leadership is None:
            return None
        sessions = report.sessions or ()
        leadership.expiry.reported(peer, report.sent_ms, sessions, now_ms, report.index)
        leadership.reports[peer] = now_ms, report
        if report.index > self._applied_index:
            # The report may list sessions that the leader does not know yet, so the replica must
            # go on listing them. It is echoed later, not dropped: on the fast path, followers can
            # be ahead all the time and still need leases.
            leadership.early.setdefault(peer, report)
            return None
        return self._echo(leadership, peer, report, now_ms)

    def reported_behind(self) -> set[int]:
        """Return the replicas whose newest reports say that they are behind."""
        reports = {} if self._leadership is None else self._leadership.reports
        return {peer for peer, (_at_ms, report) in reports.items() if report.is_behind}

    def caught_up(self, now_ms: int) -> list[tuple[int, Echo]]:
        """Return the echoes of the early reports that the leader has caught up with."""
        leadership = self._leadership
        echoes: list[tuple[int, Echo]] = []
        if leadership is None or not leadership.early:
            return echoes
        for peer, report in list(leadership.early.items()):
            if report.index > self._applied_index:
                continue
            del leadership.early[peer]
            if (echo := self._echo(leadership, peer, report, now_ms)) is not None:
                echoes.append((peer, echo))
        return echoes

    def _echo(self, leadership: Leadership, peer: int, report: Report, now_ms: int) -> Echo | None:
        if not self._node.established:
            return None
        if peer != self._origin.replica:
            self._compare(leadership, peer, report, now_ms)
        since_ms = now_ms - self._lease.duration_ms
        if self._node.contact_ms < since_ms:
            return None
        differs_at = leadership.divergence.wrong.get(peer, 0)
        if report.sum_check == SumCheck.WRONG and self._may_reload(leadership, peer, now_ms):
            differs_at = differs_at or report.index
        return Echo(
            report.sent_ms,
            differs_at=differs_at,
            is_short=self._is_ensemble_short(leadership, since_ms),
            time_ms=self._wall_ms(),
            room_bytes=self._quorum_room_bytes(leadership, since_ms),
            are_writes_quick=self.are_writes_quick,
        )

    def _may_reload(self, leadership: Leadership, peer: int, now_ms: int) -> bool:
        """Apply rule D8 of `divergence` to a replica with a stale tree."""
        voters, reports = self._node.membership.other_voters, leadership.reports
        if self._sum_check is not SumCheck.RIGHT or peer not in voters:
            return self._sum_check is SumCheck.RIGHT
        others = {it: reports[it][1] if it in reports else None for it in voters if it != peer}
        return leadership.divergence.take_turn(peer, others, now_ms - self._led_since_ms)

    def may_send_tree(self, receiver: int, machine: StateMachine, now_ms: int) -> bool:
        """Apply rule D7 of `divergence`. The other voters first get WAIT_MS to report."""
        if machine.store.sum_check() is not SumCheck.WRONG:
            return True
        if self._withheld_since_ms < 0:
            self._withheld_since_ms = now_ms
        if self._leadership is not None:
            for peer, (at_ms, report) in self._leadership.reports.items():
                is_third = peer != receiver and peer in self._node.membership.other_voters
                is_in_log = report.index >= max(1, self._node.base_index)
                has_tree = is_in_log and at_ms >= now_ms - self._lease.duration_ms
                if is_third and has_tree and report.sum_check in (SumCheck.PENDING, SumCheck.RIGHT):
                    return False
        return now_ms - self._withheld_since_ms >= WAIT_MS

    def _compare(self, leadership: Leadership, peer: int, report: Report, now_ms: int) -> None:
        """Compare a peer's digest with the leader's; raises StateDiffersError if outvoted."""
        divergence = leadership.divergence
        divergence.sums[peer] = report.sum_check
        own = self._digests.get(report.index)
        if not report.index:
            divergence.forget(peer)
        elif own is not None:
            divergence.compared(peer, report.index, agrees=own == report.digest)
        in_contact = {
            other
            for other, (at_ms, last) in leadership.reports.items()
            if at_ms >= now_ms - self._lease.duration_ms and last.index
        }
        in_contact.discard(self._origin.replica)
        voters = self._node.membership.voters
        if index := divergence.judge(in_contact, now_ms, own=self._sum_check, voters=voters):
            raise StateDiffersError(
                f"the state of replica {self._origin.replica}, the leader, differs from those of"
                f" most others after entry {index}, so its znodes are discarded (check its memory"
                " and disk; if they are sound, report a bug in coord)"
            )

    def _is_ensemble_short(self, leadership: Leadership, since_ms: int) -> bool:
        """Whether full disks leave no replication quorum among the voters heard since `since_ms`.

        A leader that has only just got its quorum counts all voters as heard. If no disk is full,
        the answer is False.
        """
        is_any_short = False
        with_room: set[int] = set()
        for voter in self._node.membership.voters:
            at_ms, report = leadership.reports.get(voter, (self._led_since_ms, None))
            if max(at_ms, self._led_since_ms) < since_ms:
                continue
            if report is not None and report.is_short:
                is_any_short = True
            else:
                with_room.add(voter)
        return is_any_short and not checks.has_room(self._node.membership, with_room)

    def _quorum_room_bytes(self, leadership: Leadership, since_ms: int) -> int:
        """Return the free disk space that all voters of the best replication quorum have.

        Voters without a recent report are ignored, because they store no writes. 0 means unknown.
        """
        rooms = [
            (self._disk_reserve.left_of(report.room_bytes, report.index), peer)
            for peer, (at_ms, report) in leadership.reports.items()
            if at_ms >= since_ms
        ]
        with_room: set[int] = set()
        for room_bytes, peer in sorted(rooms, reverse=True):
            with_room.add(peer)
            if checks.has_room(self._node.membership, with_room):
                return room_bytes
        return min(rooms)[0] if rooms else 0

    def _expire(self, leadership: Leadership, machine: StateMachine, now_ms: int) -> None:
        expiry = leadership.expiry
        room = max(EXPIRED_AT_LEAST, EXPIRED_AT_ONCE - len(self._origin.pending))
        for session in islice(expiry.overdue(now_ms, self._node.contact_ms), room):
            known = machine.session(session)
            if known is None:
                expiry.ended(session)
            elif not (
                is_banned(session, machine)
                and self._ban_lasts(leadership, session, known.timeout_ms, now_ms)
            ):
                self._origin.submit(Internal.EXPIRE, ExpireRequest(session, known.attachment))

    def _ban_lasts(
        self, leadership: Leadership, session: int, timeout_ms: int, now_ms: int
    ) -> bool:
        home = home_of(session)
        at_ms, report = leadership.reports.get(home, (self._led_since_ms, None))
        is_silent = now_ms - at_ms > timeout_ms + self._lease.duration_ms
        ban_index = leadership.expiry.attached_index(session)
        return self._bans.lasts(home, ban_index, report, is_silent=is_silent)

    def _watch_all(self, expiry: SessionExpiry, machine: StateMachine, now_ms: int) -> None:
        """Let `expiry` watch exactly the sessions of the state."""
        for session in self._activity.ended:
            expiry.ended(session)
        self._activity.ended.clear()
        if len(expiry) != len(machine.expirable):
            for session in machine.expirable:
                known = machine.session(session)
                if session not in expiry and known is not None:
                    expiry.attached(session, known.timeout_ms, now_ms, self._applied_index)


class Reaper:
    """Tracks the ages of writes; at the leader, deletes due containers and TTL nodes."""

    def __init__(self, origin: Origin) -> None:
        self._origin = origin
        self._ages: WriteAges | None = None
        self._latest_ms = 0
        """The latest time of day among the entries since the last tick."""
        self._ticked_ms = self._containers_due_ms = 0

    def applied(self, time_ms: int) -> None:
        """Note the time of day that an entry bears."""
        self._latest_ms = max(self._latest_ms, time_ms)

    def forget_ages(self) -> None:
        """Begin anew with another state."""
        self._ages = None

    def is_due(self, now_ms: int, *, has_lease: bool) -> bool:
        """Whether to call `tick`. The first waits for a lease: old entries may be replaying."""
        return has_lease if self._ages is None else now_ms - self._ticked_ms >= REAP_EVERY_MS

    def tick(self, machine: StateMachine, wall_ms: int, now_ms: int, *, leads: bool) -> None:
        """Note what is applied by now, and reap if this replica leads."""
        if self._ages is None:
            self._ages = WriteAges(machine.zxid, wall_ms, now_ms)
            return
        self._ticked_ms = now_ms
        self._ages.note(machine.zxid, max(wall_ms, self._latest_ms), now_ms)
        self._latest_ms = machine.time_ms
        if leads:
            self._reap(self._ages, machine, now_ms)

    def _reap(self, ages: WriteAges, machine: StateMachine, now_ms: int) -> None:
        age_of = partial(ages.age_ms, now_ms=now_ms)
        emptied = now_ms >= self._containers_due_ms
        latest_ms = ages.latest_ms(now_ms)
        found = reapable(machine.store, latest_ms, REAPED_AT_ONCE, age_of, emptied=emptied)
        for path, mzxid, pzxid in found:
            self._origin.submit(Internal.REAP, ReapRequest(path, mzxid, pzxid))
        if emptied and len(found) < REAPED_AT_ONCE:
            self._containers_due_ms = now_ms + CONTAINERS_EVERY_MS
