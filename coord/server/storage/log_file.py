"""The log's LMDB file and its flush mark, read and patched without LMDB.

The *flush mark* is a file that records the last flushed write. A *frame* is a small write that went
to the write-ahead file instead of LMDB. LMDB's two *meta pages* point to its last two transactions.
`recovery` decides what the findings mean: see docs/design/storage.md.
"""

import mmap
import os
from collections.abc import Iterator
from contextlib import closing, contextmanager, suppress
from pathlib import Path
from threading import Lock
from typing import Final

from coord.base.host import unix
from coord.core.consensus.log import HardState, follows
from coord.server.storage import log_format as records
from coord.server.storage.checksum import verified, with_checksum
from coord.server.storage.errors import StorageFailed
from coord.server.storage.flushes import drop_cached, flush_data, flush_file
from coord.server.storage.lmdb_environment import DATA, raise_if_full
from coord.server.storage.lmdb_pages import (
    HEAD_BYTES,
    NUMBER_AT,
    OVERFLOWS,
    PAGE,
    Broken,
    Item,
    MetaPage,
    PageChecker,
    meta_pages,
)

FLUSHED: Final = "flushed"
LARGE_BYTES: Final = 1900
"""LMDB puts a value that is a little longer than this on overflow pages."""

_MARK_KEY: Final = FLUSHED.encode()
_pack_number: Final = records.NUMBER.pack
_DATABASES: Final = {b"state": True, b"entries": False}
"""The log's databases, and whether a bad checksum in one is fatal. Peers can repair an entry."""
_NUMBER_BITS: Final = 48
"""The mark holds the transaction's number in so many low bits, and the frame count above them."""


@contextmanager
def writing_to(path: Path) -> Iterator[None]:
    """Turn an OSError into DiskFull or StorageFailed."""
    try:
        yield
    except OSError as error:
        raise_if_full(error, path)
        raise StorageFailed(
            f"a write in {path} failed: {error.strerror}; check the disk"
        ) from error


class FlushMark:
    """Records the last transaction whose flush completed, and the flushed frames after it.

    The mark is usually written without a flush. After a power cut it may lag, but it is never
    ahead. Any thread may write it, and it never goes back: a late `write` must not undo a
    `write_durably`, or recovery could drop an acknowledged transaction.
    """

    def __init__(self, folder: Path) -> None:
        self._path = folder / FLUSHED
        self._lock = Lock()
        self.written = -1, 0
        """The transaction and the frame count that this object has written last."""
        with writing_to(self._path):
            self._descriptor = os.open(self._path, os.O_RDWR | os.O_CREAT, 0o600)

    def write(self, transaction: int, frames: int = 0) -> None:
        """Write the mark without flushing it, unless it is that far already."""
        packed = _pack_number(frames << _NUMBER_BITS | transaction)
        with self._lock, writing_to(self._path):
            if (transaction, frames) > self.written:
                unix.pwrite(self._descriptor, with_checksum(_MARK_KEY, packed), 0)
                self.written = transaction, frames

    def write_durably(self, transaction: int, frames: int = 0) -> None:
        """Write the mark and flush it."""
        self.write(transaction, frames)
        with writing_to(self._path):
            flush_file(self._descriptor)

    def close(self) -> None:
        """Close the file; may be repeated."""
        if self._descriptor >= 0:
            os.close(self._descriptor)
            self._descriptor = -1


def read_mark(folder: Path) -> tuple[int, int] | None:
    """Return the mark's transaction and frame count; None if the file is missing or damaged."""
    try:
        value = verified(_MARK_KEY, (folder / FLUSHED).read_bytes())
    except FileNotFoundError:
        return None
    if value is None:
        return None
    frames, transaction = divmod(records.number(value), 1 << _NUMBER_BITS)
    return transaction, frames


def undo_commit(folder: Path) -> None:
    """Roll back the newest transaction after its flush has failed, if the disk still allows it.

    The kernel may treat the unwritten pages as clean. The next start would then find the
    transaction intact in memory, and a second flush would succeed without writing anything.
    """
    with suppress(OSError, Broken), closing(LogFile(folder / DATA)) as file:
        file.roll_back()


class LogFile:
    """The log's LMDB file. A `state` is what one of its two meta pages points to."""

    def __init__(self, path: Path) -> None:
        self._descriptor = os.open(path, os.O_RDWR)
        try:
            self._data = mmap.mmap(self._descriptor, 0, access=mmap.ACCESS_READ)
        except BaseException:
            os.close(self._descriptor)
            raise

    def close(self) -> None:
        """Close the file."""
        self._data.close()
        os.close(self._descriptor)

    def states(self) -> tuple[MetaPage, MetaPage]:
        """Return the older state and the newest one."""
        return meta_pages(self._data)

    def check(self, state: MetaPage) -> None:
        """Raise Broken if anything but the value of an entry is wrong."""
        if state.number:
            hard = self._records(state).get(b"hard")
            if hard is not None and records.transaction_of(hard) != state.number:
                raise Broken(
                    f"the log file is damaged: LMDB transaction {state.number} points to the pages"
                    " of another transaction; check the disk"
                )
            PageChecker(self._data, state).check(_DATABASES)
            if hard is None:
                raise Broken(
                    f"the log file is damaged: LMDB transaction {state.number} lacks the record"
                    " with the replica's epochs (hard state); check the disk"
                )

    def secret(self) -> bytes:
        """Return the random bytes that identify frames of the newest state; b"" if it has none."""
        return self._records(self.states()[1]).get(b"ahead", b"")

    def is_stamped(self, inodes: bytes) -> bool:
        """Tell whether the last run may have written frames beside this very file.

        Any release's next start takes over the frames and draws a new secret, which voids the
        stamp. A copy has other inodes, so the manual's salvage can leave the frames out.
        """
        return self._records(self.states()[1]).get(b"stamp") == self.secret() + inodes

    @property
    def needs_frames(self) -> bool:
        """Like `is_stamped`, but also true for a copy of the file."""
        secret, stamp = self.secret(), self._records(self.states()[1]).get(b"stamp", b"")
        return bool(secret) and stamp.startswith(secret)

    def disk_and_hard_state(self) -> tuple[int, HardState]:
        """Return the disk id and the hard state of the newest state, without later frames."""
        values = self._records(self.states()[1])
        disk_id = records.number(values.get(b"birth", b""))
        return disk_id, records.unpacked_hard(values.get(b"hard"))

    def large_records(self, state: MetaPage) -> set[tuple[bytes, int]]:
        """Return key and offset of each record on overflow pages."""
        items = self._items(state, b"state")
        return {(item.key, item.start) for item in items if item.flags & OVERFLOWS}

    def extent(self, state: MetaPage) -> tuple[int, int]:
        """Return the last index up to which all entries are intact, and where the log ended."""
        values = self._records(state)
        base = records.unpacked_point(values.get(b"base"))
        index, chain, intact = base.index, base.chain, base.index
        for item in self._items(state, b"entries"):
            index += 1
            if item.key != records.INDEX.pack(index):
                raise Broken(
                    f"the log file is damaged: entry {index} is missing from its place in the log;"
                    " check the disk"
                )
            entry = records.unpacked_entry(index, self._stored(item))
            if entry is not None and intact == index - 1 and follows(chain, entry):
                intact, chain = index, entry.chain
        reach = records.unpacked_hard(values.get(b"hard")).reach
        if 0 < reach.index < index:
            raise Broken(
                f"the log file is damaged: it holds entries after entry {reach.index}, which it"
                " records as its last; check the disk"
            )
        if reach.index == intact > base.index and reach.chain != chain:
            intact -= 1
        return intact, max(index, reach.index)

    def renumber(self, number: int) -> None:
        """Correct the number in the meta page that belongs to this transaction."""
        start = (number & 1) * self.states()[1].free.page_bytes
        unix.pwrite(self._descriptor, PAGE.pack(number), start + NUMBER_AT)

    def roll_back(self) -> None:
        """Overwrite the newest meta page with a copy of the older one, under a lower number."""
        older, newest = self.states()
        page_bytes = newest.free.page_bytes
        source, target = (older.number & 1) * page_bytes, (newest.number & 1) * page_bytes
        roots = self._data[source + HEAD_BYTES : source + NUMBER_AT]
        number = PAGE.pack(max(0, newest.number - 2))
        unix.pwrite(self._descriptor, roots + number, target + HEAD_BYTES)

    def flush(self) -> None:
        """Flush the file. If that fails, drop its cached pages: the next start reads the disk.

        Nothing is rolled back here, because the newest transaction may have been acknowledged.
        """
        try:
            flush_data(self._descriptor)
        except OSError:
            self._data.close()  # mapped pages would stay in the cache
            with suppress(OSError):
                drop_cached(self._descriptor)
            raise

    def _items(self, state: MetaPage, database: bytes) -> Iterator[Item]:
        pages = PageChecker(self._data, state)
        tree = pages.trees(_DATABASES).get(database)
        return iter(()) if tree is None else pages.items(tree)

    def _records(self, state: MetaPage) -> dict[bytes, bytes]:
        stored = {item.key: self._stored(item) for item in self._items(state, b"state")}
        values = {key: verified(key, value) for key, value in stored.items()}
        return {key: value for key, value in values.items() if value is not None}

    def _stored(self, item: Item) -> bytes:
        return self._data[item.start : item.start + item.size]
