"""A replica's newest changes of znodes, with their data, for `zk.changes`. Never replicated.

Rules

1. A change's *place* is its zxid, and its number among the changes of that zxid. Every replica
   gives a change the same place, so a reader can go on at any of them.
2. All changes with a zxid above `lost_zxid` are here. The oldest are dropped to stay within
   `bytes_max`.
3. Keeping a change copies nothing: records are immutable, so a block refers to the tree's own.
4. A deleted znode's last ACL is kept as long as its changes, unless it was open to everybody.
"""

from bisect import bisect_left, bisect_right
from collections import deque
from collections.abc import Iterator
from typing import Final

from librt.strings import BytesWriter, read_i32_be, read_i64_be, write_i32_be, write_i64_be

CHANGES_BYTES_MAX: Final = 32 << 20
"""By default: 90,000 changes of 100 bytes, or 32 of the largest."""
BLOCK_BYTES: Final = 32 << 10
"""A block ends with the change that takes it over this size."""
CHANGE_BYTES: Final = 128
"""The memory of a change beside its path and record."""
_HEAD_BYTES: Final = 16

Place = tuple[int, int]
"""A zxid, and a change's number within it."""
ChangeBlock = tuple[bytes, tuple[bytes, ...]]
"""For each change: zxid i64 | number i32 | event i32; and its path and its content. The garbage
collector soon stops visiting such tuples."""


class RecentChanges:
    """The changes since some zxid, oldest first."""

    def __init__(self, zxid: int, bytes_max: int) -> None:
        self.lost_zxid = zxid
        self.has_readers = False
        """Whether a client has ever waited for a change here."""
        self._bytes_max = bytes_max
        self._blocks: list[ChangeBlock] = []
        self._ends: list[Place] = []
        """The place of each block's last change."""
        self._sizes: list[int] = []
        self._kept_bytes = 0
        self._heads = BytesWriter()
        self._texts: list[bytes] = []
        self._open_bytes = 0
        """These three are of the block that has not ended yet."""
        self._zxid = zxid
        self._number = 0
        self._last_acls: dict[bytes, list[tuple[int, int, bytes]]] = {}
        """For each path, the deleted znodes as (zxid of the delete, czxid, final ACL), oldest
        first."""
        self._deletes: deque[tuple[int, bytes]] = deque()
        """The zxid and path of each entry in `_last_acls`, oldest first, for eviction."""

    def note_last_acl(self, path: bytes, czxid: int, zxid: int, acl: bytes) -> None:
        """Remember a znode's final ACL. Call this just before adding its delete."""
        self._last_acls.setdefault(path, []).append((zxid, czxid, acl))
        self._deletes.append((zxid, path))
        self._open_bytes += 3 * CHANGE_BYTES

    def last_acls(self, path: bytes, zxid: int) -> list[bytes]:
        """Return the final ACL of each znode that was at `path` at `zxid` and is now deleted."""
        deleted = self._last_acls.get(path)
        if deleted is None:
            return []
        found = []
        at = bisect_left(deleted, (zxid, -1, b""))
        while at < len(deleted) and deleted[at][1] <= zxid:
            found.append(deleted[at][2])
            at += 1
        return found

    def add(self, event: int, path: bytes, zxid: int, content: bytes) -> None:
        """Keep a change. `content` is the znode's new record; after a delete, its last ACL."""
        self._number = self._number + 1 if zxid == self._zxid else 0
        self._zxid = zxid
        heads = self._heads
        texts = self._texts
        write_i64_be(heads, zxid)
        write_i32_be(heads, self._number)
        write_i32_be(heads, event)
        texts.append(path)
        texts.append(content)
        self._open_bytes += len(path) + len(content) + CHANGE_BYTES
        if self._open_bytes > BLOCK_BYTES:
            self._end_block()

    def _open_block(self) -> ChangeBlock:
        return self._heads.getvalue(), tuple(self._texts)

    def _end_block(self) -> None:
        self._blocks.append(self._open_block())
        self._ends.append((self._zxid, self._number))
        self._sizes.append(self._open_bytes)
        self._kept_bytes += self._open_bytes
        self._heads.truncate(0)
        self._texts = []
        self._open_bytes = 0
        while self._kept_bytes > self._bytes_max:
            self._blocks.pop(0)
            self._kept_bytes -= self._sizes.pop(0)
            self.lost_zxid = self._ends.pop(0)[0]
        while self._deletes and self._deletes[0][0] <= self.lost_zxid:
            path = self._deletes.popleft()[1]
            del self._last_acls[path][0]
            if not self._last_acls[path]:
                del self._last_acls[path]

    def blocks_after(self, place: Place) -> Iterator[tuple[ChangeBlock, Place]]:
        """Yield each block that has changes after a place, with the place of its last change."""
        for index in range(bisect_right(self._ends, place), len(self._blocks)):
            yield self._blocks[index], self._ends[index]
        if (self._zxid, self._number) > place:
            yield self._open_block(), (self._zxid, self._number)


def changes_in(block: ChangeBlock, after: Place, top: bytes) -> list[tuple[int, int, bytes, bytes]]:
    """Return zxid, event, path and content of the changes whose paths begin with `top`."""
    heads, texts = block
    found = []
    for index in range(0, len(texts), 2):
        if texts[index].startswith(top):
            at = index // 2 * _HEAD_BYTES
            zxid: int = read_i64_be(heads, at)
            number: int = read_i32_be(heads, at + 8)
            if zxid > after[0] or (zxid == after[0] and number > after[1]):
                event: int = read_i32_be(heads, at + 12)
                found.append((zxid, event, texts[index], texts[index + 1]))
    return found
