"""How a group and each of its copies stand, for `coord failover status` and the console."""

from enum import Enum, auto
from typing import Any, NamedTuple

from coord.failover.rules.candidates import hindrance, objection
from coord.failover.rules.state import Phase, Report, View
from coord.failover.rules.vacancy import starting_candidates


class Verdict(Enum):
    """What a monitor must know of a group."""

    WELL = auto()
    AT_RISK = auto()
    """It takes writes, but might not survive its primary."""
    DOWN = auto()


class Standing(NamedTuple):
    """One copy's row. The fields are the keys of `--json`."""

    data: str
    state: str
    position: int | None
    host: str | None
    why: str


def standing(view: View, name: str) -> Standing:
    """Return a copy's state, and what keeps it from being promoted."""
    election, report = view.election, view.reports.get(name)
    why = objection(view, name)
    if name in view.unfenced or (name == election.holder and report is None):
        state, why = "unfenced", "it has not been demoted, and may still take writes"
    elif report is None:
        state = "absent"
    elif name == election.holder:
        state, why = election.phase.value, ""
    elif not report.is_healthy or (election.is_unused and report.flaws):
        state = "sick"
    elif why:
        state = "behind"
    else:
        state = "waiting" if election.is_unused else "standby"
    report = report or Report(host=election.members.get(name, ""))
    reasons = dict.fromkeys(filter(None, (report.why or why, report.flaws)))
    return Standing(name, state, report.position, report.host_name or None, "; ".join(reasons))


def status_record(view: View) -> dict[str, Any]:
    """Return the primary, its token and each copy's row, as `--json` prints them."""
    return {
        "primary": view.primary or None,
        "token": view.election.token if view.primary else None,
        "members": [standing(view, name)._asdict() for name in view.names],
    }


def verdict(view: View) -> Verdict:
    """Judge a group."""
    if not view.primary:
        return Verdict.DOWN
    return Verdict.AT_RISK if _lacks_standby(view) or _flawed(view) else Verdict.WELL


def advice(view: View, path: str) -> str:
    """Return what is wrong with a group and what an operator can do, or ""."""
    if view.primary:
        return _advice_with_primary(view, path)
    if not view.reports:
        return "no sidecar runs, so nobody watches the copies. Start the sidecars"
    if view.election.is_unused:
        return hindrance(view) or unused_advice(path)
    if view.election.phase is not Phase.VACANT:
        return ""
    force = f"To accept a loss: coord failover switch {path} --to NAME --force"
    if starting := starting_candidates(view):
        return f"the election waits until {' and '.join(starting)} can tell a position. {force}"
    return f"no copy is fit. {force}" if all(objection(view, each) for each in view.names) else ""


def unused_advice(path: str) -> str:
    """Return what to tell people of an election that has never had a primary."""
    return f"name the first primary: coord failover switch {path} --to NAME"


def _advice_with_primary(view: View, path: str) -> str:
    if _lacks_standby(view):
        return (
            "no standby could replace the primary. Mend one, or accept a lone copy:"
            f" coord failover forget {path} NAME"
        )
    if flawed := _flawed(view):
        return f"a fail-over relies on other settings at {' and '.join(flawed)}. Change them"
    return ""


def _lacks_standby(view: View) -> bool:
    """Whether there are other copies, but none that could be promoted."""
    others = [name for name in view.names if name != view.primary]
    is_none_fit = all(objection(view, name) for name in others)
    return view.election.is_settled and bool(others) and is_none_fit


def _flawed(view: View) -> list[str]:
    return sorted(name for name, report in view.reports.items() if report.flaws)
