"""Rule 7: how a sidecar joins, takes over from its predecessor, and ends.

After SIGTERM or SIGKILL a sidecar's session stays open for T, and with it the term. A successor on
the same host replaces the report in one transaction, so no other sidecar sees a gap.
"""

from coord.programs.failover.rules.actions import Action, Task
from coord.programs.failover.rules.first_primary import is_bystander
from coord.programs.failover.rules.memory import Membership, Memory, Role
from coord.programs.failover.rules.state import View
from coord.programs.failover.rules.term import may_stay


def is_name_taken(view: View, memory: Memory) -> bool:
    """Whether a sidecar on another host has this one's name."""
    report = view.reports.get(memory.name)
    return report is not None and report.host != memory.report.host


def may_inherit(view: View, memory: Memory) -> bool:
    """Whether the copy of a sidecar that has not joined may yet prove to be the primary."""
    return not memory.failed_probes and not is_name_taken(view, memory)


def next_step(view: View, memory: Memory) -> Action | None:
    """Return the next step towards joining, or None to wait until the name is free."""
    election, has_namesake = view.election, memory.name in view.reports
    if is_name_taken(view, memory) or (has_namesake and memory.membership is Membership.DROPPED):
        return None
    if election.holder != memory.name or election.token == memory.own_token:
        return Task.JOIN
    # There is a term under this name. It goes only to a copy that passes a check as the primary.
    if memory.role is Role.UNTOUCHED:
        return Task.PROBE
    return None if has_namesake else election.without_holder()


def is_replaced(view: View, memory: Memory) -> bool:
    """Whether a successor on this host has taken over, and no primary is left without a sidecar."""
    has_successor = memory.name in view.reports and not is_name_taken(view, memory)
    if memory.membership is not Membership.DROPPED or not has_successor:
        return False
    election = view.election
    is_term_continued = (election.holder, election.token) == (memory.name, memory.own_token)
    return is_term_continued or is_harmless(view, memory)


def is_harmless(view: View, memory: Memory) -> bool:
    """Whether the copy needs no sidecar: it is demoted, or no primary has been named."""
    return memory.role is Role.DEMOTED or is_bystander(view, memory)


def may_exit(view: View, memory: Memory, now: float) -> bool:
    """Whether a sidecar that has got a signal has no change of role to finish."""
    election, is_trusted = view.election, memory.is_trusted(now)
    is_holder = memory.is_joined and election.holder == memory.name
    if is_harmless(view, memory):
        return not (is_holder and is_trusted)  # a holder first frees its term
    if memory.is_leaving or not (is_trusted or may_stay(view, memory)):
        return False
    is_serving = election.primary == memory.name and memory.role is not Role.UNSURE
    return is_serving or not memory.is_joined
