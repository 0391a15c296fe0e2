"""What the sidecars share: one `Election`, a `Report` of each, and perhaps an operator's `Switch`.

A sidecar replaces the `Election` only if nobody has changed it since the sidecar has read it.
"""

from collections.abc import Mapping
from enum import StrEnum

import attrs

from coord.base.frozen import frozen


class Phase(StrEnum):
    """A term goes through these in order. A failed promotion skips PRIMARY.

    Only the holder's sidecar moves its term on. If that vanishes, any other returns to VACANT.
    """

    VACANT = "vacant"
    PROMOTING = "promoting"
    PRIMARY = "primary"
    DEMOTING = "demoting"


@frozen
class Switch:
    """An operator's request for another primary. It vanishes with the operator's command."""

    to: str
    token: int
    """The term that it ends. The request is void once another term has begun."""
    force: bool = False


@frozen
class Voters:
    """The copies of which two must have a write before it is acknowledged."""

    names: tuple[str, ...]
    """They are sorted."""
    since: int
    """The token of the last term that has changed them, or was forced."""


@frozen
class Election:
    """The present term, and what the next election must know of it."""

    phase: Phase = Phase.VACANT
    holder: str = ""
    """The copy whose term this is; "" in a vacancy."""
    token: int = 0
    """The token of the present term, or of the term before the vacancy."""
    begun_by: Switch | None = None
    """The operator's request that has begun that term; None after an ordinary election."""
    last_primary: str = ""
    """The copy that was announced last."""
    candidates: tuple[str, ...] | None = None
    """The last primary, and the copies that have followed it. None without --position: any copy."""
    floor: int = 0
    """The last primary's position of T/2 ago, which a candidate must have reached."""
    final_position: int | None = None
    """The last primary's last known position; None unless its own sidecar has ended its term."""
    unfenced: tuple[str, ...] = ()
    """The holders whose sidecars have vanished, and that were not known to be demoted since."""
    members: Mapping[str, str] = attrs.field(factory=dict)
    """Each copy that has joined and is not forgotten, with its host. Only `status` reads it."""
    is_settled: bool = False
    """Whether the primary has lasted for T, in which its standbys could follow it."""
    voters: Voters | None = None
    """Those of the last announced term; None if its replication was asynchronous."""

    @property
    def primary(self) -> str:
        """The name that PATH announces, or ""."""
        return self.holder if self.phase is Phase.PRIMARY else ""

    @property
    def is_unused(self) -> bool:
        """Whether an operator has yet to name the first primary."""
        has_positions = self.candidates is not None
        return has_positions and self.phase is Phase.VACANT and not self.last_primary

    @property
    def ended_token(self) -> int:
        """No term with this token, or a lower one, goes on."""
        return self.token if self.phase is Phase.VACANT else self.token - 1

    def without_holder(self) -> Election:
        """Rule 7: return the vacancy after a holder's sidecar has vanished."""
        unfenced = tuple(sorted({*self.unfenced, self.holder}))
        return attrs.evolve(self, phase=Phase.VACANT, holder="", unfenced=unfenced)

    def forgetting(self, name: str) -> Election:
        """Return the election without a copy whose sidecar is gone for good."""
        election = self.without_holder() if self.holder == name else self
        candidates = self.candidates and tuple(each for each in self.candidates if each != name)
        unfenced = tuple(each for each in election.unfenced if each != name)
        members = {each: host for each, host in self.members.items() if each != name}
        return attrs.evolve(election, candidates=candidates, unfenced=unfenced, members=members)

    def listing(self, reports: Mapping[str, Report]) -> Election:
        """Return the election with these copies and its candidates among its members."""
        hosts = {name: report.host_name for name, report in reports.items()}
        members = {**dict.fromkeys(self.candidates or (), ""), **self.members, **hosts}
        return attrs.evolve(self, members=members)


class Health(StrEnum):
    """What the last steps have shown of a copy."""

    GOOD = "good"
    DOUBTFUL = "doubtful"
    """Its last one or two probes have failed. It is not promoted, but an election waits for it."""
    SICK = "sick"
    """Three probes in a row have failed, or its last demotion."""


@frozen
class Report:
    """What a sidecar says of its copy. It vanishes with the sidecar's session."""

    host: str = ""
    """Tells a restarted sidecar from a namesake on another host."""
    health: Health = Health.GOOD
    why: str = ""
    """What has failed, for people."""
    is_demoted: bool = False
    position: int | None = None
    """None if the last probe has failed, or there is no --position."""
    probed_after: int | None = None
    """The token of the term that had ended, and the copy been demoted, before the last probe.

    With voters the copy had also been detached, so that the report is its vote.
    """
    floor: int = 0
    """At an unused PATH, its position of T/2 ago."""
    followed: int | None = None
    """The token of the last term whose primary it has followed."""
    failed_terms: int = 0
    """How many of its terms have failed since the last announcement."""
    is_starting: bool = False
    """Whether its probes fail because the copy still loads its data."""
    flaws: str = ""
    """See `Probe.flaws`."""
    mark: int = 0
    """See `Probe.mark`."""
    is_stalled: bool = False
    """See `Probe.is_stalled`."""
    voters: tuple[str, ...] = ()
    """The sidecar's own --voters, sorted. They count only from a switch to its copy on."""

    @property
    def host_name(self) -> str:
        """The name of the sidecar's host."""
        return self.host.partition(" ")[0]

    @property
    def is_healthy(self) -> bool:
        """Whether its last probe and its last demotion have succeeded."""
        return self.health is Health.GOOD


@frozen
class View:
    """The znodes at one moment."""

    election: Election = attrs.field(factory=Election)
    reports: Mapping[str, Report] = attrs.field(factory=dict)
    switch: Switch | None = None
    zxid: int = 0
    """The zxid of the election's last change."""
    version: int = 0
    """The version of the election's znode."""
    is_spoilt: bool = False
    """Whether the election's znode has foreign data, so that `election` is from memory."""
    is_misannounced: bool = False
    """Whether PATH holds anything else than `election.primary`."""

    @property
    def unfenced(self) -> tuple[str, ...]:
        """Rule 7: the former holders that may still take writes."""
        demoted = {name for name, report in self.reports.items() if report.is_demoted}
        return tuple(name for name in self.election.unfenced if name not in demoted)

    @property
    def primary(self) -> str:
        """The announced primary, or "". PATH keeps a name if no sidecar is left to remove it."""
        return "" if self.is_holder_gone else self.election.primary

    @property
    def is_holder_gone(self) -> bool:
        """Whether there is a term, but the session of its sidecar has ended."""
        return bool(self.election.holder) and self.election.holder not in self.reports

    @property
    def names(self) -> list[str]:
        """All copies that the znodes know of."""
        election = self.election
        known = {*self.reports, *election.members, *(election.candidates or ()), *election.unfenced}
        voters = election.voters.names if election.voters else ()
        return sorted({*known, *voters, election.holder} - {""})
