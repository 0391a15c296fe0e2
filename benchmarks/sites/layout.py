"""The site of each replica, and the network delays between sites."""

from collections.abc import Mapping

SITES = ("A", "B", "C")
SITE_OF = {1: "A", 2: "A", 3: "B", 4: "B", 5: "C"}
REPLICAS = tuple(SITE_OF)
LEADER_SITES = ("A", "B")
HOME = LEADER_SITES[0]
"""The site in which the leader should be."""

Delays = Mapping[tuple[str, str], float]
"""The one-way delay in ms for each pair of sites."""
REGIONS: Delays = {("A", "B"): 20.0, ("A", "C"): 40.0, ("B", "C"): 50.0}
CONTINENTS: Delays = {("A", "B"): 40.0, ("A", "C"): 110.0, ("B", "C"): 85.0}

Host = int | str
"""A replica's host is named by its id. The host of a site's programs is named by the site."""
HOSTS: tuple[Host, ...] = (*REPLICAS, *SITES)


def replicas_in(site: str) -> list[int]:
    """Return the ids of a site's replicas."""
    return [replica for replica in REPLICAS if SITE_OF[replica] == site]


def site_of(host: Host) -> str:
    """Return the site that a host belongs to."""
    return SITE_OF[host] if isinstance(host, int) else host


def one_way_ms(source: Host, target: Host, delays: Delays) -> float:
    """Return the delay of a packet. Within a site there is none."""
    first, second = sorted((site_of(source), site_of(target)))
    return 0.0 if first == second else delays[first, second]


def ip_of(host: Host) -> str:
    """Return a host's address, from the range that RFC 2544 reserves for benchmarks."""
    return f"198.18.0.{HOSTS.index(host) + 1}"
