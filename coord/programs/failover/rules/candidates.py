"""Which copies may be promoted, and which of them is the best."""

from typing import Final

from coord.programs.failover.rules import voting
from coord.programs.failover.rules.state import Phase, Report, Switch, View

LOST_DATA: Final = "it has lost data, for its position has fallen"


def objection(view: View, name: str, *, force: bool = False) -> str:
    """Return why this copy may not be promoted, or "". `force` overrides all but rule 2."""
    election, report = view.election, view.reports.get(name)
    if report is None:
        return "its sidecar is not connected"
    if not report.is_healthy:  # Rule 2
        return report.why
    if force or election.candidates is None:
        return ""
    if election.is_unused:
        return _objection_to_first(view, report)
    if election.voters and election.phase is Phase.VACANT:  # Rule 14 replaces rule 4
        return voting.shortfall(view, name)
    return lag(view, name) or voting.shortfall(view, name)


def lag(view: View, name: str) -> str:
    """Rule 4: return why a connected copy is no fit follower of the last primary, or ""."""
    election, report = view.election, view.reports[name]
    # The position of a copy that has not followed may belong to another history.
    if name not in (election.candidates or ()):
        return f"it has not followed {election.last_primary}"
    if (report.position or 0) >= election.floor:
        return ""
    is_last_primary = name == election.last_primary
    return LOST_DATA if is_last_primary else f"it is far behind {election.last_primary}"


def _objection_to_first(view: View, report: Report) -> str:
    """Rule 10: there is no history yet, so compare the copies."""
    floor, best = max((each.floor, other) for other, each in view.reports.items())
    is_behind = report.position is not None and report.position < floor
    return report.flaws or (f"it is far behind {best}" if is_behind else "")


def hindrance(view: View) -> str:
    """Rule 10: return why no first primary may be named without --force, or ""."""
    for name, report in sorted(view.reports.items()) if view.election.is_unused else ():
        if report.flaws:
            return f"{name} is not prepared: {report.flaws}"
        if report.is_starting:
            return f"{name} still loads its data, and may be ahead"
    return ""


def rank(view: View, name: str) -> tuple[int, int, int, bool, str]:
    """Return a key by which the best copy sorts first."""
    report = view.reports[name]
    return (
        report.failed_terms,  # Rule 6
        -report.mark if view.election.voters else 0,  # Rule 14
        -(report.position or 0),  # Rule 3
        name != view.election.last_primary,  # Rule 3: a tie goes to the last primary
        name,
    )


def best_standby(view: View) -> str | None:
    """Return the target of a switch that names none. It is unfit only if all standbys are."""
    standbys = view.reports.keys() - {view.election.holder}
    whys = {name: refusal(view, Switch(name, view.election.token)) for name in standbys}
    return min(standbys, key=lambda name: (whys[name], rank(view, name)), default=None)


def fit_target(view: View) -> str:
    """Return the copy that an operator's switch names, if it may be promoted; else ""."""
    switch = view.switch
    return switch.to if switch and not refusal(view, switch) else ""


def refusal(view: View, switch: Switch) -> str:
    """Return why a switch may not begin, or ""."""
    why = objection(view, switch.to, force=switch.force)
    if not why and (voters := view.reports[switch.to].voters) and switch.to not in voters:
        return "its own --voters lack it"  # Rule 15
    return why or ("" if switch.force else hindrance(view) or _unfit_voter(view, switch.to))


def _unfit_voter(view: View, target: str) -> str:
    """Rule 15: return why the voters may not be changed to the target's, or ""."""
    names, present = view.reports[target].voters, view.election.voters
    for name in () if present and present.names == names else names:
        if name in view.reports and (flaws := view.reports[name].flaws):
            return f"{name} is not prepared: {flaws}"
    return ""
