"""Keeps a replica's last four hours of writes, latency and lag for the console's charts.

The replica's loop calls `take_sample` only when it is awake anyway, so sampling never wakes it.
"""

from collections import deque
from collections.abc import Iterable
from typing import Any, Final

from coord.core.replica.replica import Replica
from coord.core.status.event_log import Line

LOOK_EVERY_S: Final = 1.0
SAMPLE_MS: Final = 5000
KEPT_MS: Final = 4 * 3600 * 1000


class ReplicaTimeline:
    """A ring of samples, each of at least SAMPLE_MS."""

    def __init__(self, replica: Replica, events: Iterable[tuple[int, Line]]) -> None:
        """`events` is a live buffer of recent log lines with their Unix times in ms."""
        self._replica = replica
        self._events = events
        self._samples: deque[tuple[int, int, int, float | None, int]] = deque(
            maxlen=KEPT_MS // SAMPLE_MS
        )
        self._begin()

    def _begin(self) -> None:
        replica = self._replica
        self._since_ms, self._zxid = replica.now_ms, replica.machine.zxid
        self._latency = replica.clients.latency.durations()
        self._lag = 0
        self._has_served = replica.serves
        """Whether the replica served throughout this sample. Catching up must not count as
        writes."""

    def take_sample(self) -> float:
        """Note the lag, and end a sample if it is due. Return the seconds until the next call."""
        replica, node = self._replica, self._replica.node
        if not self._since_ms or (replica.serves and not self._has_served):
            self._begin()
        self._has_served &= replica.serves
        ready = replica.links.ready
        stored = (each.stored for each in node.peers if each.peer in ready and each.stored >= 0)
        self._lag = max(self._lag, node.commit_index - min([replica.applied.index, *stored]))
        if replica.now_ms - self._since_ms >= SAMPLE_MS:
            before, now = self._latency, replica.clients.latency.durations()
            count = now.count - before.count
            latency_ms = round((now.sum_ms - before.sum_ms) / count, 1) if count else None
            figures = replica.machine.zxid - self._zxid, latency_ms, self._lag
            if self._has_served:
                self._samples.append((replica.now_ms, replica.now_ms - self._since_ms, *figures))
            self._begin()
        return LOOK_EVERY_S

    def samples(self) -> dict[str, Any]:
        """Return age, length in ms, writes, mean latency and greatest lag of each sample.

        There is no sample for a time in which the replica did not serve.
        """
        now_ms = self._replica.now_ms
        aged = ((now_ms - end_ms, *rest) for end_ms, *rest in self._samples)
        return {"samples": [each for each in aged if (each[0] or 0) < KEPT_MS]}

    def events(self) -> list[dict[str, Any]]:
        """Return the events, the newest first."""
        return [
            {"time_ms": time_ms, "level": line.level.name.lower(), "text": line.text}
            for time_ms, line in self._events
        ][::-1]
