"""A tree as a stream of checksummed chunks, for another replica or a backup.

    chunk = checksum u32 | number u32 | kind u8 | body        the checksum covers all that follows
    HEAD   format u16, then the checkpoint
    NODES  records in the order of their keys: key length u16, value length u32, key, stored value
    ROWS   likewise
    END    the number of nodes and of rows, u64 each

Chunks are numbered from 0. A transfer holds the read transaction of one checkpoint. Meanwhile LMDB
cannot reuse pages, so the tree's file grows by some pages with each change. The log cannot be
trimmed either, because the receiver needs the entries after the snapshot. Neither file ever
shrinks, and a full disk refuses writes (`replica.disk_reserve`). So a transfer ends when free space
runs low, or when it stalls. Its total duration is not limited: a large tree must arrive too.
"""

from collections.abc import Callable, Generator, Iterator, Mapping
from enum import IntEnum
from pathlib import Path
from struct import Struct
from struct import error as struct_error
from time import monotonic
from typing import Final, Self
from zlib import crc32

import lmdb

from coord.server.storage.checksum import verified
from coord.server.storage.errors import DamagedTree, SnapshotError, TransferExpired
from coord.server.storage.lmdb_environment import (
    LOG,
    Database,
    Environment,
    create_folder,
    free_bytes,
    reading,
)
from coord.server.storage.tree import MAP_BYTES, TreeStore
from coord.server.storage.tree_file import Checkpoint, RecordSum, TreeFile, TreeView, record_in

FORMAT: Final = 1
CHUNK_BYTES: Final = 128 << 10
"""A chunk ends with the record that reaches this size: about 0.5 ms to encode or store."""
IDLE_SECONDS_MAX: Final = 300.0
"""The longest pause between two chunks."""
UNSYNCED_BYTES_MAX: Final = 64 << 20
"""The receiver flushes after so many bytes, or its last flush could look like a hanging disk."""
ROOM_SHARE: Final = 10
"""A transfer ends when less than a tenth is left of the space that was free at its start."""
ROOM_BYTES: Final = 1 << 30
"""It also ends below this much free space, or half the initial space if that is less. That is twice
the reserve that writes need."""


class _Kind(IntEnum):
    HEAD = 0
    NODES = 1
    ROWS = 2
    END = 3


_NEXT_KINDS: Final[dict[_Kind | None, tuple[_Kind, ...]]] = {
    None: (_Kind.HEAD,),
    _Kind.HEAD: (_Kind.NODES, _Kind.ROWS, _Kind.END),
    _Kind.NODES: (_Kind.NODES, _Kind.ROWS, _Kind.END),
    _Kind.ROWS: (_Kind.ROWS, _Kind.END),
    _Kind.END: (),
}
_FRAME: Final = Struct("<IIB")
_NUMBER_AT: Final = 4
_FORMAT: Final = Struct("<H")
_RECORD: Final = Struct("<HI")
_COUNTS: Final = Struct("<QQ")


class SnapshotReader:
    """Yields the chunks of a tree, in the loop's thread. Close it if it is not read to its end."""

    def __init__(
        self,
        view: TreeView,
        checkpoint: Checkpoint,
        clock: Callable[[], float],
        replaced: Mapping[bytes, bytes],
        check_record: Callable[[bytes], None] | None = None,
    ) -> None:
        """Take over one reference to the view; see also `begin`.

        `replaced` maps row keys to the values to send instead. `check_record` gets the record of
        each znode before it is sent.
        """
        self.checkpoint = checkpoint
        self._replaced = replaced
        self._check_record = check_record
        self._view = view
        view.exports += 1
        self._file = view.file
        self._clock = clock
        self._asked_s = clock()
        room = _free_bytes(view.file.environment)
        self._room_min = max(room // ROOM_SHARE, min(room // 2, ROOM_BYTES))
        self._number = 0
        self._counts = [0, 0]
        self._is_closed = False
        self.is_over = False
        self._sum = RecordSum()
        self._known_excess = view.file.excess
        self.has_found_stale = False
        """Whether the tree is stale, and was not known to be when this reader began."""
        self._chunks = self._all_chunks()

    @classmethod
    def begin(
        cls, tree: TreeStore, least_index: int = 0, *, clock: Callable[[], float] = monotonic
    ) -> SnapshotReader | None:
        """Export the last checkpoint; None as long as `TreeStore.share` returns None."""
        shared = tree.share(least_index)
        return None if shared is None else cls(*shared, clock, {})

    def __iter__(self) -> Self:
        return self

    def __next__(self) -> bytes:
        environment = self._file.environment
        if environment.is_closed:
            raise TransferExpired(
                "this replica replaced its tree during the transfer; the next transfer will read"
                " the new tree"
            )
        before_s, self._asked_s = self._asked_s, self._clock()
        if self._asked_s - before_s > IDLE_SECONDS_MAX:
            self.close()
            raise TransferExpired(
                f"the receiver asked for no more data for {IDLE_SECONDS_MAX:.0f} s; check whether"
                " the receiver hangs"
            )
        if _free_bytes(environment) < self._room_min:
            self.close()
            raise TransferExpired(
                "writes during the transfer took most of the disk's free space; free some space"
            )
        try:
            return next(self._chunks)
        except StopIteration:
            self.close()
            raise

    def close(self) -> None:
        """Release the view; may be repeated."""
        if not self._is_closed:
            self._is_closed = True
            self._chunks.close()
            self._view.exports -= 1
            self._view.drop()

    def _all_chunks(self) -> Generator[bytes]:
        yield self._chunk(_Kind.HEAD, _FORMAT.pack(FORMAT) + self.checkpoint.encode())
        yield from self._records(_Kind.NODES, self._file.nodes)
        yield from self._records(_Kind.ROWS, self._file.rows)
        self._file.excess = self._sum.excess()
        self.has_found_stale = bool(self._file.excess) and not self._known_excess
        self.is_over = True
        yield self._chunk(_Kind.END, _COUNTS.pack(*self._counts))

    def _records(self, kind: _Kind, database: Database) -> Iterator[bytes]:
        parts: list[bytes] = []
        size = 0
        is_rows = kind is _Kind.ROWS
        name = b"rows" if is_rows else b"nodes"
        with reading("tree", DamagedTree), self._view.transaction.cursor(db=database) as cursor:
            for key, stored in cursor.iternext():
                if verified(key, stored) is None:
                    raise DamagedTree(
                        f"the tree's record with the key {key.hex()} is damaged; check the disk"
                    )
                self._sum.add(name, key, stored)
                if is_rows:
                    stored = self._replaced.get(key, stored)
                elif self._check_record is not None:
                    self._check_record(record_in(key, stored))
                parts += (_RECORD.pack(len(key), len(stored)), key, stored)
                size += len(key) + len(stored)
                self._counts[is_rows] += 1
                if size >= CHUNK_BYTES:
                    yield self._chunk(kind, b"".join(parts))
                    parts = []
                    size = 0
        if parts:
            yield self._chunk(kind, b"".join(parts))

    def _chunk(self, kind: _Kind, body: bytes) -> bytes:
        chunk = _FRAME.pack(0, self._number, kind) + body
        self._number += 1
        checksum = crc32(memoryview(chunk)[_NUMBER_AT:])
        return checksum.to_bytes(4, "little") + chunk[_NUMBER_AT:]


def _free_bytes(tree: Environment) -> int:
    return min(free_bytes(tree.path), free_bytes(tree.path.with_name(LOG)))


Records = list[tuple[bytes, bytes]]
"""Keys and values with their checksums."""


class ChunkReader:
    """Checks and decodes the chunks of a snapshot, in order."""

    def __init__(self) -> None:
        self._next_number = 0
        self._kind: _Kind | None = None
        self._counts = [0, 0]
        self.checkpoint = Checkpoint()
        """The snapshot's position; known after the first chunk."""

    @property
    def is_complete(self) -> bool:
        """Whether the last chunk has come."""
        return self._kind is _Kind.END

    @property
    def records(self) -> int:
        """How many records have come."""
        return sum(self._counts)

    def take(self, chunk: bytes) -> tuple[Records, Records]:
        """Return the znodes and rows of the next chunk; raises SnapshotError."""
        kind, body = self._opened(chunk)
        found: Records = []
        try:
            match kind:
                case _Kind.HEAD:
                    if _FORMAT.unpack_from(body)[0] != FORMAT:
                        raise SnapshotError(
                            "the snapshot has a format that this release of coord cannot read:"
                            " upgrade coord"
                        )
                    self.checkpoint = Checkpoint.decode(body[_FORMAT.size :])
                case _Kind.NODES | _Kind.ROWS:
                    found = _records_in(body)
                    self._counts[kind is _Kind.ROWS] += len(found)
                case _Kind.END:
                    if list(_COUNTS.unpack(body)) != self._counts:
                        raise SnapshotError(
                            "records are missing: the snapshot or backup has other counts than its"
                            " last chunk says, so it is damaged. Use another copy"
                        )
        except struct_error as error:
            raise SnapshotError(
                f"the snapshot or backup is damaged: chunk {self._next_number} is malformed. Use"
                " another copy"
            ) from error
        self._kind = kind
        self._next_number += 1
        return ([], found) if kind is _Kind.ROWS else (found, [])

    def _opened(self, chunk: bytes) -> tuple[_Kind, bytes]:
        if len(chunk) < _FRAME.size:
            raise SnapshotError(
                "the snapshot or backup is damaged: a chunk is too short for its header. Use"
                " another copy"
            )
        checksum, number, kind = _FRAME.unpack_from(chunk)
        if checksum != crc32(memoryview(chunk)[_NUMBER_AT:]):
            raise SnapshotError(
                f"the snapshot or backup is damaged: in chunk {self._next_number}, the checksum is"
                " wrong. Use another copy"
            )
        if number != self._next_number:
            raise SnapshotError(
                f"the snapshot or backup is damaged: chunk {number} came where chunk"
                f" {self._next_number} was due. Use another copy"
            )
        if kind not in _NEXT_KINDS[self._kind]:
            raise SnapshotError(
                f"the snapshot or backup is damaged: chunk {number} is of a kind that cannot follow"
                " the chunk before it. Use another copy"
            )
        return _Kind(kind), chunk[_FRAME.size :]


class SnapshotWriter(ChunkReader):
    """Stores a snapshot as a new tree. `feed` and `finish` block on the disk, in any thread."""

    def __init__(self, path: Path) -> None:
        """Create the folder, which must not exist."""
        super().__init__()
        create_folder(path)
        # Nothing needs to be durable before `finish`: a start deletes an unfinished tree.
        self._environment = Environment(
            path, map_bytes=MAP_BYTES, locked=False, durable=False, damage=DamagedTree
        )
        self._file = TreeFile(self._environment)
        self._unsynced_bytes = 0

    def feed(self, chunk: bytes) -> None:
        """Store the next chunk; raises SnapshotError."""
        self.put(*self.take(chunk))
        self._unsynced_bytes += len(chunk)
        if self._unsynced_bytes > UNSYNCED_BYTES_MAX:
            self._environment.flush()
            self._unsynced_bytes = 0

    def put(self, nodes: Records, rows: Records) -> None:
        """Store verified records; raise SnapshotError if they are out of order."""
        if nodes:
            self._put(self._file.nodes, nodes)
        if rows:
            self._put(self._file.rows, rows)

    def finish(self, checkpoint: Checkpoint | None = None) -> Checkpoint:
        """Make the tree durable, and close it. A caller that used `put` passes the checkpoint."""
        assert checkpoint is not None or self.is_complete, (
            "a bug in coord: a snapshot must not be finished before its last chunk has come"
        )
        checkpoint = checkpoint or self.checkpoint
        transaction = self._environment.write()
        with self._environment.failing():
            self._file.put_state(transaction, b"point", checkpoint.encode())
        self._environment.commit(transaction)
        self._environment.sync()
        self._environment.close()
        return checkpoint

    def abort(self) -> None:
        """Close the tree; the caller removes its folder."""
        self._environment.close()

    def _put(self, database: Database, records: Records) -> None:
        transaction = self._environment.write()
        try:
            with transaction.cursor(db=database) as cursor:
                _, added = cursor.putmulti(records, append=True)
        except lmdb.Error as error:
            transaction.abort()
            raise self._environment.failure(error) from error
        if added != len(records):
            transaction.abort()
            raise SnapshotError(
                f"the snapshot or backup is damaged: its records from the key {records[0][0].hex()}"
                " on are not in order. Use another copy"
            )
        self._environment.commit(transaction)


def _records_in(body: bytes) -> Records:
    records = []
    at = 0
    while at < len(body):
        key_length, value_length = _RECORD.unpack_from(body, at)
        at += _RECORD.size
        key = body[at : at + key_length]
        at += key_length
        stored = body[at : at + value_length]
        at += value_length
        if at > len(body) or verified(key, stored) is None:
            raise SnapshotError(
                f"the snapshot or backup is damaged: its record with the key {key.hex()} is cut off"
                " or has a wrong checksum. Use another copy"
            )
        records.append((key, stored))
    return records
