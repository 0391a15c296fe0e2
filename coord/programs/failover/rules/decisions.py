"""Chooses a sidecar's next action."""

from attrs import evolve

from coord.programs.failover.rules import first_primary, succession, term, vacancy
from coord.programs.failover.rules.actions import Action, Task, task_of
from coord.programs.failover.rules.memory import Memory
from coord.programs.failover.rules.state import Phase, Report, View


def decide(view: View, memory: Memory, now: float) -> Action | None:
    """Return the most urgent action that is due, or None to wait."""
    for action in wanted(view, memory, now):
        if action is not None and now >= memory.due.get(task_of(action), now):
            return action
    return None


def wanted(view: View, memory: Memory, now: float) -> list[Action | None]:
    """Return what there is to do, the most urgent first."""
    election = view.election
    demotion = Task.DEMOTE if must_demote(view, memory, now) else None
    if demotion and not memory.is_trusted(now) and term.may_stay(view, memory):
        demotion = Task.STAY
    if not memory.is_joined:
        return [demotion, None if view.is_spoilt else succession.next_step(view, memory)]
    if not memory.is_trusted(now):
        return [demotion]
    # Rule 11: only the primary repairs a spoilt election. Another sidecar may have missed a claim.
    if view.is_spoilt and election.primary != memory.name:
        return [demotion]
    report = None if view.reports[memory.name] == memory.report else memory.report
    if demotion:  # Rule 5: until it succeeds, the term cannot end
        return [demotion, report, term.abandoned(view, memory)]
    return _wanted_in_election(view, memory, now, report)


def _wanted_in_election(
    view: View, memory: Memory, now: float, report: Report | None
) -> list[Action | None]:
    """Return what there is to do for a trusted member. `report` is one that it has yet to store."""
    election = view.election
    if election.token < memory.newest_token:  # Rule 11: PATH was deleted, or coord restored
        return [evolve(memory.blank_election, token=memory.newest_token)]
    if election.holder == memory.name:
        return [report, term.next_step(view, memory, now)]
    if view.is_holder_gone:
        return [report if vacancy.awaits_primary(view, memory, now) else election.without_holder()]
    if election.is_unused:
        return [report, first_primary.claim(view, memory), Task.PROBE]
    detachment = Task.DETACH if vacancy.must_detach(view, memory, now) else None
    if election.phase is Phase.VACANT:
        return [report, vacancy.claim(view, memory, now), detachment, Task.PROBE]
    if not may_follow(view, memory):
        return [report, detachment, Task.PROBE]
    rewind = Task.REWIND if memory.is_rewindable and election.voters else None  # Rule 17
    return [report, rewind, Task.FOLLOW, Task.PROBE]


def must_demote(view: View, memory: Memory, now: float) -> bool:
    """Rule 5 and Rule 8: whether the copy may take writes, and has no right to."""
    if succession.is_harmless(view, memory):
        return False
    if not memory.is_trusted(now):
        return True
    if memory.is_late_to_leave(now):  # Rule 7: SIGINT demotes even if coord takes no writes
        return True
    if not memory.is_joined:
        return not succession.may_inherit(view, memory)
    return view.election.holder != memory.name or view.election.phase is Phase.DEMOTING


def may_follow(view: View, memory: Memory) -> bool:
    """Rule 8: whether there is a healthy primary. A sick one may have come back empty."""
    primary = view.election.primary
    return memory.has_follow and bool(primary) and view.reports[primary].is_healthy
