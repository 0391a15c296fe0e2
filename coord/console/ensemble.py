"""The ensemble, as one replica and what the others say show it."""

from collections.abc import Iterable, Mapping
from typing import Any, Final

from coord.consensus.configuration import EnsembleMember, MemberRole
from coord.consensus.epochs import owner_of
from coord.consensus.membership import Membership
from coord.console.quorums import told_quorums
from coord.quorums.tolerance import LiveVoters, named, shortage, tolerance
from coord.replica.replica import Replica
from coord.status.four_letter_words import figures
from coord.status.quorums import needed
from coord.status.status import Status

Figures = Mapping[str, str | int | float]
"""What a replica says of itself, under the names of the word `tell` without `zk_`."""
LAG: Final = "lag"
"""One more figure: how many committed entries a replica has not applied."""
SHOWN: Final = {
    "lag": LAG,
    "mode": "server_state",
    "zxid": "coord_zxid",
    "requests": "packets_received",
    "clients": "num_alive_connections",
    "watches": "watch_count",
    "log_syncs": "log_syncs",
    "log_syncs_ms": "sum_fsynctime",
    "uptime_ms": "uptime",
}
"""What the page shows of a replica's figures; counters grow, and the page finds their rates."""


def ensemble(replica: Replica, status: Status, others: Mapping[int, Figures]) -> dict[str, Any]:
    """Describe all replicas, their quorums, and what would stop without each of them."""
    membership = replica.node.membership
    members = () if status.configuration is None else status.configuration.members
    lag = status.commit_index - status.applied_index
    told = {**others, replica.id: {**dict(figures(status)), LAG: lag}}
    up = frozenset(status.votes.counting)
    return {
        "leader": status.leader,
        "epoch": {"round": status.epoch >> 16, "owner": owner_of(status.epoch)},
        "committed": status.commit_index,
        "missing": status.missing,
        "warnings": [*status.warnings, *_warnings_of(others)],
        "sessions": status.session_count,
        "ephemerals": status.ephemeral_count,
        "znodes": status.node_count,
        "bytes": status.data_bytes,
        "writes_waiting": status.outstanding,
        "tolerance": str(_tolerance(membership, up)),
        "members": [
            {
                **_member(member, told.get(member.id, {})),
                "is_voter": member.id in status.votes.configured,
                "is_heard": member.id in up or member.id in told,
                "counts": member.id in up,
                "without": without(member.id, status, membership),
            }
            for member in members
        ],
        "quorums": told_quorums(membership.system),
    }


def _member(member: EnsembleMember, told: Figures) -> dict[str, Any]:
    return {
        "id": member.id,
        "role": MemberRole(member.role).name.lower(),
        "peer_address": member.peer_address,
        "client_address": member.client_address,
        **{name: told.get(figure) for name, figure in SHOWN.items()},
    }


def without(replica: int, status: Status, membership: Membership) -> str:
    """Say what would stop if this replica died now."""
    up = frozenset(status.votes.counting)
    if replica not in status.votes.configured:
        return "Nothing would stop: it has no vote."
    if replica not in up:
        return "Its vote is away already: nothing more would stop."
    rest, leads = up - {replica}, replica == status.leader
    lacks = shortage(needed(membership), rest, has_leader=bool(status.leader) and not leads)
    if lacks:
        return f"{lacks[0].upper()}{lacks[1:]}."
    left = f"After that, {_tolerance(membership, rest)}."
    if leads:
        heirs = named(sorted(rest), "or")
        return f"Writes would wait for an election, about a second, until {heirs} leads. {left}"
    return f"Nothing would stop. {left}"


def _tolerance(membership: Membership, up: Iterable[int]) -> Any:
    return tolerance(*(LiveVoters(e.system, frozenset(up)) for e in membership.electorates))


def _warnings_of(others: Mapping[int, Figures]) -> list[str]:
    return [
        f"replica {replica}: {text}"
        for replica, told in sorted(others.items())
        for name, text in told.items()
        if name.startswith("coord_warning_")
    ]
