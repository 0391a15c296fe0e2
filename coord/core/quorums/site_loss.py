"""What the loss of a whole site does to an ensemble.

The leader may stand in the lost site, so writes are sure to go on only if the other sites hold both
an election quorum and a replication quorum. If a quorum that commits fits into the site, a write
can be acknowledged before any other site has it. The other sites then cannot elect a leader, and
`coord rescue` from their data lacks that write. Writes also stop if none of the other sites' voters
has links to both quorums.
"""

from collections.abc import Mapping, Sequence
from enum import StrEnum

from coord.core.quorums.expression import mask_of
from coord.core.quorums.system import QuorumSystem
from coord.core.quorums.tolerance import Pairs, possible_leaders, reached_by


class SiteLoss(StrEnum):
    """The worst outcome of losing a site. `WRITES_LOST` implies that writes stop too."""

    NOTHING = "nothing"
    WRITES_STOP = "writes stop"
    WRITES_LOST = "acknowledged writes can be lost"


_CONSEQUENCES = {
    SiteLoss.NOTHING: "nothing is lost, and writes go on",
    SiteLoss.WRITES_STOP: "writes stop, but no acknowledged write is lost",
    SiteLoss.WRITES_LOST: (
        "writes stop, and acknowledged writes can be lost, because that site can commit alone"
    ),
}
_LACKS_LINKS = "the other voters lack the links to elect a leader"


def voters_by_site(voters: Sequence[int], site_of: Mapping[int, str]) -> dict[str, list[int]]:
    """Group the voters that have a site."""
    sites: dict[str, list[int]] = {}
    for voter in voters:
        if site := site_of.get(voter):
            sites.setdefault(site, []).append(voter)
    return sites


def site_losses(system: QuorumSystem, site_of: Mapping[int, str]) -> dict[str, SiteLoss]:
    """Return the outcome of losing each site. Voters without a site are assumed to survive."""
    sites = voters_by_site(system.members, site_of)
    return {site: _loss(system, mask_of(voters)) for site, voters in sites.items()}


def _loss(system: QuorumSystem, lost: int) -> SiteLoss:
    fast = system.replicates_fast
    if system.replicates.holds(lost) or (fast is not None and fast.holds(lost)):
        return SiteLoss.WRITES_LOST
    left = mask_of(system.members) & ~lost
    goes_on = system.elects.holds(left) and system.replicates.holds(left)
    return SiteLoss.NOTHING if goes_on else SiteLoss.WRITES_STOP


def matters_only_with_leader(system: QuorumSystem, site: Sequence[int]) -> bool:
    """Return whether losing the site stops writes only if the leader is lost with it.

    That is so if the remaining voters form a replication quorum but no election quorum.
    """
    left = set(system.members) - set(site)
    fast = system.replicates_fast
    if fast is not None and fast.holds(mask_of(site)):
        return False
    return system.is_replication_quorum(left) and not system.is_election_quorum(left)


def _consequence(system: QuorumSystem, site: Sequence[int], loss: SiteLoss, unlinked: Pairs) -> str:
    left = set(system.members) - set(site)
    commits = [system.is_replication_quorum(reached_by(each, left, unlinked)) for each in left]
    if loss is SiteLoss.NOTHING and not possible_leaders(system, left, unlinked):
        return f"{_CONSEQUENCES[SiteLoss.WRITES_STOP]} ({_LACKS_LINKS})"
    if matters_only_with_leader(system, site) and all(commits):
        return f"{_CONSEQUENCES[loss]} (writes go on if the leader is in another site)"
    return _CONSEQUENCES[loss]


def site_verdicts(
    system: QuorumSystem, site_of: Mapping[int, str], unlinked: Pairs = frozenset()
) -> list[str]:
    """Describe the effect of losing each site, in one sentence per outcome; [] without sites."""
    losses = site_losses(system, site_of)
    voters = voters_by_site(system.members, site_of)
    alike: dict[str, list[str]] = {}
    for loss in reversed(SiteLoss):
        for site in (site for site in losses if losses[site] is loss):
            consequence = _consequence(system, voters[site], loss, unlinked)
            alike.setdefault(consequence, []).append(site)
    sentences = [f"if site {' or '.join(sites)} is lost: {then}" for then, sites in alike.items()]
    unplaced = [str(voter) for voter in system.members if not site_of.get(voter)]
    if sentences and unplaced:
        sentences.append(
            f"this assumes that the voters without a site ({', '.join(unplaced)}) stand elsewhere:"
            " name their sites with `coord member site`"
        )
    return sentences
