"""The first state of a search: replicas with empty disks, or an ensemble that was just founded."""

from coord.core.consensus.configuration import EnsembleMember, MemberRole
from coord.core.consensus.settings import NodeSettings
from tests.exploration.replica import ExploredReplica


def settings_of(quorums: str, count: int, **times: int) -> list[NodeSettings]:
    """Return the settings of the voters 1 to `count`. Each voter's disk id equals its id."""
    ids = range(1, count + 1)
    members = tuple(EnsembleMember(n, 0, MemberRole.VOTER, "", "") for n in ids)
    return [NodeSettings(id=n, disk_id=n, members=members, quorums=quorums, **times) for n in ids]


def started(quorums: str, count: int) -> list[ExploredReplica]:
    """Return replicas with empty disks."""
    return [ExploredReplica(settings) for settings in settings_of(quorums, count)]


def founded(quorums: str, count: int) -> list[ExploredReplica]:
    """Return an ensemble that replica 1 has founded and leads, with nothing in flight."""
    replicas = started(quorums, count)
    replicas[0].stand(0)
    while any(replica.disk.under_way or replica.letters for replica in replicas):
        for replica in replicas:
            while replica.disk.under_way:
                replica.sync()
            letters = list(replica.letters)
            replica.letters.clear()
            for peer, message in letters:
                replicas[peer - 1].hear(replica.id, message)
    for replica in replicas:
        replica.forget_cost()
    return replicas
