"""Which check uses which quorum: one function a row, the heart of flexible quorums.

| check                       | needs a set that     | because                               |
|-----------------------------|----------------------|---------------------------------------|
| promise                     | contains a Q1        | it shuts out older leaders, and finds |
|                             |                      | what they may have committed          |
| pre-vote                    | contains a Q1        | who cannot win must not raise epochs  |
| synchronisation             | contains a Q2        | it replicates the initial history     |
| the first entry is          | are all voters       | who is still empty could found anew   |
| committed                   |                      | with others that lost their disks     |
| commit                      | contains a Q2        | every later Q1 finds the entry        |
| commit without the leader   | is a fast quorum     | every Q1 meets any two of them in one |
|                             |                      | voter, who tells which has decided    |
| the leader keeps leading    | contains a Q2        | it can commit; that no Q1 is left is  |
|                             |                      | no reason to stop                     |
| read confirmation           | meets every Q1       | no later leader had all its promises  |
| read without a leader       | meets every Q2       | one of it has all that is committed   |
| writes are welcome          | contains a Q2        | the disks that have room can commit   |
|                             |                      | them without the others               |
| discard an unreadable entry | meets every Q2       | no Q2 can have held it                |
| an epoch has one leader     | no quorum            | epochs carry their owner's id         |

Each function asks for it in every configuration in force (`Membership.electorates`), and each of
these sees only the disks that it names. While an ensemble is to be founded, every configured voter
must promise.
"""

from collections.abc import Iterable
from collections.abc import Set as AbstractSet
from functools import lru_cache

from coord.consensus.epochs import owner_of
from coord.consensus.membership import Disk, Membership


def promise_suffices(membership: Membership, promisers: AbstractSet[Disk]) -> bool:
    """Tell whether a candidate may lead with these promises."""
    if membership.is_founding:
        return _are_all_voters(membership, promisers)
    return all(e.system.is_election_quorum(e.among(promisers)) for e in membership.electorates)


def pre_vote_suffices(membership: Membership, granters: AbstractSet[Disk]) -> bool:
    """Tell whether a replica may stand that these would promise an epoch."""
    return promise_suffices(membership, granters)


def synchronisation_suffices(membership: Membership, stored: dict[Disk, int], initial: int) -> bool:
    """Tell whether a leader is established: its initial history is durable at a quorum."""
    return commit_reaches(membership, stored) >= initial


def founding_suffices(membership: Membership, stored: dict[Disk, int]) -> bool:
    """Tell whether the first entry can be committed: no voter is empty any more.

    Whether one has another disk by now is no matter: an empty one is what must not be.
    """
    return {replica for replica, _ in stored} >= set(membership.voters)


def commit_reaches(membership: Membership, stored: dict[Disk, int]) -> int:
    """Return up to where the log is committed, by what each disk stored in the leader's epoch."""
    return min([e.system.highest_replicated(e.positions(stored)) for e in membership.electorates])


@lru_cache(maxsize=64)
def pair_commits(membership: Membership, one: Disk, other: Disk) -> bool:
    """Tell whether what two disks have stored is committed; the leader asks at each write."""
    return commit_reaches(membership, {one: 0, other: 0}) == 0


def keeps_leading(membership: Membership, in_contact: AbstractSet[Disk]) -> bool:
    """Tell whether a leader that hears these goes on."""
    return all(e.system.is_replication_quorum(e.among(in_contact)) for e in membership.electorates)


def read_confirmation_reaches(membership: Membership, answered: dict[Disk, int]) -> int:
    """Return the greatest round, or time, since which no other leader can have begun."""
    return min([e.system.highest_confirmed(e.positions(answered)) for e in membership.electorates])


def leaderless_read_suffices(membership: Membership, answered: AbstractSet[Disk]) -> bool:
    """Tell whether one of these disks must hold all that is committed."""
    return all(
        e.system.meets_every_replication_quorum(e.among(answered)) for e in membership.electorates
    )


def has_room(membership: Membership, with_room: AbstractSet[int]) -> bool:
    """Tell whether writes can be committed on the disks of these replicas."""
    return all(e.system.is_replication_quorum(with_room) for e in membership.electorates)


def discard_suffices(membership: Membership, never_had_it: AbstractSet[Disk]) -> bool:
    """Tell whether an entry cannot be committed which these disks never had."""
    return leaderless_read_suffices(membership, never_had_it)


def owns_epoch(replica: int, epoch: int) -> bool:
    """Tell whether a replica may act as the candidate or leader of an epoch."""
    return owner_of(epoch) == replica


def _are_all_voters(membership: Membership, disks: Iterable[Disk]) -> bool:
    present = set(disks)
    return all(len(e.among(present)) == len(e.voters) for e in membership.electorates)
