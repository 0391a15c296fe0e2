"""What the holder of a term does, from its promotion to the vacancy after it."""

from attrs import evolve

from coord.programs.failover.rules import timing, voting
from coord.programs.failover.rules.actions import Action, Task
from coord.programs.failover.rules.candidates import fit_target
from coord.programs.failover.rules.memory import FAILED_PROBES_MAX, Memory, Role
from coord.programs.failover.rules.state import Election, Phase, View


def next_step(view: View, memory: Memory, now: float) -> Action:
    """Return the next action of a trusted holder whose copy needs no demotion."""
    election = view.election
    if election.phase is Phase.DEMOTING:  # and the demotion has succeeded, by rule 5
        return evolve(election, phase=Phase.VACANT, holder="")
    if election.phase is Phase.PROMOTING:
        if memory.role is Role.PROMOTED:  # Rule 1
            return announced(election, memory)
        if memory.unpromoted_token == election.token and not memory.is_leaving:
            return Task.PROMOTE
        return evolve(election, phase=Phase.DEMOTING)  # Rule 6: it has failed, or was interrupted
    if must_end(view, memory):
        return evolve(election, phase=Phase.DEMOTING, final_position=last_position(view, memory))
    current = refreshed(view, memory, now)
    needs_repair = view.is_spoilt or view.is_misannounced  # Rule 11
    return current if current != election or needs_repair else Task.PROBE


def announced(election: Election, memory: Memory) -> Election:
    """Return the election after a promotion. Rule 4: nobody has followed this primary yet."""
    # The position at which it was elected may not have reached its disk, but the last floor has.
    position = memory.report.position or 0
    return evolve(
        election.listing({}),
        phase=Phase.PRIMARY,
        last_primary=memory.name,
        candidates=(memory.name,) if memory.has_position else None,
        floor=min(position, election.floor) or position,
        final_position=None,
        is_settled=False,
        voters=voting.of_term(election, memory.report.voters),
    )


def must_end(view: View, memory: Memory) -> bool:
    """Whether the primary gives up its term."""
    return (
        memory.failed_probes >= FAILED_PROBES_MAX  # Rule 2
        or memory.role in (Role.DEMOTED, Role.UNSURE)  # Rule 5: it has been without coord
        or memory.is_leaving  # Rule 7
        or fit_target(view) not in ("", memory.name)  # Rule 9
        or (fit_target(view) == memory.name and voting.renews(view.election, view.switch))
    )


def abandoned(view: View, memory: Memory) -> Election | None:
    """Rule 14: return the vacancy after a failed demotion, if voters can stop the commits."""
    election = view.election
    has_failed = election.holder == memory.name and memory.faults.get(Task.DEMOTE)
    return election.without_holder() if has_failed and election.voters else None


def may_stay(view: View, memory: Memory) -> bool:
    """Rule 16: whether a primary without coord goes on. A successor would stop its commits."""
    election = view.election
    is_serving = (election.primary, election.token) == (memory.name, memory.own_token)
    is_willing = memory.role in (Role.PROMOTED, Role.UNTOUCHED) and not memory.is_leaving
    has_voters = election.voters is not None and memory.can_vote
    return has_voters and is_serving and is_willing and not memory.faults.get(Task.STAY)


def last_position(view: View, memory: Memory) -> int:
    """Rule 9: return what the primary is known to have had, even if its last probe has failed."""
    read = [each.position for each in memory.readings]
    return max(view.election.floor, memory.report.position or 0, *read)


def refreshed(view: View, memory: Memory, now: float) -> Election:
    """Rule 4: return the election with the present candidates and floor.

    The primary stores both all the time, because it may die without a last word. A floor is used
    instead of a list of the standbys that keep up: a list would bar a standby whose report is late.
    """
    is_settled = view.election.is_settled or memory.has_waited(timing.LONG_LIMIT, now)
    election = evolve(
        view.election.listing(view.reports), unfenced=view.unfenced, is_settled=is_settled
    )
    if not memory.readings:
        return election
    followers = [name for name, each in view.reports.items() if each.followed == election.token]
    candidates = tuple(sorted({memory.name, *(election.candidates or ()), *followers}))
    oldest = memory.readings[0]
    is_old_enough = now - oldest.time >= timing.LAG_MAX * memory.timeout
    floor = oldest.lasting if is_old_enough else min(oldest.lasting, election.floor)
    return evolve(election, candidates=candidates, floor=floor)
