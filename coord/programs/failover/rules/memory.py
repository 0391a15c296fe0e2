"""What one sidecar knows beyond the znodes: what its steps have done, and when.

The sidecar calls `observe` whenever the znodes or the time have changed, and `begin` and `end`
around each action. The other rules only read the memory.
"""

import math
from enum import Enum, auto
from typing import Final, NamedTuple

import attrs
from attrs import evolve

from coord.base.frozen import define
from coord.programs.failover.rules import timing
from coord.programs.failover.rules.actions import Action, Cause, Outcome, Probe, Task
from coord.programs.failover.rules.candidates import LOST_DATA
from coord.programs.failover.rules.state import Election, Health, Phase, Report, View

FAILED_PROBES_MAX: Final = 3
"""So many failed probes in a row make a copy sick."""
OTHER_HISTORY: Final = "it has restarted with the data of an earlier term, and must follow again"


class Role(Enum):
    """What this sidecar has made of its copy."""

    UNTOUCHED = auto()
    """The copy is as the sidecar found it, so it may be a primary."""
    UNSURE = auto()
    """A promotion or a demotion has begun, and has not succeeded."""
    PROMOTED = auto()
    DEMOTED = auto()


class Membership(Enum):
    """Whether the report under this sidecar's name is its own."""

    NEW = auto()
    """It has never joined."""
    JOINED = auto()
    DROPPED = auto()
    """It had joined. Then its session expired, or its znode was replaced or deleted."""


class Premise(NamedTuple):
    """What an action relies on. A change interrupts it, unless it is `UNINTERRUPTED`."""

    is_trusted_member: bool
    token: int
    phase: Phase


class Reading(NamedTuple):
    """A position, and when it was read."""

    time: float
    position: int
    lasting: int
    """What is left of the position after a restart."""


@define(kw_only=True)
class Memory:
    """One sidecar's memory. Times are seconds on its own monotonic clock."""

    name: str
    timeout: float
    has_position: bool
    has_follow: bool
    can_vote: bool = False
    """Whether its driver is a `VotingDriver`."""
    trusted_until: float
    """Until then its session, or at the start a predecessor's, is taken to be alive."""
    report: Report = attrs.field(factory=Report)
    """What its znode should say."""
    role: Role = Role.UNTOUCHED
    membership: Membership = Membership.NEW
    is_leaving: bool = False
    """Whether it has got SIGINT, and so must demote its copy."""
    leaving_since: float = math.inf

    premise: Premise | None = None
    premise_since: float = 0
    trusted_since: float = 0
    """When it last became a trusted member."""
    newest_token: int = 0
    """The greatest token that it has seen."""
    own_token: int | None = None
    """The last term that it has claimed, or in which its copy has passed a check as the primary."""
    unpromoted_token: int | None = None
    """The term that it has claimed, until it begins the promotion."""
    detached_after: int | None = None
    """No term up to this token can reach the copy. None once it has begun to follow again."""
    is_rewindable: bool = False
    """Whether the last attempt to follow under this premise has asked for a rewind."""

    failed_probes: int = 0
    """How many probes in a row have failed."""
    starting_until: float = -math.inf
    """Until then a copy that was seen loading its data is taken to go on, even if it is silent."""
    is_cold: bool = False
    """What the last successful probe has found: see `Probe.is_cold`."""
    faults: dict[Task, str] = attrs.field(factory=dict)
    """Why each task has failed, if its last run has."""
    began_at: float = 0
    """When the last action began."""
    due: dict[Task, float] = attrs.field(factory=dict)
    """Before this time, a task is not repeated under the same premise."""
    readings: list[Reading] = attrs.field(factory=list)
    """The positions under this premise. Only the first may be T/2 old or older."""

    @property
    def is_joined(self) -> bool:
        """Whether the other sidecars see this one's report."""
        return self.membership is Membership.JOINED

    @property
    def blank_election(self) -> Election:
        """The election of a PATH that has never had a primary."""
        return Election(candidates=() if self.has_position else None)

    def is_trusted(self, now: float) -> bool:
        """Whether a demotion that began now would end before another copy can be promoted."""
        return now < self.trusted_until

    def is_late_to_leave(self, now: float) -> bool:
        """Whether SIGINT has waited for as long as a write to coord may take."""
        return now - self.leaving_since >= timing.SHORT_LIMIT * self.timeout

    def has_waited(self, share: float, now: float) -> bool:
        """Whether the premise has lasted for this share of T."""
        return now - self.premise_since >= share * self.timeout

    def seconds_until_due(self, now: float) -> float:
        """Return how long it is until the next pause of a task ends."""
        return min((at - now for at in self.due.values() if at > now), default=math.inf)

    def observe(self, view: View, now: float, *, is_joined: bool) -> bool:
        """Take note of the znodes and the time. Return whether the premise has changed."""
        election, before = view.election, self.premise
        if is_joined:
            self.membership = Membership.JOINED
        elif self.membership is not Membership.NEW:
            self.membership, self.trusted_until = Membership.DROPPED, -math.inf
        if self.is_leaving:
            self.leaving_since = min(self.leaving_since, now)
        self.newest_token = max(self.newest_token, election.token)
        self.premise = Premise(is_joined and self.is_trusted(now), election.token, election.phase)
        if self.premise == before:
            return False
        self.premise_since, self.due, self.readings = now, {}, []
        self.is_rewindable = False
        if self.premise.is_trusted_member:
            self.faults.pop(Task.STAY, None)
        if not (before and before.is_trusted_member):
            self.trusted_since = now
        if election.primary:  # Rule 6: an announcement ends every penalty
            self.report = evolve(self.report, failed_terms=0)
        return True

    def begin(self, action: Action, now: float) -> None:
        """Take note of an action that may have its effect even if it is interrupted."""
        self.began_at = now
        if action in (Task.PROMOTE, Task.FOLLOW, Task.REWIND):
            self.detached_after = None
        if action in (Task.PROMOTE, Task.DEMOTE):
            self.role, self.unpromoted_token = Role.UNSURE, None
            self.report = evolve(self.report, is_demoted=False)
        elif isinstance(action, Election) and action.phase is Phase.PROMOTING:
            self.own_token = self.unpromoted_token = action.token

    def end(self, task: Task, view: View, now: float, outcome: Outcome) -> None:
        """Take note of an action's outcome. `view` is the one on which the action was decided."""
        if outcome.probe and self.has_lost_data(view.election, outcome.probe.position):
            outcome = Outcome(LOST_DATA)
        if outcome.probe and self._has_other_history(view, outcome.probe):
            outcome = Outcome(OTHER_HISTORY)
        self.faults[task] = outcome.fault
        # Probes keep their pace however long they take, so that a slow host is no slower to fail.
        since = self.began_at if task in (Task.PROBE, Task.STAY) else now
        self.due[task] = since + self.timeout * self._pause_after(task, outcome, view)
        if task is Task.PROBE:
            self._probed(view.election, now, outcome)
        elif not outcome.fault:
            self._succeeded(task, view.election, now)
        elif task is Task.PROMOTE:
            self._count_failed_term()
        if task in (Task.FOLLOW, Task.REWIND):
            self.is_rewindable = outcome.cause is Cause.REWINDABLE
        self.report = evolve(
            self.report,
            health=self._health(),
            why="; ".join(dict.fromkeys(filter(None, self.faults.values()))),
            is_demoted=self.role is Role.DEMOTED,
        )

    def has_lost_data(self, election: Election, position: int | None) -> bool:
        """Rule 4: whether this copy is the primary, and its position has fallen."""
        if position is None or election.holder != self.name:
            return False
        if self.readings:
            return position < self.readings[-1].position
        # A promotion may begin a new count, but the restart of a sidecar does not.
        return self.role is Role.UNTOUCHED and position < election.floor

    def _has_other_history(self, view: View, probe: Probe) -> bool:
        """Rule 9: whether a restarted standby is ahead of a primary that has lost nothing.

        A Redis that crashes soon after a full copy loads the files that it had before the copy.
        """
        election = view.election
        last = view.reports.get(election.last_primary)
        if self.can_vote or not probe.is_cold or self.name == election.last_primary:
            return False
        if last is None or last.position is None or not last.is_healthy:
            return False
        final = election.final_position
        is_whole = bool(election.primary) or (final is not None and last.position >= final)
        return is_whole and (probe.position or 0) > last.position

    def _succeeded(self, task: Task, election: Election, now: float) -> None:
        if task in (Task.PROMOTE, Task.DEMOTE):
            self.role = Role.PROMOTED if task is Task.PROMOTE else Role.DEMOTED
            self.faults |= dict.fromkeys((Task.FOLLOW, Task.DETACH, Task.REWIND), "")
        elif task is Task.FOLLOW:
            self.report = evolve(self.report, followed=election.token)
            self.faults |= dict.fromkeys((Task.PROMOTE, Task.DETACH, Task.REWIND), "")
            self.due[Task.PROBE] = now  # the last position may be one of another history
        elif task is Task.DETACH:
            self.detached_after, self.due[Task.PROBE] = election.ended_token, now
        elif task is Task.REWIND:
            self.faults[Task.FOLLOW], self.due[Task.FOLLOW] = "", now

    def _probed(self, election: Election, now: float, outcome: Outcome) -> None:
        self.failed_probes = self.failed_probes + 1 if outcome.fault else 0
        if election.holder == self.name and not outcome.fault:
            self.own_token = election.token
        elif election.holder == self.name and self.failed_probes >= FAILED_PROBES_MAX:
            self._count_failed_term()
        if outcome.cause is Cause.STARTING:
            self.starting_until = now + timing.LONG_LIMIT * self.timeout
        elif outcome.probe or outcome.cause is Cause.GONE:
            self.starting_until = -math.inf
        if probe := outcome.probe:
            self._take_findings(probe, now)
        readings = self.readings
        while len(readings) > 1 and now - readings[1].time >= timing.LAG_MAX * self.timeout:
            del readings[0]
        is_final = election.phase is Phase.VACANT and self.role is Role.DEMOTED
        if election.voters and self.can_vote:  # Rule 14
            is_at_rest = probe is not None and probe.is_at_rest
            is_final &= is_at_rest and self.detached_after == election.token
        self.report = evolve(
            self.report,
            position=probe.position if probe else None,
            probed_after=election.token if is_final else None,
            floor=readings[0].position if readings and election.is_unused else 0,
            is_starting=now < self.starting_until,
        )

    def _take_findings(self, probe: Probe, now: float) -> None:
        if probe.position is not None:
            lasting = probe.position if probe.lasting is None else probe.lasting
            self.readings.append(Reading(now, probe.position, lasting))
        self.is_cold = probe.is_cold
        self.report = evolve(
            self.report, flaws=probe.flaws, mark=probe.mark, is_stalled=probe.is_stalled
        )

    def _count_failed_term(self) -> None:
        self.report = evolve(self.report, failed_terms=self.report.failed_terms + 1)

    def _health(self) -> Health:
        if self.failed_probes >= FAILED_PROBES_MAX or self.faults.get(Task.DEMOTE):
            return Health.SICK
        return Health.DOUBTFUL if self.failed_probes else Health.GOOD

    def _is_awaited(self, view: View) -> bool:
        """Whether a switch waits, or an election has had no vote of this copy."""
        election = view.election
        is_voting = election.phase is Phase.VACANT and election.voters is not None
        return view.switch is not None or (is_voting and self.report.probed_after != election.token)

    def _pause_after(self, task: Task, outcome: Outcome, view: View) -> float:
        """Return the share of T after which a task may be repeated."""
        # Rule 2: waiting cannot bring back a primary that is gone, for it starts as a standby.
        is_primary_gone = outcome.cause is Cause.GONE and view.election.primary == self.name
        if task is Task.PROBE and is_primary_gone and self.failed_probes < FAILED_PROBES_MAX:
            return 0
        if task is Task.REWIND:
            return timing.LONG_LIMIT
        if outcome.fault or task is Task.STAY:
            return timing.CHECK_INTERVAL
        if task is Task.PROBE:
            return timing.GLANCE if self._is_awaited(view) else timing.CHECK_INTERVAL
        return timing.FOLLOW_INTERVAL if task is Task.FOLLOW else 0
