"""What is measured of a replica, where it happens, for those who watch over it.

Mostly that is how long things take. Histograms have fixed bounds and cost next to nothing to fill.
What is slow now is seen in the difference of two looks; least, mean and greatest since the start
are what the four-letter words call latency.
"""

from bisect import bisect_right
from collections import deque
from collections.abc import Callable
from typing import Final

from coord.frozen import frozen
from coord.operations.machine import StateMachine

BOUNDS_MS: Final = (0.25, 0.5, 1, 2, 5, 10, 20, 50, 100, 200, 500, 1000, 2000, 5000, 10_000)
"""Upper bounds of the buckets; one more, for all that takes longer, has none."""
SHORT_MS: Final = 256
"""Writes below this are counted by the millisecond."""
DIGEST_EVERY: Final = 128
DIGESTS_KEPT: Final = 1024
"""Operations between two digests for the command `hash`, and digests kept, as in ZooKeeper."""


class Durations:
    """A histogram of what happens once in a batch, or more rarely."""

    __slots__ = ("count", "counts", "greatest_ms", "least_ms", "sum_ms")

    def __init__(self) -> None:
        self.counts = [0] * (len(BOUNDS_MS) + 1)
        """By bucket."""
        self.count = 0
        """How many there were."""
        self.sum_ms = 0.0
        """How long all of them took together."""
        self.least_ms = 0.0
        self.greatest_ms = 0.0

    def add(self, took_ms: float, count: int = 1) -> None:
        """So many more have ended, each after that time.

        Whole ms are the difference of two times that were cut down to them: it may have been up to
        one more. So what equals a bound is counted above it.
        """
        self.counts[bisect_right(BOUNDS_MS, took_ms)] += count
        self.greatest_ms = max(self.greatest_ms, took_ms)
        self.least_ms = min(self.least_ms, took_ms) if self.count else took_ms
        self.sum_ms += took_ms * count
        self.count += count

    def include(self, others: "Durations") -> None:
        """Count all of another histogram as well."""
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
    """How long writes took, in whole ms: `add` is on the way of each of them, so it only counts."""

    __slots__ = ("_before", "_long", "_short")

    def __init__(self) -> None:
        self._before = Durations()
        """Those before the last `restart`."""
        self._short = [0] * SHORT_MS
        self._long = Durations()

    def add(self, took_ms: int) -> None:
        """One more was answered."""
        if took_ms < SHORT_MS:
            self._short[took_ms] += 1
        else:
            self._long.add(took_ms)

    def restart(self) -> None:
        """Let `recent` begin anew; `durations` goes on."""
        self._before = self.durations()
        self._short = [0] * SHORT_MS
        self._long = Durations()

    def durations(self) -> Durations:
        """Return the histogram of all."""
        found = Durations()
        found.include(self._before)
        found.include(self.recent())
        return found

    def recent(self) -> Durations:
        """Return the histogram of those since the last `restart`."""
        found = Durations()
        for took_ms, count in enumerate(self._short):
            if count:
                found.add(took_ms, count)
        found.include(self._long)
        return found


@frozen
class ProcessStats:
    """What the operating system tells of the process; 0 where it does not."""

    cpu_s: float = 0.0
    """Processor time so far."""
    resident_bytes: int = 0
    """Memory that it holds."""
    open_files: int = 0
    """Descriptors; each connection takes one."""
    files_max: int = 0
    """So many it may have."""
    started_s: float = 0.0
    """When it began, in seconds since 1970."""


@frozen
class DiskUse:
    """What a replica's files take on its disk."""

    tree_bytes: int = 0
    """Those of the tree."""
    log_bytes: int = 0
    """Those of the log."""


@frozen
class RequestCounts:
    """How much a replica and its clients had to do with each other."""

    received: int = 0
    """Requests."""
    sent: int = 0
    """Replies."""
    refused: int = 0
    """Requests and connections, for a reason in the log."""


class Measurements:
    """The driver fills in what it knows."""

    def __init__(
        self,
        process: Callable[[], ProcessStats] = ProcessStats,
        disk_use: Callable[[], DiskUse] = DiskUse,
    ) -> None:
        self.process = process
        self.disk_use = disk_use
        self.log_syncs = Durations()
        """Durable writes of the log."""
        self.rounds = Latency()
        """Rounds of the loop: what comes meanwhile waits so long before anybody looks at it."""
        self.elections = Durations()
        """How long there was no established leader, each time until there was one."""
        self.digests: deque[tuple[int, int]] = deque(maxlen=DIGESTS_KEPT)
        """Recent zxids, each with the digest after it."""
        self._digest_number = -1
        self.reset_at = RequestCounts()
        """So much there had been when an operator let it be counted anew."""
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

    def reset(self, counts: RequestCounts) -> None:
        """Let the four-letter words count from here on."""
        self.reset_at = counts

    def led_by(self, leader: int, now_ms: int) -> None:
        """Another leader was established; 0: the old one is lost, and none is known."""
        if not leader:
            self._leaderless_ms = now_ms
            return
        since_ms = self._leaderless_ms if self._leaderless_ms >= 0 else now_ms
        self.elections.add(now_ms - since_ms)
        self._leaderless_ms = -1
