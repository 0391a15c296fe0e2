"""The console's view of the ensemble, from what each replica reports, as in `coord status`."""

from collections.abc import Mapping, Sequence
from functools import lru_cache
from itertools import islice
from typing import Any, Final

import attrs

from coord.core.consensus.configuration import EnsembleMember, MemberRole
from coord.core.consensus.epochs import owner_of
from coord.core.consensus.membership import Membership
from coord.core.console.clients import Whereabouts
from coord.core.quorums.expression import Expression, replicas_of
from coord.core.quorums.intersection import TooManyQuorumsError, minimal_quorums
from coord.core.quorums.tolerance import (
    LiveVoters,
    Pairs,
    Tolerance,
    named,
    possible_leaders,
    reached_by,
    shortage,
    tolerance,
)
from coord.core.replica.replica import Replica
from coord.core.status.diagnosis import (
    WELL,
    Harmless,
    counting,
    dependable,
    diagnose,
    lag_ms_of,
    leader_of,
    releases,
    remarks,
    unlinked,
)
from coord.core.status.four_letter_words import answer
from coord.core.status.quorums import needed
from coord.core.status.report import Report, report_in
from coord.core.status.sites import (
    leader_notes,
    leader_sites_of,
    loss_verdicts,
    round_trips_of,
    sites_of,
)
from coord.core.status.status import Status

BESIDE_HUNG_DISK = "While a disk hangs, writes could stop, and holders could lose their locks."
_UNASKED: Final = Report({})
QUORUMS_SHOWN: Final = 20
QUORUMS_COUNTED: Final = 1000


@attrs.define
class OtherReplicas:
    """What the other replicas answered last; `coord.server.driver.admin.peer_queries` fills it."""

    rows: Mapping[int, Report] = attrs.field(factory=dict)
    """By replica id: its figures, or the `fault` that kept it from answering."""
    committed: int = 0
    """This replica's commit index when it asked for the rows."""
    clients: Mapping[int, Whereabouts] = attrs.field(factory=dict)
    """Where each session is connected, by session id."""
    unlisted: Sequence[int] = ()
    """The replicas that did not list their clients."""


def ensemble(replica: Replica, status: Status, others: OtherReplicas) -> dict[str, Any]:
    """Describe all replicas, what is wrong, and what would stop without each of them."""
    membership = replica.node.membership
    members = () if status.configuration is None else status.configuration.members
    by_id = _rows(status, members, others.rows)
    rows = [by_id[each] for each in sorted(by_id)]
    diagnosis = diagnose(rows)
    findings = [*diagnosis.findings, *leader_notes(rows)]
    are_harmless = all(isinstance(each, Harmless) for each in findings)
    up = frozenset(counting(rows))
    pairs = unlinked(rows)
    is_any_hung = any(
        row.commits_stall or (row.disk_hangs and row.replica in membership.voters) for row in rows
    )
    leader = leader_of(rows)
    if by_id.get(leader, _UNASKED).fault:
        leader = 0  # the leader is gone, but its followers have not noticed yet
    newest = max(row.commit_index for row in rows)
    epoch = max(row.epoch for row in rows)
    # The others' figures are up to a second old. Compare them with the commit index of that time,
    # or under load they would seem to lag.
    expected = {each.id: others.committed if status.serving else newest for each in members}
    expected[replica.id] = newest
    return {
        "leader": leader,
        "epoch": {"round": epoch >> 16, "owner": owner_of(epoch)},
        "committed": newest,
        "missing": status.missing,
        "is_well": diagnosis.exit_status == WELL and are_harmless,
        "findings": findings,
        "sites": _sites(rows),
        "warnings": [*filter(None, [releases(rows)]), *(t for r in rows for t in remarks(r, rows))],
        "sessions": status.session_count,
        "ephemerals": status.ephemeral_count,
        "znodes": status.node_count,
        "bytes": status.data_bytes,
        "writes_waiting": status.outstanding,
        "tolerance": str(_tolerance(membership, dependable(needed(membership), up, rows), pairs)),
        "members": [
            {
                **_member(member, by_id.get(member.id, _UNASKED), expected[member.id]),
                "lag_ms": lag_ms_of(member.id, rows),
                "is_behind": member.id in diagnosis.behind,
                "is_voter": member.id in membership.voters,
                "is_heard": member.id in up or by_id.get(member.id, _UNASKED).replica != 0,
                "counts": member.id in up,
                "without": BESIDE_HUNG_DISK
                if is_any_hung
                else without(member.id, membership, up, leader, pairs, diagnosis.behind),
            }
            for member in members
        ],
        "quorums": {
            "text": membership.system.text,
            "replication": smallest_quorums(membership.system.replicates),
            "election": smallest_quorums(membership.system.elects),
        },
    }


def _sites(rows: Sequence[Report]) -> dict[str, Any]:
    return {
        "site_of": {str(member): site for member, site in sites_of(rows).items()},
        "leader_sites": leader_sites_of(rows),
        "round_trips_ms": {f"{a}_{b}": ms for (a, b), ms in round_trips_of(rows).items()},
        "unlinked": [f"{a}_{b}" for pair in sorted(unlinked(rows)) for a, b in (pair, pair[::-1])],
        "site_loss": loss_verdicts(rows),
    }


@lru_cache(maxsize=16)
def smallest_quorums(expression: Expression) -> Mapping[str, Any]:
    """Return the number of minimal quorums, and the smallest of them."""
    try:
        found = [replicas_of(each) for each in islice(minimal_quorums(expression), QUORUMS_COUNTED)]
    except TooManyQuorumsError:
        found = []
    found.sort(key=lambda quorum: (len(quorum), quorum))
    return {"count": len(found), "sets": found[:QUORUMS_SHOWN]}


def _rows(
    status: Status, members: Sequence[EnsembleMember], others: Mapping[int, Report]
) -> dict[int, Report]:
    rows = {each.id: others[each.id] for each in members if each.id in others}
    reached = {key for key, row in rows.items() if not row.fault}
    if status.serving and (not reached or status.leader in rows.keys() - reached):
        # A firewall or TLS may block the client addresses. Ignore that fault for a voter that this
        # replica hears on the peer port.
        linked = status.voters.counting
        rows = {key: row for key, row in rows.items() if not row.fault or key not in linked}
    own = answer("tell", status)
    assert isinstance(own, bytes), (
        "the four-letter word `tell` was not answered in one step: report this bug in coord"
    )
    row = report_in(own.decode(errors="replace"))
    address = row.members.get(status.replica_id) or f"replica {status.replica_id}"
    return {**rows, status.replica_id: row.at(address)}


def _member(member: EnsembleMember, row: Report, committed: int) -> dict[str, Any]:
    applied = row.applied_index
    return {
        "id": member.id,
        "role": MemberRole(member.role).name.lower(),
        "peer_address": member.peer_address,
        "client_address": member.client_address,
        "mode": row.mode or None,
        "serves": row.serves,
        "follows": row.leader,
        "lag": None if applied is None else max(0, committed - applied),
        "zxid": row.zxid,
        "requests": row.requests,
        "clients": row.connections,
        "watches": row.watches,
        "log_syncs": row.log_syncs,
        "log_syncs_ms": row.flushes_ms,
        "uptime_ms": row.uptime_ms,
    }


def without(
    replica: int,
    membership: Membership,
    up: frozenset[int],
    leader: int,
    pairs: Pairs = frozenset(),
    behind: Sequence[int] = (),
) -> str:
    """Say what would stop if a replica died now. `pairs` are the voters without a link."""
    if replica not in membership.voters:
        return "Nothing would stop: this replica has no vote."
    if replica not in up:
        return "This replica's vote is missing already: nothing more would stop."
    rest = up - {replica}
    leads = replica == leader
    lacks = shortage(needed(membership), rest, has_leader=bool(leader) and not leads)
    if lacks:
        return f"{lacks[0].upper()}{lacks[1:]}."
    if not needed(membership).is_replication_quorum(rest.difference(behind)):
        return f"Writes would wait for {named(sorted(rest.intersection(behind)))} to catch up."
    if not leads:
        return f"Nothing would stop. After that, {_tolerance(membership, rest, pairs)}."
    heirs = possible_leaders(needed(membership), rest, pairs)
    if not heirs:
        return "Writes would stop: no other voter has links to a quorum."
    # The next leader has only its own links.
    reaches = [frozenset(reached_by(heir, rest, pairs)) for heir in heirs]
    left = min((_tolerance(membership, each, pairs) for each in reaches), key=attrs.astuple)
    return (
        f"Writes would wait for an election, about a second, until {named(heirs, 'or')} leads."
        f" After that, {left}."
    )


def _tolerance(membership: Membership, up: frozenset[int], pairs: Pairs) -> Tolerance:
    return tolerance(*(LiveVoters(each.system, up, pairs) for each in membership.electorates))
