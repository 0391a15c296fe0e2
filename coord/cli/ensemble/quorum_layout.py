"""The voters, sites and delays that the planner works with, from options or replicas' reports."""

import re
from collections.abc import Mapping, Sequence

import attrs
import click

from coord.core.quorums import excerpt
from coord.core.quorums.planning import Delays
from coord.core.quorums.planning.sites import infer_sites
from coord.core.quorums.site_loss import voters_by_site


@attrs.frozen
class Layout:
    """The planner's input: the voters, their sites, and the network delays between them."""

    voters: tuple[int, ...]
    delays: Delays | None = None
    site_of: Mapping[int, str] = attrs.Factory(dict)
    is_inferred: bool = False
    """Whether the sites were inferred from the delays, because nobody named them."""
    quorums: str = ""
    """The current quorum system of the ensemble at --hosts; empty without that option."""
    leader: int = 0

    def completed(self) -> Layout:
        """Return the layout with the missing sites filled in.

        If no site is named, the sites are inferred from the delays. If only some voters have a
        site, each other voter counts as a site of its own.
        """
        if self.delays is not None and self.delays.count != len(self.voters):
            raise click.UsageError(
                f"--delays has {self.delays.count} rows, but needs one for each of the"
                f" {len(self.voters)} replicas"
            )
        if voters_by_site(self.voters, self.site_of):
            site_of = {voter: self.site_of.get(voter, f"unnamed-{voter}") for voter in self.voters}
            return attrs.evolve(self, site_of=site_of)
        if self.delays is None:
            return self
        return attrs.evolve(self, site_of=infer_sites(self.voters, self.delays), is_inferred=True)


def read_sites(options: Sequence[str]) -> dict[int, str]:
    """Read the values of --site, such as fra=1,2."""
    site_of: dict[int, str] = {}
    for text in options:
        match = re.fullmatch(r"([\w.-]+)=([1-9][0-9]{0,2}(?:,[1-9][0-9]{0,2})*)", text)
        if match is None:
            raise click.UsageError(
                f"--site must be a name and replica ids, such as fra=1,2, not {excerpt(text)}"
            )
        for replica in map(int, match[2].split(",")):
            if replica in site_of:
                raise click.UsageError(f"--site names replica {replica} twice: give it one site")
            site_of[replica] = match[1]
    return site_of
