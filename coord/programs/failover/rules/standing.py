"""How a group and each of its copies stand, for `coord failover status` and the console."""

from enum import Enum, auto
from typing import Any, NamedTuple

from coord.programs.failover.rules import voting
from coord.programs.failover.rules.candidates import hindrance, lag, objection
from coord.programs.failover.rules.state import Phase, Report, View
from coord.programs.failover.rules.vacancy import starting_candidates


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
    elif why and not _only_follows(view, name):
        state = "behind"
    else:
        state = "waiting" if election.is_unused else "standby"
    report = report or Report(host=election.members.get(name, ""))
    reasons = dict.fromkeys(filter(None, (report.why or why, report.flaws)))
    return Standing(name, state, report.position, report.host_name or None, "; ".join(reasons))


def _only_follows(view: View, name: str) -> bool:
    """Whether a copy keeps up with the primary, and is unfit only because it is no voter."""
    voters = view.election.voters
    return voters is not None and name not in voters.names and not lag(view, name)


def status_record(view: View) -> dict[str, Any]:
    """Return the primary, its token, the voters and each copy's row, as `--json` prints them."""
    voters = view.election.voters
    return {
        "primary": view.primary or None,
        "token": view.election.token if view.primary else None,
        "voters": list(voters.names) if voters else None,
        "members": [standing(view, name)._asdict() for name in view.names],
    }


def verdict(view: View) -> Verdict:
    """Judge a group."""
    if not view.primary or _is_stalled(view):
        return Verdict.DOWN
    is_at_risk = _unfit_voters(view) or _lacks_standby(view) or _flawed(view)
    return Verdict.AT_RISK if is_at_risk else Verdict.WELL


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
    if not all(objection(view, each) for each in view.names):
        return ""
    if view.election.voters:
        return f"an election needs two voters, so bring them back. {force}"
    return f"no copy is fit. {force}"


def unused_advice(path: str) -> str:
    """Return what to tell people of an election that has never had a primary."""
    return f"name the first primary: coord failover switch {path} --to NAME"


def _advice_with_primary(view: View, path: str) -> str:
    if _is_stalled(view):
        return "commits hang, for no other voter acknowledges them. Mend one"
    if unfit := _unfit_voters(view):
        return f"a fail-over needs both other voters. Mend {' and '.join(unfit)}"
    if _lacks_standby(view):
        return (
            "no standby could replace the primary. Mend one, or accept a lone copy:"
            f" coord failover forget {path} NAME"
        )
    if flawed := _flawed(view):
        return f"a fail-over relies on other settings at {' and '.join(flawed)}. Change them"
    if others := voting.dissenters(view):
        return (
            f"the options at {' and '.join(others)} name other voters than this term has. A switch"
            " to such a copy changes the voters"
        )
    return ""


def _is_stalled(view: View) -> bool:
    """Whether no other voter can acknowledge. A new primary's last probe was that of a standby."""
    if view.election.voters is None:
        return False
    report = view.reports[view.primary]
    return report.is_stalled or report.mark != view.election.token


def _unfit_voters(view: View) -> list[str]:
    """Return the voters that the election after the primary's death would miss."""
    election = view.election
    names = election.voters.names if election.voters and election.is_settled else ()
    return [name for name in names if name != view.primary and objection(view, name)]


def _lacks_standby(view: View) -> bool:
    """Whether there are other copies, but none that could be promoted."""
    others = [name for name in view.names if name != view.primary]
    is_none_fit = all(objection(view, name) for name in others)
    return view.election.is_settled and bool(others) and is_none_fit


def _flawed(view: View) -> list[str]:
    return sorted(name for name, report in view.reports.items() if report.flaws)
