"""Known bugs of elections, commits and reads, such as a quorum that is too small."""

from collections.abc import Mapping

import pytest

from coord.core.consensus import checks
from coord.core.consensus import node as node_module
from coord.core.consensus.follower import FollowerRole
from coord.core.consensus.leader import LeaderRole
from coord.core.consensus.membership import Disk, Electorate, Membership
from coord.core.consensus.messages import Promise
from coord.core.consensus.replication import Progress


def election_quorum_one_short(patch: pytest.MonkeyPatch) -> None:
    def suffices(membership: Membership, disks: set[Disk]) -> bool:
        replicas = membership.electorates[-1].among(disks)
        if membership.is_founding:
            return replicas >= set(membership.voters)
        elects = membership.system.is_election_quorum
        return any(elects({*replicas, voter}) for voter in membership.voters)

    patch.setattr(checks, "promise_suffices", suffices)


def _one_short(membership: Membership, stored: Mapping[Disk, int]) -> int:
    """Return the index that would be committed if one more voter had stored every entry."""
    top = max(stored.values(), default=-1)
    known = membership.electorates[-1].positions(stored)
    reach = membership.system.highest_replicated
    return max(reach({**known, voter: top}) for voter in membership.voters)


def replication_quorum_one_short(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(checks, "commit_reaches", _one_short)
    patch.setattr(
        checks, "synchronisation_suffices", lambda m, stored, first: _one_short(m, stored) >= first
    )


def election_quorums_replicate(patch: pytest.MonkeyPatch) -> None:
    """Bug: commits need an election quorum, as if a grid's rows and columns were swapped."""

    def reaches(membership: Membership, stored: Mapping[Disk, int]) -> int:
        known = membership.electorates[-1].positions(stored)
        elects = membership.system.is_election_quorum
        reached = (at for at in known.values() if elects({v for v in known if known[v] >= at}))
        return max(reached, default=-1)

    patch.setattr(checks, "commit_reaches", reaches)
    patch.setattr(
        checks, "synchronisation_suffices", lambda m, stored, first: reaches(m, stored) >= first
    )


def replication_quorum_of_those_in_contact(patch: pytest.MonkeyPatch) -> None:
    """Bug: a leader without a replication quorum commits with the replicas it still reaches."""

    def advance(leader: LeaderRole) -> None:
        now_ms = leader._node.now_ms
        election_ms = leader._node.settings.election_ms
        near = [p for p, at in leader._contact_ms.items() if at > now_ms - election_ms]
        own = leader._node.disk
        leader._is_established = leader._is_established or own in leader._stored
        leader._journal.commit(min(leader._stored.get(p, -1) for p in (own, *near)))

    patch.setattr(LeaderRole, "_advance", advance)
    patch.setattr(checks, "keeps_leading", lambda membership, in_contact: True)


def old_entries_committed_by_counting(patch: pytest.MonkeyPatch) -> None:
    """Bug: a new leader commits old entries because its voters reported them in the election.

    It must wait until a quorum has acknowledged them in its own epoch (compare Raft's figure 8).
    """
    kept = LeaderRole._take_promise

    def take_promise(leader: LeaderRole, progress: Progress, promise: Promise) -> None:
        kept(leader, progress, promise)
        disk = progress.peer, promise.disk_id
        leader._stored[disk] = max(leader._stored.get(disk, -1), progress.next - 1)
        leader._stored[leader._node.disk] = leader._journal.log.durable_index
        leader._advance()

    patch.setattr(LeaderRole, "_take_promise", take_promise)
    patch.setattr(checks, "synchronisation_suffices", lambda m, stored, first: True)


def a_follower_counts_what_it_has_not_stored(patch: pytest.MonkeyPatch) -> None:
    """Bug: a follower counts its own unflushed entries, so it commits once the leader has them."""

    def count(follower: FollowerRole) -> None:
        journal = follower._journal
        if follower._leaders_stored and journal.durable.current_epoch == follower.epoch:
            stored = dict([follower._leaders_stored, (follower._node.disk, journal.log.last.index)])
            journal.commit(checks.commit_reaches(follower._node.membership, stored))

    patch.setattr(FollowerRole, "_count", count)


def reads_confirmed_without_asking_anybody(patch: pytest.MonkeyPatch) -> None:
    """Bug: a leader confirms a read without a new heartbeat, so it may miss that it was deposed."""
    kept = LeaderRole._heartbeat

    def heartbeat(leader: LeaderRole) -> None:
        kept(leader)
        for place, (_beat, *rest) in enumerate([*leader._barriers]):
            leader._barriers[place] = 0, *rest

    patch.setattr(LeaderRole, "_heartbeat", heartbeat)


def reads_confirmed_by_a_majority(patch: pytest.MonkeyPatch) -> None:
    """Bug: any majority confirms a read. That is wrong if the other voters can elect a leader."""

    def reaches(membership: Membership, answered: Mapping[Disk, int]) -> int:
        known = membership.electorates[-1].positions(answered)
        positions = sorted(known.get(v, -1) for v in membership.voters)
        return positions[-(len(positions) // 2 + 1)]

    patch.setattr(checks, "read_confirmation_reaches", reaches)


def epochs_that_nobody_owns(patch: pytest.MonkeyPatch) -> None:
    """Bug: epochs do not include their replica's id, so two leaders can share one.

    That happens if two election quorums need not intersect, as in a grid.
    """
    patch.setattr(node_module, "epoch_above", lambda seen, _replica: ((seen >> 16) + 1) << 16)
    patch.setattr(checks, "owns_epoch", lambda _replica, _epoch: True)


def a_wiped_replica_votes(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(Electorate, "counts", lambda voters, disk: disk[0] in voters.voters)
