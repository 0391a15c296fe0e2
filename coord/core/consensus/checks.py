"""Which quorum each decision needs. Q1 is an election quorum, Q2 a replication quorum.

| decision                    | needs a set that | because                                         |
|-----------------------------|------------------|-------------------------------------------------|
| lead                        | contains a Q1    | it blocks older leaders and holds their commits |
| win a pre-vote              | contains a Q1    | a replica that cannot win must not raise epochs |
| establish a leader          | contains a Q2    | that commits the initial history                |
| commit the very first entry | has all voters   | empty voters could found the ensemble again     |
| commit                      | contains a Q2    | every later Q1 then finds the entry             |
| commit on the fast path     | is a fast quorum | every Q1 shares a voter with any two of them    |
| keep leading                | contains a Q2    | the leader can commit, even with no Q1 left     |
| confirm a read              | meets every Q1   | no later leader can have had its promises       |
| accept writes               | contains a Q2    | the disks with free space can commit them       |
| discard an unreadable entry | meets every Q2   | no Q2 can have stored the entry                 |
| one leader for each epoch   | (no quorum)      | an epoch contains the id of its owner           |

Until a change of voters or quorums is committed, each function demands its set in both the old and
the new configuration. A *disk* is a replica's id with the id of its data folder; a configuration
counts only the disks that it names. To found an ensemble, every configured voter must promise.
"""

from collections.abc import Set as AbstractSet
from functools import lru_cache

from coord.core.consensus.epochs import owner_of
from coord.core.consensus.membership import Disk, Membership


def promise_suffices(membership: Membership, promisers: AbstractSet[Disk]) -> bool:
    """Tell whether a candidate may lead with these promises, or has won its pre-vote."""
    if membership.is_founding:
        return all(len(e.among(promisers)) == len(e.voters) for e in membership.electorates)
    return all(e.system.is_election_quorum(e.among(promisers)) for e in membership.electorates)


def synchronisation_suffices(membership: Membership, stored: dict[Disk, int], initial: int) -> bool:
    """Tell whether a leader is established: its initial history is durable at a quorum."""
    return commit_reaches(membership, stored) >= initial


def founding_suffices(membership: Membership, stored: dict[Disk, int]) -> bool:
    """Tell whether every voter has stored the first entry, on whichever disk."""
    return {replica for replica, _ in stored} >= set(membership.voters)


def commit_reaches(membership: Membership, stored: dict[Disk, int]) -> int:
    """Return the commit index, given how far each disk has stored the log in this epoch."""
    electorates = membership.electorates
    reached = electorates[0].highest_replicated(stored)
    for place in range(1, len(electorates)):
        reached = min(reached, electorates[place].highest_replicated(stored))
    return reached


@lru_cache(maxsize=64)
def pair_commits(membership: Membership, one: Disk, other: Disk) -> bool:
    """Tell whether two disks alone commit an entry. Cached: the leader asks at each write."""
    return commit_reaches(membership, {one: 0, other: 0}) == 0


def keeps_leading(membership: Membership, in_contact: AbstractSet[Disk]) -> bool:
    """Tell whether a leader that is in contact with these disks keeps serving."""
    return all(e.system.is_replication_quorum(e.among(in_contact)) for e in membership.electorates)


def read_confirmation_reaches(membership: Membership, answered: dict[Disk, int]) -> int:
    """Return the latest heartbeat (number or time) whose answers rule out a newer leader."""
    return min([e.system.highest_confirmed(e.positions(answered)) for e in membership.electorates])


def pair_confirms(membership: Membership, one: Disk, other: Disk) -> bool:
    """Tell whether two disks alone rule out a newer leader."""
    return read_confirmation_reaches(membership, {one: 0, other: 0}) == 0


def has_room(membership: Membership, with_room: AbstractSet[int]) -> bool:
    """Tell whether writes can be committed on the disks of these replicas."""
    return all(e.system.is_replication_quorum(with_room) for e in membership.electorates)


def discard_suffices(membership: Membership, never_had_it: AbstractSet[Disk]) -> bool:
    """Tell whether an entry that these disks never had cannot have been committed."""
    return all(
        e.system.meets_every_replication_quorum(e.among(never_had_it))
        for e in membership.electorates
    )


def owns_epoch(replica: int, epoch: int) -> bool:
    """Tell whether a replica may act as the candidate or leader of an epoch."""
    return owner_of(epoch) == replica
