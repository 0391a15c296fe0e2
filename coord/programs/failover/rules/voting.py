"""Rules 14 to 16: with voters, an election loses no acknowledged write.

A write is acknowledged once the primary and one other of three voters have it. An election needs
the votes of two voters that acknowledge nothing more. The two quorums share a copy, so the better
of the two votes covers every acknowledged write. This relies on no clock and no demotion.
"""

from typing import Final

from coord.programs.failover.rules.state import Election, Phase, Report, Switch, View, Voters

VOTERS: Final = 3
"""With more, a commit would need two standbys, but PostgreSQL only counts connections."""


def standing_of(report: Report) -> tuple[int, int]:
    """Rule 14: return what votes are compared by. Positions of different terms say nothing."""
    return report.mark, report.position or 0


def votes(view: View, voters: Voters) -> dict[str, Report]:
    """Rule 14: return the reports of the voters that have voted in this vacancy."""
    election = view.election
    return {
        name: report
        for name, report in view.reports.items()
        if name in voters.names and report.is_healthy and report.probed_after == election.token
        if report.mark  # a copy without marks may be an empty one
        if name != election.last_primary or (report.position or 0) >= election.floor
    }


def shortfall(view: View, name: str) -> str:
    """Return why this copy may lack an acknowledged write, or "". It must have a report."""
    election, voters = view.election, view.election.voters
    if voters is None:
        return ""
    if name not in voters.names:
        return "it is no voter"
    if view.reports[name].mark < voters.since:  # Rule 15
        return "it has not followed since the voters were changed or a switch was forced"
    if election.phase is not Phase.VACANT:
        return ""
    cast = votes(view, voters)
    if name not in cast:
        return "it has not voted: it still replays, or has lost data"
    others = {other: standing_of(report) for other, report in cast.items() if other != name}
    if not others:
        return "no other voter has voted"
    if min(others.values()) > standing_of(cast[name]):
        return f"it is behind {' and '.join(sorted(others))}"
    return ""


def of_term(election: Election, options: tuple[str, ...]) -> Voters | None:
    """Rule 15: return the voters from the holder's announcement on. `options` are the holder's."""
    old, switch = election.voters, election.begun_by
    if switch is None or election.phase is not Phase.PROMOTING:
        return old
    if not options:
        return None
    is_unchanged = old is not None and old.names == options and not switch.force
    return old if is_unchanged else Voters(options, since=election.token)


def unfinished_force(view: View, name: str) -> Switch | None:
    """Rule 15: return the forced switch that has given this copy its mark, but no announcement.

    That mark wins the next election, although the copy may lack acknowledged writes.
    """
    election, switch = view.election, view.election.begun_by
    if switch is None or election.voters is None or election.voters.since == election.token:
        return None
    return switch if switch.force and view.reports[name].mark > switch.token else None


def renews(election: Election, switch: Switch | None) -> bool:
    """Rule 15: whether a switch to the primary itself begins a term, for a last copy to go on."""
    return switch is not None and switch.force and election.voters is not None


def dissenters(view: View) -> list[str]:
    """Return the copies whose sidecars would choose other voters than the term's."""
    names = view.election.voters.names if view.election.voters else ()
    return sorted(name for name, report in view.reports.items() if report.voters != names)
