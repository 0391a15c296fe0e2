"""Which sessions live: what every replica reports, and what the leader makes of it.

See `leases` for when pings are answered, and `expiry` for when a session is overdue. The leader
reports to itself, by the same rules. It also looks for containers and TTL nodes to be reaped.
"""

from collections.abc import Callable
from itertools import islice
from typing import Final

from coord import jute
from coord.consensus import checks
from coord.consensus.node import Node
from coord.operations.batch import encode_operation, encode_request, operation_head
from coord.operations.sessions import ExpireRequest, Internal, ReapRequest
from coord.replica.clients import Clients
from coord.replica.divergence import DivergenceCheck
from coord.replica.expiry import SessionExpiry, WriteAges
from coord.replica.messages import Echo, Report

REAP_EVERY_MS: Final = 1000
"""Between two looks at what was applied, and for containers and TTL nodes whose time has come."""
REAPED_AT_ONCE: Final = 1000
"""Of those, so many in one look."""
CONTAINERS_EVERY_MS: Final = 60_000
"""Between two looks for containers without children, as in ZooKeeper: many are used again soon, as
that of a lock, and not every program creates them anew."""
EXPIRED_AT_ONCE: Final = 500
"""So many sessions under way to their end: when a whole rack goes, others go on writing."""
EXPIRED_AT_LEAST: Final = 50
"""So many in one look, however much else is being written."""
NO_SESSION: Final = operation_head(0, 0, ())
DIGESTS_KEPT: Final = 4096
"""Entries whose digest is remembered, to be compared with the leader's."""


class StateDiffersError(Exception):
    """The applied state is not the leader's: this replica must not serve it."""


class SessionTracker:
    """One replica's reports and, while it leads, its watch over all sessions."""

    def __init__(
        self, node: Node, clients: Clients, lease_ms: int, wall_ms: Callable[[], int]
    ) -> None:
        """`wall_ms` gives the time of day here."""
        self._node = node
        self._clients = clients
        self._lease_ms = lease_ms
        self._wall_ms = wall_ms
        self._leader_ahead_ms = 0
        """The leader's time of day less the time of this replica's clock."""
        self._expiry: SessionExpiry | None = None
        self._digests: dict[int, int] = {}
        self._applied_index = 0
        self._write_ages: WriteAges | None = None
        """When what was applied here; None until the replica is in step with the others."""
        self._noted_ms = 0
        self._containers_ms = 0
        """Leader: from when on it looks for containers without children again."""
        self._latest_ms = 0
        """The latest time of day that an entry bore since then."""
        self._unechoed: dict[int, int] = {}
        """Session -> when the first report that shows it was sent, until the leader echoes that."""
        self._term_began_ms = 0
        self._reports: dict[int, tuple[int, Report]] = {}
        """Leader: when each replica was heard last, and with what."""
        self._early: dict[int, Report] = {}
        """Leader: a report of each replica that was ahead, until as much is applied here."""
        self._divergence = DivergenceCheck()

    def applied(self, index: int) -> None:
        """An entry was applied: remember the digest of the state after it."""
        self._applied_index = index
        machine = self._clients.machine
        self._digests[index] = machine.digest
        self._latest_ms = max(self._latest_ms, machine.time_ms)
        self._digests.pop(index - DIGESTS_KEPT, None)
        if self._clients.newly_attached:
            self._attached(index)

    def _attached(self, index: int) -> None:
        """This entry began or resumed sessions: what was heard of them before counts no more."""
        sessions, self._clients.newly_attached = self._clients.newly_attached, set()
        for session in sessions:
            self._unechoed.pop(session, None)
            known = self._clients.machine.session(session)
            if self._expiry is not None and known is not None:
                self._expiry.attached(session, known.timeout_ms, self._clients.now_ms, index)

    def installed(self, index: int) -> None:
        """The state is another one now."""
        self._write_ages = None
        self._applied_index = index
        self._digests.clear()

    def new_term(self, *, leads: bool) -> None:
        """There is another leader: this replica, or not."""
        self._expiry = None
        if leads:
            self._expiry = SessionExpiry(self._lease_ms)
            self._watch_all(self._expiry)
        # Each leader is told anew which sessions have a connection here.
        self._clients.touched.update(self._clients.attached)
        self._term_began_ms = self._clients.now_ms
        self._reports.clear()
        self._early.clear()
        self._divergence = DivergenceCheck()

    def link_renewed(self, peer: int) -> None:
        """A peer's clock may have begun anew, and its state may be another one."""
        self._divergence.forget(peer)
        self._early.pop(peer, None)
        if self._expiry is not None:
            self._expiry.restarted(peer)

    def take_report(self, idle_ms: int = 0) -> Report:
        """The report that is due; `idle_ms` as in it.

        It shows the sessions heard since the one before, and again those of reports that were not
        echoed: they may be lost, and then a session would be overdue too early.
        """
        clients = self._clients
        for session in clients.touched:
            self._unechoed.setdefault(session, clients.now_ms)
        clients.touched.clear()
        return Report(
            clients.now_ms,
            tuple(self._unechoed),
            index=self._applied_index,
            digest=_signed(clients.machine.digest),
            is_short=clients.disk_reserve.is_short,
            idle_ms=idle_ms,
        )

    def reported(self, peer: int, report: Report) -> Echo | None:
        """Leader: a report has come; the echo to send back, if this leader is confirmed.

        Raises StateDiffersError when it is the leader whose state is wrong.
        """
        if self._expiry is None:
            return None
        now_ms = self._clients.now_ms
        self._expiry.reported(peer, report.sent_ms, report.sessions or (), now_ms, report.index)
        self._reports[peer] = now_ms, report
        if report.index > self._applied_index:
            # It may show sessions that are not known here yet. Where voters commit without the
            # leader, others may be ahead all the time, and still need their leases.
            self._early.setdefault(peer, report)
            return None
        return self._echo(peer, report)

    def caught_up(self) -> list[tuple[int, Echo]]:
        """Leader: echo the reports of who had applied more, now that as much is applied here."""
        echoes, now_ms = [], self._clients.now_ms
        for peer, report in list(self._early.items()):
            if report.index > self._applied_index or self._expiry is None:
                continue
            del self._early[peer]
            shown = report.sessions or ()
            self._expiry.caught_up(peer, report.sent_ms, shown, now_ms, report.index)
            if (echo := self._echo(peer, report)) is not None:
                echoes.append((peer, echo))
        return echoes

    def _echo(self, peer: int, report: Report) -> Echo | None:
        now_ms = self._clients.now_ms
        self._compare(peer, report)
        if self._node.contact_ms < now_ms - self._lease_ms:
            return None
        return Echo(
            report.sent_ms,
            differs_at=self._divergence.wrong.get(peer, 0),
            is_short=self._is_ensemble_short(now_ms),
            time_ms=self._wall_ms(),
        )

    def _compare(self, peer: int, report: Report) -> None:
        """Compare a reported state with the leader's own."""
        now_ms, own = self._clients.now_ms, self._digests.get(report.index)
        if peer == self._clients.origin.replica:
            return
        if not report.index:
            self._divergence.forget(peer)
        elif own is not None:
            agrees = _signed(own) == report.digest
            self._divergence.compared(peer, report.index, agrees=agrees)
        in_contact = {
            other
            for other, (at_ms, last) in self._reports.items()
            if at_ms >= now_ms - self._lease_ms and last.index
        }
        in_contact.discard(self._clients.origin.replica)
        if index := self._divergence.judge(in_contact, now_ms):
            raise StateDiffersError(
                f"the state of replica {self._clients.origin.replica}, the leader, differs from "
                f"those of most others after entry {index}"
            )

    def _is_ensemble_short(self, now_ms: int) -> bool:
        """Whether the disks that are not short, of voters heard lately, are too few to commit on.

        In a new term, all have been heard. That some are silent is no matter of disks.
        """
        since_ms = now_ms - self._lease_ms
        short = 0
        with_room: set[int] = set()
        for voter in self._node.membership.voters:
            at_ms, report = self._reports.get(voter, (self._term_began_ms, None))
            if at_ms < since_ms:
                continue
            if report is not None and report.is_short:
                short += 1
            else:
                with_room.add(voter)
        return short > 0 and not checks.has_room(self._node.membership, with_room)

    def echoed(self, echo: Echo) -> None:
        """The leader has given a report back; raises StateDiffersError."""
        lease = self._clients.lease
        away_ms = echo.sent_ms - lease.echoed_ms
        if self._expiry is not None and away_ms > self._lease_ms:
            self._expiry.was_away(self._clients.now_ms, away_ms)
        lease.echo(echo.sent_ms)
        # An older leader does not say it.
        self._leader_ahead_ms = (echo.time_ms or self._wall_ms()) - self._clients.now_ms
        self._clients.disk_reserve.told(is_ensemble_short=echo.is_short)
        self._unechoed = {
            session: first_ms
            for session, first_ms in self._unechoed.items()
            if first_ms > echo.sent_ms
        }
        if echo.differs_at:
            raise StateDiffersError(
                f"the state of replica {self._clients.origin.replica} differs from the leader's "
                f"after entry {echo.differs_at}"
            )

    def has_lease(self, now_ms: int) -> bool:
        """Tell whether the present leader, whose time is known then, has echoed a report lately."""
        lease = self._clients.lease
        return lease.echoed_ms >= self._term_began_ms and lease.holds(now_ms)

    @property
    def leaders_time_ms(self) -> int:
        """The time of day at the leader, or a little before.

        Znodes bear it wherever their clients are: else two that are compared, as by who waits for a
        lease, would be of two clocks.
        """
        is_leading = self._expiry is not None
        return self._wall_ms() if is_leading else self._clients.now_ms + self._leader_ahead_ms

    def tick(self) -> None:
        """Note what is applied by now; leader: expire what is overdue, reap what is due."""
        now_ms = self._clients.now_ms
        is_leading = self._expiry is not None
        if self._write_ages is None:
            if self._clients.lease.holds(now_ms):  # before, it may be reading in what is old
                zxid, wall_ms = self._clients.machine.zxid, self.leaders_time_ms
                self._write_ages = WriteAges(zxid, wall_ms, now_ms)
        elif now_ms - self._noted_ms >= REAP_EVERY_MS:
            self._noted_ms = now_ms
            self._note_ages(self._write_ages, self.leaders_time_ms)
            if is_leading:
                self._reap(self._write_ages)
        if is_leading:
            self._expire()
        else:
            self._clients.over.clear()

    def _note_ages(self, ages: WriteAges, wall_ms: int) -> None:
        machine = self._clients.machine
        ages.note(machine.zxid, max(wall_ms, self._latest_ms), self._clients.now_ms)
        self._latest_ms = machine.time_ms

    def _reap(self, ages: WriteAges) -> None:
        now_ms, machine = self._clients.now_ms, self._clients.machine

        def age_of(zxid: int, time_ms: int) -> int:
            return ages.age_ms(zxid, time_ms, now_ms)

        latest_ms, emptied = ages.latest_ms(now_ms), now_ms >= self._containers_ms
        found = machine.reapable(latest_ms, REAPED_AT_ONCE, age_of, emptied=emptied)
        for path, mzxid, pzxid in found:
            self._submit(Internal.REAP, ReapRequest(path, mzxid, pzxid))
        if emptied and len(found) < REAPED_AT_ONCE:
            self._containers_ms = now_ms + CONTAINERS_EVERY_MS

    def _expire(self) -> None:
        now_ms, machine = self._clients.now_ms, self._clients.machine
        expiry = self._expiry
        assert expiry is not None, "only a leader watches over sessions"
        self._watch_all(expiry)
        if not self._clients.lease.holds(now_ms):
            return  # this leader may just be back, and know of no silence yet
        room = max(EXPIRED_AT_LEAST, EXPIRED_AT_ONCE - len(self._clients.origin.pending))
        for session in islice(expiry.overdue(now_ms), room):
            known = machine.session(session)
            if known is None:
                expiry.ended(session)
            else:
                self._submit(Internal.EXPIRE, ExpireRequest(session, known.attachment))

    def _watch_all(self, expiry: SessionExpiry) -> None:
        """Let the expiry know of sessions that ended, and of all when the term begins."""
        machine = self._clients.machine
        over, self._clients.over = self._clients.over, set()
        for session in over:
            expiry.ended(session)
        if len(expiry) != len(machine.expirable):
            for session in machine.expirable:
                known = machine.session(session)
                if session not in expiry and known is not None:
                    expiry.attached(session, known.timeout_ms, self._clients.now_ms)

    def _submit(self, opcode: Internal, request: object) -> None:
        """An operation of the leader itself: nobody waits for its reply."""
        operation = encode_operation(NO_SESSION, encode_request(opcode, jute.encode(request)))
        self._clients.origin.add(operation, None)


def _signed(digest: int) -> int:
    return digest - (1 << 64) if digest >> 63 else digest
