"""The sites of an ensemble's replicas, the leader's preferences, and the checks of their names."""

import json
import re
from collections.abc import Collection, Iterable, Mapping, Sequence
from typing import Final

import attrs

from coord.base.frozen import frozen
from coord.core.state.genesis import Settings

_NAME: Final = re.compile(r"[A-Za-z0-9][A-Za-z0-9._-]{0,62}")
"""A valid site name. It allows cloud zone names, and needs no quoting in metrics or a shell."""


@frozen
class Sites:
    """The site settings from a configuration file or the replicated state. All are optional."""

    site_of: Mapping[int, str] = attrs.field(factory=dict)
    leader_sites: tuple[str, ...] = ()
    leader_by_links: bool | None = None

    @classmethod
    def of(cls, settings: Settings) -> Sites:
        """Extract the site settings from the replicated settings."""
        return cls(settings.site_of, settings.leader_sites, settings.leader_by_links)

    def applied_to(self, settings: Settings) -> Settings:
        """Return `settings`, overridden by those fields of this object that are set."""
        for replica, site in self.site_of.items():
            settings = settings.with_site(replica, site)
        if self.leader_by_links is not None:
            settings = settings.with_leader_by_links(is_on=self.leader_by_links)
        return settings.with_leader_sites(self.leader_sites or settings.leader_sites)

    def encode(self) -> bytes:
        """Return one line of JSON, for an `AlterReply`."""
        return json.dumps(attrs.asdict(self)).encode()

    @classmethod
    def decode(cls, line: bytes) -> Sites:
        """Read what `encode` wrote, and ignore the keys of newer releases."""
        told = json.loads(line)
        site_of = {int(replica): site for replica, site in told["site_of"].items()}
        return cls(site_of, tuple(told["leader_sites"]), told["leader_by_links"])


def keeping_sites_of(settings: Settings, replicas: Collection[int]) -> Settings:
    """Return the settings with only the sites of these replicas."""
    for replica in settings.site_of.keys() - replicas:
        settings = settings.with_site(replica, "")
    return settings


def site_name(text: str) -> str:
    """Return the text if it can name a site; raises ValueError."""
    if not _NAME.fullmatch(text):
        raise ValueError(
            f"{text[:70]!r} cannot name a site: use 1 to 63 ASCII letters, digits, dots, hyphens"
            " and underscores, and begin with a letter or digit"
        )
    return text


def site_names(names: Sequence[str]) -> tuple[str, ...]:
    """Check a list of sites; raises ValueError."""
    seen: set[str] = set()
    for name in map(site_name, names):
        if name in seen:
            raise ValueError(f"site {name} is listed twice: list each site once")
        seen.add(name)
    return tuple(names)


def sites_in(text: str) -> tuple[str, ...]:
    """Parse "fra,ams", or "" for no sites; raises ValueError."""
    return site_names([name.strip() for name in text.split(",")]) if text.strip() else ()


def spelling_fault(sites: Iterable[str]) -> str:
    """Return an error message if two site names differ only in case; otherwise "".

    Counting one site as two would overstate the ensemble's tolerance of a site failure.
    """
    first: dict[str, str] = {}
    for site in sites:
        if (other := first.setdefault(site.lower(), site)) != site:
            return f"the sites {other} and {site} differ only in case: use one spelling"
    return ""


def preference_fault(
    preferred: Iterable[str], site_of: Mapping[int, str], voters: Collection[int]
) -> str:
    """Return an error message if a preferred leader site has no voter; otherwise ""."""
    known = sorted({site for replica, site in site_of.items() if replica in voters})
    for site in preferred:
        if site not in known:
            advice = (
                f"choose among {', '.join(known)}" if known else "name the replicas' sites first"
            )
            return f"leader_sites: no voter is in site {site}; {advice}"
    return ""
