"""Works out which voters a replica hears, and which quorums they make."""

from typing import Final, NamedTuple

from coord.core.consensus.configuration import MemberRole
from coord.core.consensus.membership import Membership
from coord.core.consensus.node import Node
from coord.core.consensus.role import RoleName
from coord.core.quorums import QuorumSystem, joint
from coord.core.quorums.tolerance import named, shortage
from coord.core.replica.peers.links import TOO_OLD
from coord.core.replica.replica import Replica

OUTSIDE: Final = "nothing is heard of the ensemble that this replica joins: add this replica to it"
EMPTY: Final = (
    "this data folder is empty, and others have the ensemble's data: this replica gets the data"
    " once the others have a leader"
)
MET: Final = (
    "this data folder is empty, and a member of an existing ensemble has called, so this replica"
    " founds no second one. List all members in its file, as `coord member list` shows them, start"
    " them, and restart it. If that ensemble is gone for good, empty the data folder again"
)
NO_ACCESS: Final = (
    "the data folder is empty, and a file without `access` founds no ensemble. If there should be"
    " data, check the disk, and start the other replicas. For a new ensemble, write"
    ' access = "closed" and a super_digest, or access = "open" to let anybody in, and restart'
)


class CountedVoters(NamedTuple):
    """The voters that a replica is in contact with, itself included."""

    counting: frozenset[int]
    """Voters that answer, and still have the disk with which they were admitted."""
    lost: frozenset[int]
    """Voters that run with another disk. They may have forgotten promises, so they do not vote."""


def missing(replica: Replica) -> str:
    """Say which quorum is missing, what that stops, and whom to start; "" if none is missing."""
    membership = replica.node.membership
    up, voteless = counted_voters(replica)
    absent = [voter for voter in membership.voters if voter not in up]
    if is_outside(replica) and absent:
        return f"{OUTSIDE} (coord member add), or start {named(absent)}"
    if not replica.node.established and (refusal := _refusal(replica, absent)):
        return refusal
    if not membership.is_founding:
        return shortage(needed(membership), up, voteless, has_leader=replica.node.established)
    if any(link.belongs for link in replica.links.ready.values()):
        return "" if replica.node.leader in replica.links.ready else EMPTY
    if replica.node.is_untried and replica.node.has_met_ensemble:
        return MET
    if not (replica.settings.node.may_found or replica.settings.joins):
        return NO_ACCESS
    if not absent:
        return ""
    return (
        "the ensemble is not founded, because its first start needs all voters: start"
        f" {named(absent)}"
    )


def _refusal(replica: Replica, absent: list[int]) -> str:
    """Say why handshakes with absent voters fail; "" if none has been refused."""
    if refusals := {peer: why for peer, why in replica.links.refusals.items() if peer in absent}:
        return f"this replica is not let in by {named(sorted(refusals))}: {refusals[min(refusals)]}"
    too_old = replica.links.too_old.keys() & absent
    return f"replica {min(too_old)} {TOO_OLD}" if too_old else ""


def needed(membership: Membership) -> QuorumSystem:
    """Return the quorum system in force. During a change it is the joint one of old and new."""
    return joint([electorate.system for electorate in membership.electorates])


def is_spare(replica: Replica) -> bool:
    """Whether the other voters can elect and commit without this replica."""
    membership = replica.node.membership
    system, others = membership.system, set(membership.other_voters)
    return system.is_election_quorum(others) and system.is_replication_quorum(others)


def has_its_role(replica: Replica) -> bool:
    """Whether the replica is an observer, or a finished change has made its disk a voter.

    Until that change is finished, the other voters may still need the old quorums.
    """
    membership, own = replica.node.membership, (replica.id, replica.settings.node.disk_id)
    listed = membership.in_force[-1].member(replica.id) if membership.in_force else None
    if listed is not None and listed.role == MemberRole.OBSERVER:
        return True
    older = () if membership.leaving is None else (membership.leaving,)
    return listed is not None and all(
        own in each.electorate[1] for each in (*older, *membership.in_force)
    )


def is_outside(replica: Replica) -> bool:
    """Whether the replica is joining a running ensemble, and has received nothing from it."""
    return replica.settings.joins and replica.node.membership.is_founding


def counted_voters(replica: Replica) -> CountedVoters:
    """Return the voters that count, and those that have lost their vote."""
    membership, ready = replica.node.membership, replica.links.ready
    disk_ids = {peer: link.disk_id for peer, link in ready.items() if peer in membership.voters}
    up = {peer for peer, disk_id in disk_ids.items() if membership.counts(peer, disk_id)}
    voteless = disk_ids.keys() - up
    if replica.id in membership.voters:
        (up if membership.is_voter else voteless).add(replica.id)
    return CountedVoters(frozenset(up - silent(replica)), frozenset(voteless))


def silent(replica: Replica) -> set[int]:
    """Return the peers that have an open connection, but do not answer.

    A leader expects an answer to each heartbeat, and a voter without a leader asks at least once
    per election timeout. A follower asks nobody, so it reports none.

    Two followers exchange nothing, so after a leader fails their last contact is old. A peer that
    does not follow this replica is therefore silent only once it has also left a ping unanswered.
    """
    node, election_ms = replica.node, replica.settings.node.election_ms
    if node.leader == replica.id:
        since_ms = replica.now_ms - election_ms
    elif node.leader is None and node.membership.is_voter and not replica.reload.is_needed:
        since_ms = replica.now_ms - 2 * election_ms
    else:
        return set()
    following = {each.peer for each in node.peers if each.stored >= 0}
    return {
        peer
        for peer, link in replica.links.ready.items()
        if link.heard_ms < since_ms and (link.is_silent or peer in following)
    }


def majority_lag(node: Node) -> int:
    """Return how many committed entries no majority is known to have stored; 0 on a follower.

    With a small replication quorum, losing that quorum's disks would lose these entries.
    """
    own = node.leader
    if own is None or node.role is not RoleName.LEADER:
        return 0
    voters = node.membership.voters
    stored = {item.peer: max(item.stored, item.voted) for item in node.peers if item.counts}
    stored[own] = node.durable_index
    held = sorted((stored.get(voter, -1) for voter in voters), reverse=True)
    return max(0, node.commit_index - max(0, held[len(voters) // 2]))
