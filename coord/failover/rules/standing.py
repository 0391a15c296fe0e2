"""How each copy stands in the election, for `coord failover status` and the console."""

from typing import Any, NamedTuple

from coord.failover.rules.candidates import objection
from coord.failover.rules.state import Report, View


class Standing(NamedTuple):
    """One copy's row. The fields are the keys of `--json`."""

    data: str
    state: str
    position: int | None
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
    elif not report.is_healthy:
        state = "sick"
    elif why:
        state = "behind"
    else:
        state = "waiting" if election.is_unused else "standby"
    report = report or Report()
    return Standing(name, state, report.position, report.why or why)


def status_record(view: View) -> dict[str, Any]:
    """Return the primary, its token and each copy's row, as `--json` prints them."""
    election = view.election
    return {
        "primary": election.primary or None,
        "token": election.token if election.primary else None,
        "members": [standing(view, name)._asdict() for name in view.names],
    }
