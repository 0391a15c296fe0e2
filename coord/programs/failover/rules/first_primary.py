"""Rule 10: with --position, an operator names the first primary.

No sidecar can know which copy has the true data: the first to start may be an empty one. So all
leave their copies alone until a switch names one. That copy is never demoted, so a running primary
goes on without an outage.
"""

from coord.programs.failover.rules.candidates import fit_target
from coord.programs.failover.rules.memory import Memory, Role
from coord.programs.failover.rules.state import Election, Health, View
from coord.programs.failover.rules.vacancy import new_term


def named(view: View) -> str:
    """Return the copy that a switch names, once no report can speak against it; else ""."""
    reports = view.reports.values()
    are_all_probed = all(each.position is not None or not each.is_healthy for each in reports)
    return fit_target(view) if are_all_probed else ""


def is_bystander(view: View, memory: Memory) -> bool:
    """Whether this sidecar must not touch its copy, because no other copy has been named."""
    # A claim may fail. Only a term that it has inherited, or begun to promote, touches the copy.
    has_had_a_term = memory.own_token not in (None, memory.unpromoted_token)
    is_untouched = memory.role is Role.UNTOUCHED and not has_had_a_term
    return is_untouched and view.election.is_unused and named(view) in ("", memory.name)


def claim(view: View, memory: Memory) -> Election | None:
    """Return the first term, if this copy is named, and the others are demoted and not ahead."""
    if view.switch is None or named(view) != memory.name or memory.is_leaving:
        return None
    others = [report for name, report in view.reports.items() if name != memory.name]
    if any(each.probed_after != view.election.token for each in others):
        return None
    if any(each.health is Health.DOUBTFUL for each in others):
        return None  # a demotion may restart a copy, whose first probe then hides its position
    is_behind = any((each.position or 0) > (memory.report.position or 0) for each in others)
    if is_behind and not view.switch.force:
        return None
    return new_term(view, memory.name, begun_by=view.switch)
