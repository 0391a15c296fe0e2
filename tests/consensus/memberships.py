"""Members and quorum systems of several shapes."""

from coord.core.consensus.configuration import Configuration, EnsembleMember, MemberRole
from coord.core.consensus.membership import Membership
from coord.core.consensus.settings import NodeSettings

VOTERS = tuple(EnsembleMember(n, 100 + n, MemberRole.VOTER, "p:1", "c:1") for n in range(1, 6))
MEMBERS = (*VOTERS, EnsembleMember(6, 106, MemberRole.OBSERVER, "p:1", "c:1"))


def disks(replicas):
    return {(replica, 100 + replica) for replica in replicas}


def ruled_by(quorums, disk_id=101, replica=1):
    """Return the membership of five voters and an observer.

    If `quorums` is None, the ensemble is not founded yet.
    """
    settings = NodeSettings(id=replica, disk_id=disk_id, members=MEMBERS, quorums="majority")
    if quorums is None:
        return Membership((), settings)
    return Membership((Configuration(7, b"", quorums, MEMBERS),), settings)


SHAPES = [
    "replication=1*3+2*4",  # a grid that does not use replica 5
    "grid [[1,2,3,4,5]]",
    "weighted 1=3 2=1 3=1 4=1 5=0 R=3",
    "hierarchical [1,2,3] [4,5]",
    "hierarchical [1,2] [3] [4,5] groups=2 members=1",
    "replication=(1+2)*(3+4+5) election=1*2*5+3*4*5+1*2*3*4",
    "simple L=2 R=4",
    "simple L=4 R=2",
]
