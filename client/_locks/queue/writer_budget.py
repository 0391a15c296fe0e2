"""Bounds a client's *further writers*, those behind its first at each lock, over all its paths.

ZooKeeper logs the end of a session as one record with the paths of all its znodes. It cannot read
a record of over 1 or 2 MiB, so the ensemble stops (ZOOKEEPER-4306). The budget therefore counts the
bytes of paths. It also keeps the listings of a batch short.

1. The first writer of a local queue needs no budget.
2. Any local queue may add a writer while the client uses less than SHARED_BYTES.
3. Beyond that, a local queue may grow to an equal share of SHARED_BYTES. Stuck ones give nothing
   back, because recalled writers would have to join again at the end.
4. A local queue is *moving* if it has ended a turn in this period of PERIOD_SECONDS, or in the
   last. It then shares only with other moving ones, so hundreds of stuck locks take no more than
   one does.
5. The early shares were larger, so the sum can exceed SHARED_BYTES, but never BYTES_MAX. Only
   moving local queues get the second half of that.
"""

from typing import Final

SHARED_BYTES: Final = 64 * 1024
"""About 220 writers at paths of 20 characters."""

BYTES_MAX: Final = 384 * 1024
"""This leaves room for writers with more znodes: four in an election, and five behind Curator."""

PERIOD_SECONDS: Final = 5.0

_ZNODES: Final = 3
_NAME_BYTES: Final = 80


def _writer_bytes(path: str) -> int:
    return _ZNODES * (len(path.encode(errors="replace")) + _NAME_BYTES)


class WriterBudget:
    """The bytes that the further writers of one client use."""

    def __init__(self) -> None:
        self._total = 0
        self._used: dict[str, int] = {}
        """By the path of each local queue that has further writers."""
        self._moving: dict[str, int] = {}
        """The moving ones among those: the period in which each was last noted."""
        self.period = 0

    def note_time(self, now: float) -> None:
        """Forget the local queues that have stopped moving (rule 4)."""
        period = int(now / PERIOD_SECONDS)
        if period != self.period:
            self.period = period
            self._moving = {path: at for path, at in self._moving.items() if at >= period - 1}

    def has_room(self, path: str, *, is_moving: bool) -> bool:
        """Whether a local queue may add a further writer."""
        size = _writer_bytes(path)
        if self._total + size <= SHARED_BYTES:
            return True
        if self._total + size > (BYTES_MAX if is_moving else BYTES_MAX // 2):
            return False
        sharers = self._moving if is_moving else self._used
        share = SHARED_BYTES // (len(sharers) + int(path not in sharers))
        return self._used.get(path, 0) + size <= share

    def note_writers(self, path: str, further: int, *, is_moving: bool) -> None:
        """Record how many further writers a local queue has now."""
        self._total -= self._used.pop(path, 0)
        self._moving.pop(path, 0)
        if further:
            self._used[path] = further * _writer_bytes(path)
            self._total += self._used[path]
            if is_moving:
                self._moving[path] = self.period
