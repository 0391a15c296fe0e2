"""The backup file: a whole tree at one zxid, with every byte checksummed.

    coord backup 1 CHECKSUM SUMMARY\n       a line of text: format, CRC-32 of the rest, JSON
    length u32 | chunk                      repeated: the chunks of `snapshots`, END included

Rules

1. A file is whole if it ends with END, the counts are right, and its records have the digest that
   the replicas had at that zxid.
2. The key for session passwords is left out, so a reader cannot take over a session. A restore
   draws a new key. The row that held the key keeps its old checksum, because the digest is a sum of
   such checksums.
3. Releases only add fields to the summary, and readers ignore unknown fields.
"""

import json
from collections.abc import Callable, Iterator
from struct import Struct
from time import monotonic
from typing import BinaryIO, Final
from zlib import crc32

import attrs

from coord.base import jute
from coord.base.frozen import frozen
from coord.core.consensus.configuration import Configuration, shown_number
from coord.core.consensus.log import EntryKind, LogEntry
from coord.core.state.genesis import SETTINGS_KEY, Settings
from coord.core.state.rows import term_of
from coord.core.state.store import Table
from coord.core.state.tree import STATE_KEY, counts_in
from coord.server.storage.checksum import verified, with_checksum
from coord.server.storage.errors import StorageError
from coord.server.storage.snapshots import ChunkReader, Records, SnapshotReader
from coord.server.storage.tree import TreeStore
from coord.server.storage.tree_file import STATE_ROW, Checkpoint, RecordSum

FORMAT: Final = 1
FIRST_LINE_MAX: Final = 64 << 10
_MAGIC: Final = b"coord backup "
_LENGTH: Final = Struct("<I")
_PIECE_MAX: Final = 64 << 20
"""No chunk is this long: a chunk ends with the first record that exceeds CHUNK_BYTES."""
_SETTINGS_ROW: Final = bytes([Table.META]) + SETTINGS_KEY


Advance = Callable[[int, int], None]
"""Takes the progress: how much is done, and the total."""


class BackupError(StorageError):
    """The file is not a whole backup that this release can read; the text says why."""


@frozen
class BackupSummary:
    """The first line of a backup: the state after `zxid`, as `coord status` shows it."""

    zxid: int
    digest: str
    ensemble: str
    taken_ms: int
    """When it was taken, in milliseconds since 1970; no change in it is later."""
    znodes: int
    data_bytes: int
    """Bytes of all paths and data."""
    records: int
    """The number of records in the file, for progress bars."""


class Backup:
    """Yields the pieces of a backup file. Close it if it is not read to its end."""

    def __init__(self, summary: BackupSummary, export: SnapshotReader) -> None:
        self.summary = summary
        self._export = export
        text = json.dumps(attrs.asdict(summary)).encode()
        self._first_line = b"%s%d %08x %s\n" % (_MAGIC, FORMAT, crc32(text), text)

    @classmethod
    def begin(
        cls,
        tree: TreeStore,
        taken_ms: int,
        least_index: int = 1,
        check_record: Callable[[bytes], None] | None = None,
    ) -> Backup | None:
        """Begin a backup of the tree's last checkpoint.

        Returns None if that is older than `least_index`, or the tree is still being checked or
        recovered after a start. `check_record` gets the record of each znode first, and may raise
        to end the backup.
        """
        shared = tree.share(max(1, least_index))
        if shared is None:
            return None
        view, checkpoint = shared
        rows, transaction = tree.file.rows, view.transaction
        state = transaction.get(STATE_ROW, b"", rows)
        counts = counts_in(state[4:-4])
        records = sum(transaction.stat(each)["entries"] for each in (tree.file.nodes, rows))
        configuration = Configuration.decode(checkpoint.configuration)
        summary = BackupSummary(
            zxid=counts.zxid,
            digest=shown_digest(counts.sum + int.from_bytes(state[:4])),
            ensemble=shown_number(configuration.ensemble),
            taken_ms=max(taken_ms, counts.time_ms),
            znodes=counts.node_count,
            data_bytes=counts.data_bytes,
            records=records,
        )
        settings = _without_key(transaction.get(_SETTINGS_ROW, b"", rows))
        # `follows` holds the previous configuration, and with it the password key.
        bare = attrs.evolve(configuration, settings=settings[4:-4], follows=b"")
        checkpoint = Checkpoint(checkpoint.position, bare.encode())
        rows_sent = {_SETTINGS_ROW: settings}
        export = SnapshotReader(view, checkpoint, monotonic, rows_sent, check_record)
        return cls(summary, export)

    def __iter__(self) -> Backup:
        return self

    def __next__(self) -> bytes:
        if line := self._first_line:
            self._first_line = b""
            return line
        chunk = next(self._export)
        return _LENGTH.pack(len(chunk)) + chunk

    @property
    def is_over(self) -> bool:
        """Whether the last piece was produced."""
        return self._export.is_over

    def close(self) -> None:
        """Release the tree; may be repeated."""
        self._export.close()


class BackupReader(ChunkReader):
    """Checks and decodes the pieces of a backup, in order."""

    def __init__(self) -> None:
        super().__init__()
        self._summary: BackupSummary | None = None
        self._sum = RecordSum()

    @property
    def summary(self) -> BackupSummary:
        """The summary; known after the first piece."""
        assert self._summary is not None, (
            "a bug in coord: a backup's first piece must be read before its summary"
        )
        return self._summary

    def take(self, chunk: bytes) -> tuple[Records, Records]:
        """Return the nodes and rows in the next piece; raises BackupError and SnapshotError."""
        if self._summary is None:
            self._summary = _summary_in(chunk)
            return [], []
        nodes, rows = super().take(chunk[_LENGTH.size :])
        for key, stored in nodes:
            self._sum.add(b"nodes", key, stored)
        for key, stored in rows:
            term = int.from_bytes(stored[:4])
            self._sum.add(b"rows", key, stored)
            if key == STATE_ROW and term_of(Table.META, STATE_KEY, stored[4:-4]) != term:
                raise BackupError(
                    "the backup's record with the tree's counters is damaged. Use another backup"
                )
        found, told = shown_digest(self._sum.total), self.summary.digest
        if self.is_complete and found != told:
            raise BackupError(
                f"the backup is damaged: its records have the digest {found}, but its header says"
                f" {told}. Use another backup. If you are taking this one, the replica's tree is"
                ' stale: see "A stale tree" in docs/operating/failures.md'
            )
        return nodes, rows


def pieces_in(file: BinaryIO) -> Iterator[bytes]:
    """Yield the pieces of a file, up to the last complete one."""
    line = file.readline(FIRST_LINE_MAX)
    yield line
    while length := file.read(_LENGTH.size):
        size = int.from_bytes(length, "little")
        chunk = file.read(size) if size <= _PIECE_MAX else b""
        if len(length) < _LENGTH.size or len(chunk) < size:
            return
        yield length + chunk


def read(file: BinaryIO) -> Iterator[tuple[BackupReader, Records, Records]]:
    """Read a backup to its end, checking all of it; raises BackupError."""
    reading = BackupReader()
    for piece in pieces_in(file):
        try:
            nodes, rows = reading.take(piece)
        except BackupError:
            raise
        except StorageError as error:
            raise BackupError(str(error)) from error
        yield reading, nodes, rows
        if reading.is_complete:
            if file.read(1):
                raise BackupError(
                    "the file has further bytes after the end of the backup. Copy the file again,"
                    " or use another backup"
                )
            return
    expected = reading.summary.records
    raise BackupError(
        f"the backup is cut short after {reading.records} of {expected} records. Copy the file"
        " again, or use another backup"
    )


def shown_digest(digest: int) -> str:
    """Return a digest as `coord status` shows it."""
    return f"{digest:016x}"


def _without_key(stored: bytes) -> bytes:
    value = verified(_SETTINGS_ROW, stored)
    assert value is not None, "a bug in coord: a founded tree must have a record with its settings"
    return with_checksum(_SETTINGS_ROW, value[:4] + _keyless(value[4:]))


def _keyless(settings: bytes) -> bytes:
    return jute.encode(attrs.evolve(jute.decode_all(Settings, settings), password_key=b""))


def without_key(entry: LogEntry) -> LogEntry:
    """Return a log entry without the password key (rule 2); its chain checksum stays unchanged."""
    if entry.kind != EntryKind.CONFIGURATION:
        return entry
    configuration = Configuration.decode(entry.payload)
    if configuration.ends_change:  # it repeats the configuration before it
        return attrs.evolve(entry, kind=EntryKind.EMPTY, payload=b"")
    bare = attrs.evolve(configuration.alone, settings=_keyless(configuration.settings))
    return attrs.evolve(entry, payload=bare.encode())


def _summary_in(line: bytes) -> BackupSummary:
    if not line.startswith(_MAGIC):
        raise BackupError(
            "the file does not begin as a backup of coord does. Name a file that `coord backup` has"
            " written, and decompress it first if it is compressed"
        )
    number, _, rest = line.removeprefix(_MAGIC).partition(b" ")
    if number.isdigit() and int(number) > FORMAT:
        raise BackupError(
            f"the backup has format {int(number)}, from a newer coord; this coord reads formats up"
            f" to {FORMAT}, so upgrade coord"
        )
    checksum, _, text = rest.removesuffix(b"\n").partition(b" ")
    is_right = number == b"%d" % FORMAT and checksum == b"%08x" % crc32(text)
    if not is_right or not line.endswith(b"\n"):
        raise BackupError("the backup's first line, the header, is damaged. Use another backup")
    told = json.loads(text)
    return BackupSummary(**{each.name: told[each.name] for each in attrs.fields(BackupSummary)})
