"""Decides whether a log write runs in the replica's event loop or in a thread.

Handing a write to a thread and back costs processor time and a fraction of a millisecond each way.
A write in the loop blocks all clients, and cannot overlap with other writes. So the loop writes to
a quick disk, and a thread to a slow one.

At a speed in between, the loop writes only if other work rarely waits for it: another write, a
read, or a peer's message. That work can be measured only while a thread writes, and the disk's true
speed only while the loop writes. So after 200 writes, the way not in use gets a short trial.

Even a quick disk sometimes stalls for 200 ms under a stream of large writes. So a thread does each
write of 256 KiB or more, and the next 100 writes.
"""

from typing import Final

QUICK_MS: Final = 1
"""Writes up to this duration run in the loop."""
SLOW_MS: Final = 5
"""Writes above this duration run in a thread. The hand-over is cheap compared with them."""
BEARABLE_SHARE: Final = 0.25
"""Between those limits, the loop writes if other work waits during at most this share of a
write."""
QUEUED_SHARE: Final = 0.2
"""A write counts as having waited if the gap before it is less than this share of its duration."""
WRITES_BEFORE_ANOTHER_LOOK: Final = 200
LOOK_WRITES: Final = 8
"""The length of a trial in the thread. One write would say little about the loop's other work."""
LARGE_WRITE_BYTES: Final = 256 << 10
WRITES_AFTER_LARGE: Final = 100
_SHARE_WEIGHT: Final = 0.1
SLOWER_MS: Final = 0.1
"""One slow write raises the estimate by at most this. On a busy machine all writes are slow, and
threads would make it busier."""


class DiskWaits:
    """Estimates the disk's speed and the loop's other work, from one log's writes."""

    def __init__(self) -> None:
        self._write_ms = 0.0
        """The estimated duration of a write."""
        self._awaited_share = 1.0
        """The average share of a write during which other work waited for the loop."""
        self._in_loop = True
        """Whether the latest write ran in the loop."""
        self._usually_in_loop = True
        self._writes = 0
        """Writes since the last trial."""
        self._since_large = WRITES_AFTER_LARGE
        """Writes since the last large one."""

    def is_for_loop(self, size: int) -> bool:
        """Return whether the next write, of `size` bytes, should run in the loop."""
        self._since_large = 0 if size >= LARGE_WRITE_BYTES else self._since_large + 1
        if self._since_large <= WRITES_AFTER_LARGE:
            return False
        is_bearable = self._write_ms <= QUICK_MS or (
            self._write_ms <= SLOW_MS and self._awaited_share <= BEARABLE_SHARE
        )
        self._writes = self._writes + 1 if self._write_ms > QUICK_MS else 0
        if self._writes <= WRITES_BEFORE_ANOTHER_LOOK:
            self._usually_in_loop = is_bearable
            return is_bearable
        # Try the other way. In the loop, one write is enough to measure the disk.
        tries = LOOK_WRITES if self._usually_in_loop else 1
        if self._writes == WRITES_BEFORE_ANOTHER_LOOK + tries:
            self._writes = 0
        return not self._usually_in_loop

    def written_in_loop(self, took_ms: float, free_ms: float) -> None:
        """Record a write that began `free_ms` after the loop's previous write ended."""
        self._note(1.0 if free_ms < QUEUED_SHARE * took_ms else 0.0)
        self._write_ms = min(took_ms, self._write_ms + SLOWER_MS) if self._in_loop else took_ms
        self._in_loop = True

    def written_in_thread(self, took_ms: float, awaited_ms: float) -> None:
        """Record a write during whose last `awaited_ms` the loop had other work."""
        self._note(awaited_ms / took_ms if took_ms else 0.0)
        self._in_loop = False

    def _note(self, share: float) -> None:
        self._awaited_share += (share - self._awaited_share) * _SHARE_WEIGHT
