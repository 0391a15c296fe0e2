"""Decides how much of the log is kept for replicas that were away briefly."""

from collections import deque
from pathlib import Path
from typing import Final

from coord.server.storage.lmdb_environment import volume_bytes

LOG_KEPT_ENTRIES: Final = 10_000
ENTRY_WORTH_BYTES: Final = 10_000
"""With a large tree the log keeps more: one entry per this many bytes of the tree. Applying an
entry is no slower than fetching that much of a snapshot, which on a slow network can take hours."""
LOG_KEPT_BYTES: Final = 16 << 20
"""The limit in bytes is this, or LOG_KEPT_SHARE of the tree if that is more. A replica that lags
further gets a snapshot, which is then smaller than the entries."""
LOG_KEPT_SHARE: Final = 0.25
LOG_VOLUME_SHARE: Final = 8
"""The kept entries fill at most an eighth of the log's volume. On disk they may take twice their
size, and a restart may double their number: that makes half. The rest is for newer entries and the
disk reserve."""
SEGMENT_ENTRIES: Final = 64
"""Entries are trimmed in segments, because trimming one with each write doubles the write's
cost."""
SEGMENT_BYTES: Final = 1 << 20


class LogRetention:
    """Groups the newest entries into segments, and decides which segments may be trimmed."""

    def __init__(self, log_path: Path) -> None:
        self.given_up = 0
        """The log may be trimmed up to this index."""
        self._segments: deque[tuple[int, int]] = deque()
        """The last index and the size of each kept segment."""
        self._bytes = 0
        self._bytes_max = volume_bytes(log_path)[0] // LOG_VOLUME_SHARE

    def add(self, last_index: int, size: int, tree_bytes: int) -> None:
        """Keep a new segment, and give up the oldest ones that exceed the limits."""
        kept = self._segments
        kept.append((last_index, size))
        self._bytes += size
        entries_max = max(LOG_KEPT_ENTRIES, tree_bytes // ENTRY_WORTH_BYTES)
        bytes_max = min(max(LOG_KEPT_BYTES, tree_bytes * LOG_KEPT_SHARE), self._bytes_max)
        while last_index - kept[0][0] >= entries_max or self._bytes - kept[0][1] >= bytes_max:
            self.given_up, segment_bytes = kept.popleft()
            self._bytes -= segment_bytes
