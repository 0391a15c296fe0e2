"""The figures that coord should reach. Each function yields a sentence for each miss."""

from collections.abc import Iterator, Mapping

from benchmarks.sites.clients import LOCK, SYNC_READ, WRITE
from benchmarks.sites.deployment import BY_HAND, Measurement
from benchmarks.sites.layout import HOME, LEADER_SITES, SITE_OF

SLACK_MS = 5.0
HAND_PLACED_FACTOR = 1.2
ETCD_FACTOR = 0.6
PLANNER_ERROR = 0.15
SYNC_READ_FACTOR = 1.1

ByEvent = Mapping[str, Measurement]


def against_hand_placed(measured: ByEvent) -> Iterator[str]:
    """Report locks in A or B that take over 1.2 times the manually placed latency plus 5 ms."""
    if SITE_OF[measured[BY_HAND].leader] != HOME:
        yield f"the leader that was placed by hand did not stay in {HOME}"
    for site in LEADER_SITES:
        limit_ms = HAND_PLACED_FACTOR * measured[BY_HAND].mean_ms(LOCK, site) + SLACK_MS
        yield from _slow_locks(measured, site, limit_ms, "the hand-placed time")


def against_etcd(measured: ByEvent, etcd: ByEvent) -> Iterator[str]:
    """Report locks in site B that take over 0.6 times the latency of manually placed etcd."""
    limit_ms = ETCD_FACTOR * etcd[BY_HAND].mean_ms(LOCK, "B")
    yield from _slow_locks(measured, "B", limit_ms, "etcd's time")


def sync_read_ratio(measured: ByEvent) -> float:
    """Return the latency of a `sync` read in site B over that of a write, placed by hand."""
    return measured[BY_HAND].mean_ms(SYNC_READ, "B") / measured[BY_HAND].mean_ms(WRITE, "B")


def against_writes(measured: ByEvent) -> Iterator[str]:
    """Report `sync` reads in site B that take over 1.1 times as long as a write there."""
    if (ratio := sync_read_ratio(measured)) > SYNC_READ_FACTOR:
        yield f"a sync read in B took {ratio:.2f} times as long as a write"


def against_planner(measured: ByEvent, predicted_ms: Mapping[str, float]) -> Iterator[str]:
    """Report predicted write latencies that miss the measured ones by over 15 % plus 5 ms."""
    for site, planned_ms in predicted_ms.items():
        took_ms = measured[BY_HAND].mean_ms(WRITE, site)
        if abs(planned_ms - took_ms) > PLANNER_ERROR * took_ms + SLACK_MS:
            yield f"a write in {site} took {took_ms:.1f} ms; the planner says {planned_ms:.1f} ms"


def _slow_locks(measured: ByEvent, site: str, limit_ms: float, basis: str) -> Iterator[str]:
    for event, measurement in measured.items():
        took_ms = measurement.mean_ms(LOCK, site)
        if event != BY_HAND and took_ms > limit_ms:
            yield (
                f"after the {event}, a lock in {site} took {took_ms:.1f} ms;"
                f" {basis} allows {limit_ms:.1f} ms"
            )
