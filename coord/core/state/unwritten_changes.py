"""The changes that a replica has applied and not yet written to its history. Never replicated.

A change is stored with the znode's records before and after it, so it needs no copy of the tree:

    size i32 | zxid i64 | time_ms i64 | session i64 | op code i32 | has_values i32
    | path | identities | the ACL that may prove a login | record before | record after

The last five each have their length before them. A record is empty where there is no znode.

Rules

1. Changes of ephemeral znodes, TTL nodes and containers without data are *fleeting*. All others are
   *lasting*. Each kind has its own share of the history.
2. A `ChangeBatch` contains only whole transactions.
3. If the disk falls behind, large values are left out first. At twice `BYTES_MAX`, all changes are
   left out until the next `take`: the history then has a gap.
"""

from typing import Final

from librt.strings import BytesWriter, read_i32_be, read_i64_be, write_i32_be, write_i64_be

from coord.core.state import record as znode
from coord.core.state.paths import ROOT, parent_of
from coord.core.state.record import KIND_AT, OPEN_ACL, NodeKind
from coord.core.state.tree import DataTree

BYTES_MAX: Final = 64 << 20
LARGE_BYTES: Final = 16 << 10
BATCH_BYTES: Final = 32 << 10
"""A batch of changes is closed after the transaction that takes it over this size."""
HEAD_BYTES: Final = 36
_BOTH_VALUES: Final = 3
"""The `has_values` bits that say that both the old and the new record include their data."""
_LENGTHS_BYTES: Final = 20
_PERSISTENT: Final = int(NodeKind.PERSISTENT)
_CONTAINER: Final = int(NodeKind.CONTAINER)


class ChangeBatch:
    """The encoded changes with `after` < zxid <= `last`, for one series of history files.

    A batch has either changes of persistent znodes (lasting) or those of other znodes (fleeting).
    """

    def __init__(self, after: int, last: int, first_ms: int, last_ms: int, changes: bytes) -> None:
        self.after = after
        self.last = last
        self.first_ms = first_ms
        self.last_ms = last_ms
        self.changes = changes


class UnwrittenChanges:
    """Buffers a replica's applied changes for its history.

    The buffer survives snapshot installs.
    """

    def __init__(self) -> None:
        self._tree: DataTree | None = None
        self._ended: list[tuple[ChangeBatch, ChangeBatch]] = []
        self._lasting = BytesWriter()
        self._fleeting = BytesWriter()
        self._after = self._zxid = self._first_ms = 0
        self._bytes = self._ended_bytes = 0

    def follow(self, tree: DataTree) -> None:
        """Close the current batch and switch to another tree, as after installing a snapshot."""
        if self._tree is not None:
            self._end(self._tree.zxid, self._tree.time_ms)
        self._tree = tree
        self._after = tree.zxid

    @property
    def size(self) -> int:
        """The bytes of the buffered changes."""
        return self._bytes

    def take(self) -> list[tuple[ChangeBatch, ChangeBatch]]:
        """Drain the buffer as pairs of (lasting, fleeting) batches.

        Call only between log entries.
        """
        if self._tree is not None:
            self._end(self._tree.zxid, self._tree.time_ms)
        ended = self._ended
        self._ended = []
        self._bytes = self._ended_bytes = 0
        return ended

    def _end(self, last: int, time_ms: int) -> None:
        if last > self._after and self._bytes <= 2 * BYTES_MAX:
            first_ms = self._first_ms or time_ms
            lasting = ChangeBatch(self._after, last, first_ms, time_ms, self._lasting.getvalue())
            fleeting = ChangeBatch(self._after, last, first_ms, time_ms, self._fleeting.getvalue())
            self._ended.append((lasting, fleeting))
        self._lasting = BytesWriter()
        self._fleeting = BytesWriter()
        self._after = last
        self._first_ms = 0
        self._ended_bytes = self._bytes

    def add(
        self, opcode: int, session: int, identities: bytes, path: bytes, before: bytes, after: bytes
    ) -> None:
        """Buffer one znode change made by the write that is being applied."""
        tree = self._tree
        if tree is None or self._bytes > 2 * BYTES_MAX:
            return
        zxid = tree.zxid
        if zxid != self._zxid and self._bytes - self._ended_bytes > BATCH_BYTES:
            self._end(zxid - 1, tree.time_ms)
        self._zxid = zxid
        if not self._first_ms:
            self._first_ms = tree.time_ms
        out = self._lasting if _lasts(before) or _lasts(after) else self._fleeting
        has_values = self._bytes <= BYTES_MAX or len(before) + len(after) <= LARGE_BYTES
        if not has_values:
            before = without_value(before)
            after = without_value(after)
        acl = _ancestor_acl(tree, path, before) if b"digest" in identities else b""
        size = HEAD_BYTES + _LENGTHS_BYTES + len(path) + len(identities) + len(acl)
        size += len(before) + len(after)
        self._bytes += size
        write_i32_be(out, size)
        write_i64_be(out, zxid)
        write_i64_be(out, tree.time_ms)
        write_i64_be(out, session)
        write_i32_be(out, opcode)
        write_i32_be(out, _BOTH_VALUES if has_values else 0)
        _write(out, path)
        _write(out, identities)
        _write(out, acl)
        _write(out, before)
        _write(out, after)


def _write(out: BytesWriter, field: bytes) -> None:
    write_i32_be(out, len(field))
    out.write(field)


def _lasts(record: bytes) -> bool:
    if not record:
        return False
    kind = record[KIND_AT]
    return kind == _PERSISTENT or (kind == _CONTAINER and znode.data_length_of(record) > 0)


def _ancestor_acl(tree: DataTree, path: bytes, record: bytes) -> bytes:
    """For a znode that this write created, return the ACL of its nearest older ancestor.

    Return b"" for any other znode.
    """
    if not _is_new(tree, record):
        return b""
    while path != ROOT and _is_new(tree, record):
        path = parent_of(path)
        record = tree.store.get(path) or b""
    return znode.acl_of(record) if record else OPEN_ACL


def _is_new(tree: DataTree, record: bytes) -> bool:
    return not record or znode.czxid_of(record) == tree.zxid


def without_value(record: bytes) -> bytes:
    """Return a record with its data removed, and with a checksum that does not reveal the data."""
    return znode.with_text(record, b"", b"") if record else record


def time_at(changes: bytes, start: int) -> int:
    """Return the time of the encoded change that begins at `start`."""
    time_ms: int = read_i64_be(changes, start + 12)
    return time_ms


def spans_in(changes: bytes) -> list[tuple[int, bytes, int, int]]:
    """Return zxid, path, start and end of each encoded change."""
    spans = []
    at = 0
    while at < len(changes):
        size: int = read_i32_be(changes, at)
        zxid: int = read_i64_be(changes, at + 4)
        length: int = read_i32_be(changes, at + HEAD_BYTES)
        path_at = at + HEAD_BYTES + 4
        spans.append((zxid, changes[path_at : path_at + length], at, at + size))
        at += size
    return spans
