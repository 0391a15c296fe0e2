"""A replica's counts and durations, for metrics and four-letter words."""

from collections import deque
from collections.abc import Callable
from typing import Final

from coord.base.frozen import frozen
from coord.core.operations.machine import StateMachine

BOUNDS_MS: Final = (0.25, 0.5, 1, 2, 5, 10, 20, 50, 100, 200, 500, 1000, 2000, 5000, 10_000)
"""The upper bounds of the buckets; a last bucket takes all that is longer."""
_BOUNDS_MS: Final = [float(each) for each in BOUNDS_MS]  # for compiled code: one type, in a list
SHORT_MS: Final = 256
"""Shorter durations are counted by the millisecond."""
DIGEST_EVERY: Final = 128
DIGESTS_KEPT: Final = 1024
"""For the command `hash`, as in ZooKeeper: operations between two digests, and digests kept."""


class Durations:
    """A histogram of durations, for what happens once per batch or less often."""

    def __init__(self) -> None:
        self.counts = [0] * (len(BOUNDS_MS) + 1)
        self.count = 0
        self.sum_ms = self.least_ms = self.greatest_ms = 0.0

    def add(self, took_ms: float, count: int = 1) -> None:
        """Add `count` durations of `took_ms` each.

        A duration in whole ms may really be up to 1 ms longer, so one that equals a bound goes into
        the bucket above.
        """
        bucket = 0
        while bucket < len(_BOUNDS_MS) and took_ms >= _BOUNDS_MS[bucket]:
            bucket += 1
        self.counts[bucket] += count
        self.greatest_ms = max(self.greatest_ms, took_ms)
        self.least_ms = min(self.least_ms, took_ms) if self.count else took_ms
        self.sum_ms += took_ms * count
        self.count += count

    def include(self, others: Durations) -> None:
        """Add the durations of another histogram."""
        if others.count:
            self.least_ms = min(self.least_ms, others.least_ms) if self.count else others.least_ms
            self.greatest_ms = max(self.greatest_ms, others.greatest_ms)
            self.counts = [a + b for a, b in zip(self.counts, others.counts, strict=True)]
            self.sum_ms += others.sum_ms
            self.count += others.count

    @property
    def mean_ms(self) -> float:
        """The mean; 0 before the first."""
        return self.sum_ms / self.count if self.count else 0.0


class Latency:
    """A histogram of whole ms that is cheap enough to fill for every write."""

    def __init__(self) -> None:
        self._before = Durations()
        self._short = [0] * SHORT_MS
        self._long = Durations()

    def add(self, took_ms: int) -> None:
        """Add one duration."""
        if took_ms < SHORT_MS:
            self._short[took_ms] += 1
        else:
            self._long.add(took_ms)

    def restart(self) -> None:
        """Empty `recent`; `durations` is not affected."""
        self._before = self.durations()
        self._short = [0] * SHORT_MS
        self._long = Durations()

    def durations(self) -> Durations:
        """Return all durations."""
        found = self.recent()
        found.include(self._before)
        return found

    def recent(self) -> Durations:
        """Return the durations since the last `restart`."""
        found = Durations()
        for took_ms, count in enumerate(self._short):
            if count:
                found.add(took_ms, count)
        found.include(self._long)
        return found


@frozen
class ProcessStats:
    """What the operating system reports of the process; 0 where it reports nothing."""

    cpu_s: float = 0.0
    resident_bytes: int = 0
    open_files: int = 0
    files_max: int = 0
    started_s: float = 0.0
    """Seconds since 1970."""


@frozen
class DiskUse:
    """The size of a replica's files."""

    tree_bytes: int = 0
    log_bytes: int = 0


@frozen
class RequestCounts:
    """The requests that a replica has received, the replies sent, and what it has refused."""

    received: int = 0
    sent: int = 0
    refused: int = 0
    """Refused requests and connections; the log has the reasons."""


class Measurements:
    """All measurements of one replica; the driver adds to some of them."""

    def __init__(
        self,
        process: Callable[[], ProcessStats] = ProcessStats,
        disk_use: Callable[[], DiskUse] = DiskUse,
    ) -> None:
        self.process = process
        self.disk_use = disk_use
        self.log_syncs = Durations()
        self.last_round_ms = 0
        self.rounds = Latency()
        """How long the loop's rounds take, and so how long new input may have to wait."""
        self.late_ms = 0
        """The time that the loop has lost because its process did not get to run."""
        self.last_pause_ms = 0
        """The latest of the pauses that make up `late_ms`."""
        self.observed_ms = 0
        """The time in which such a loss would have shown. It includes `late_ms`."""
        self.elections = Durations()
        """The times without an established leader."""
        self.digests: deque[tuple[int, int]] = deque(maxlen=DIGESTS_KEPT)
        """Recent zxids, each with the digest after it."""
        self._digest_number = -1
        self.reset_at = RequestCounts()
        """The counts at the last `srst`; the four-letter words count from there."""
        self._leaderless_ms = -1

    def applied(self, machine: StateMachine) -> None:
        """Keep the digest after each entry that passes a multiple of DIGEST_EVERY operations.

        All replicas apply the same entries, so an operator can compare their digests.
        """
        number = machine.zxid // DIGEST_EVERY
        if number != self._digest_number:
            if self._digest_number >= 0:
                self.digests.append((machine.zxid, machine.digest))
            self._digest_number = number

    def led_by(self, leader: int, now_ms: int) -> None:
        """Note a new established leader, or the loss of the old one (0)."""
        if not leader:
            self._leaderless_ms = now_ms
            return
        since_ms = self._leaderless_ms if self._leaderless_ms >= 0 else now_ms
        self.elections.add(now_ms - since_ms)
        self._leaderless_ms = -1
