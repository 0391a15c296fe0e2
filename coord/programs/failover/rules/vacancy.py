"""Who begins the next term, and when. Each sidecar decides only whether to claim it for itself.

Two sidecars with different views may both claim it. Only the first write succeeds.
"""

from attrs import evolve

from coord.programs.failover.rules import timing, voting
from coord.programs.failover.rules.candidates import objection, rank, refusal
from coord.programs.failover.rules.memory import Memory
from coord.programs.failover.rules.state import Election, Health, Phase, Switch, View


def claim(view: View, memory: Memory, now: float) -> Election | None:
    """Return a new term if this sidecar is to begin it now."""
    positions, switch = final_positions(view), view.switch
    if memory.name not in positions or memory.is_leaving:
        return None
    if awaits_forgotten_primary(view, memory, now):
        return None
    if switch and is_switch_ready(view, switch):
        return new_term(view, memory.name, begun_by=switch) if switch.to == memory.name else None
    if (
        awaits_switch(view, memory, now)
        or is_backing_off(view, memory, now)
        or awaits_positions(view, memory, now)
        or awaits_cold_hosts(view, memory, now)
        or (memory.is_cold and starting_candidates(view))
    ):
        return None
    fit = [name for name in positions if not objection(view, name)]
    best = min(fit, key=lambda name: rank(view, name), default=None)
    if best != memory.name:
        return None
    return new_term(view, memory.name, begun_by=voting.unfinished_force(view, memory.name))


def new_term(view: View, name: str, *, begun_by: Switch | None) -> Election:
    """Return the election in which this copy is being promoted."""
    marks_after = [report.mark + 1 for report in view.reports.values()]
    return evolve(
        view.election,
        phase=Phase.PROMOTING,
        holder=name,
        # Rule 1. The zxid rises even if PATH is deleted, but a restored ZooKeeper may repeat it.
        # Rule 12: the marks remember the terms that a restored coord has forgotten.
        token=max(view.zxid, view.election.token + 1, *marks_after),
        begun_by=begun_by,
        unfenced=tuple(each for each in view.unfenced if each != name),
    )


def final_positions(view: View) -> dict[str, int]:
    """Rule 3: return the positions that healthy, demoted copies have read in this vacancy."""
    return {
        name: report.position or 0
        for name, report in view.reports.items()
        if report.is_healthy and report.probed_after == view.election.token
    }


def is_switch_ready(view: View, switch: Switch) -> bool:
    """Rule 9: whether the switch's target has every write of the demoted primary, or is forced."""
    election, positions = view.election, final_positions(view)
    if switch.to not in positions:
        return False
    if switch.force:
        return not refusal(view, switch)
    if refusal(view, switch) or election.last_primary not in positions:
        return False
    # If the primary has lost data, or has vanished and so may have, its position proves nothing.
    if election.final_position is None:
        return False
    return positions[switch.to] >= positions[election.last_primary] >= election.final_position


def must_detach(view: View, memory: Memory, now: float) -> bool:
    """Rule 14: whether the copy has yet to leave a primary whose term has ended.

    Without voters it leaves too, or it could copy WAL that the next primary lacks.
    """
    election, switch = view.election, view.switch
    if not memory.can_vote or election.is_unused or election.phase is Phase.DEMOTING:
        return False
    if election.phase is not Phase.VACANT:
        return election.phase is Phase.PROMOTING and memory.detached_after is None
    is_target = switch is not None and switch.to == memory.name and not switch.force
    if is_target and awaits_switch(view, memory, now):  # it may still need the last writes
        last = final_positions(view).get(election.last_primary)
        if last is None or (memory.report.position or 0) < last:
            return False
    return memory.detached_after != election.token


def awaits_switch(view: View, memory: Memory, now: float) -> bool:
    """Rule 9: whether the target of a switch still has time to catch up."""
    return view.switch is not None and not memory.has_waited(timing.LAG_MAX, now)


def is_backing_off(view: View, memory: Memory, now: float) -> bool:
    """Rule 6: whether a copy whose terms keep failing pauses before its next attempt."""
    pause = min(memory.report.failed_terms * timing.CHECK_INTERVAL, timing.LONG_LIMIT)
    return view.switch is None and not memory.has_waited(pause, now)


def awaits_positions(view: View, memory: Memory, now: float) -> bool:
    """Rule 3: whether a connected candidate may yet report a greater position.

    One failed probe must not pass over the freshest copy, so a doubtful one is awaited too.
    """
    voters = view.election.voters
    candidates = voters.names if voters else view.election.candidates
    awaited = {
        name
        for name, report in view.reports.items()
        if report.health is not Health.SICK and (candidates is None or name in candidates)
    }
    is_complete = awaited <= final_positions(view).keys()
    return not is_complete and not memory.has_waited(patience(view), now)


def patience(view: View) -> float:
    """Return the share of T for which an election waits for a copy.

    Two votes lose no acknowledged write, so the third only spares a rewind. The target of a switch
    may be detached as late as T/2.
    """
    return timing.THIRD_VOTE if view.election.voters and not view.switch else timing.LONG_LIMIT


def awaits_cold_hosts(view: View, memory: Memory, now: float) -> bool:
    """Rule 3: whether a sidecar that has just arrived waits for absent or starting candidates.

    After a power cut, the freshest copy may be the last to come back.
    """
    election = view.election
    has_just_arrived = now < memory.trusted_since + patience(view) * memory.timeout
    # A sidecar that has watched the holder end its term in order knows that hosts are running.
    has_missed_the_end = memory.trusted_since == memory.premise_since or bool(election.unfenced)
    candidates = election.voters.names if election.voters else election.candidates
    is_complete = set(candidates or ()) <= final_positions(view).keys()
    return has_just_arrived and has_missed_the_end and not is_complete


def awaits_primary(view: View, memory: Memory, now: float) -> bool:
    """Rule 16: whether a primary that has stayed may yet return to coord, as this sidecar has."""
    may_have_stayed = view.election.voters is not None and view.election.phase is Phase.PRIMARY
    return may_have_stayed and now < memory.trusted_since + patience(view) * memory.timeout


def starting_candidates(view: View) -> list[str]:
    """Rule 3: return the candidates that a copy which has restarted too must await.

    A copy that has run throughout does not wait: an ordinary fail-over would last as long as the
    old primary's restart.
    """
    candidates = () if view.election.voters else view.election.candidates or ()
    return [name for name in candidates if name in view.reports and view.reports[name].is_starting]


def awaits_forgotten_primary(view: View, memory: Memory, now: float) -> bool:
    """Rule 11: whether PATH has lost a term whose holder may not have been demoted yet."""
    has_lost_terms = memory.newest_token > 0 and not view.election.last_primary
    return has_lost_terms and not memory.has_waited(timing.LONG_LIMIT, now)
