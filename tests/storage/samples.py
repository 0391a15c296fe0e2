"""Helpers for storage tests: sample entries and trees, a dump of a store, and file damage."""

import os
import resource
import shutil
from contextlib import contextmanager
from pathlib import Path
from tempfile import TemporaryDirectory

import lmdb

from coord.core.consensus import log
from coord.core.consensus.configuration import Configuration
from coord.core.consensus.effects import InstalledSnapshot, Persist
from coord.core.consensus.log import HardState, LogEntry, LogPosition
from coord.core.state.store import PATH_KEY, Store, Table
from coord.server.backups import catch_up
from coord.server.storage.checkpoint import CheckpointWriter
from coord.server.storage.folder import DataFolder
from coord.server.storage.log import DurableLog
from coord.server.storage.recovery import open_log
from coord.server.storage.tree import TreeStore

Everything = tuple[dict[bytes, bytes], dict[Table, list[tuple[bytes, bytes]]]]


def history(
    count: int, *, after: LogPosition = log.ORIGIN, epoch: int = 1, size: int = 20
) -> list[LogEntry]:
    entries = []
    for number in range(count):
        payload = (b"%d." % (after.index + 1) * size)[:size] + b"%d" % number
        entry = log.make_entry(after, epoch, log.EntryKind.OPERATIONS, payload)
        entries.append(entry)
        after = log.position_after(entry)
    return entries


def persist(
    *entries: LogEntry,
    hard: HardState | None = None,
    truncate_after: int | None = None,
    snapshot: InstalledSnapshot | None = None,
) -> Persist:
    return Persist(1, hard, truncate_after, tuple(entries), snapshot)


def snapshot_named(name: str, point: LogPosition) -> InstalledSnapshot:
    configuration = Configuration(5, b"", "majority", ())
    return InstalledSnapshot(point.index, point.epoch, point.chain, name, configuration)


def opened_log(path: Path) -> DurableLog:
    folder = DataFolder(path, 1)
    try:
        return open_log(folder.log_path)
    finally:
        folder.close()


def begin_frames(log: DurableLog) -> None:
    """Make the log's next small append go to the write-ahead file, as a frame.

    This opens that file, and commits the LMDB transaction which records that frames may follow.
    """
    log.write_ahead()
    log.write([])


@contextmanager
def files_up_to(size):
    """Limit the size of the files that this process writes, to simulate a full disk."""
    limits = resource.getrlimit(resource.RLIMIT_FSIZE)
    resource.setrlimit(resource.RLIMIT_FSIZE, (size, limits[1]))
    yield
    resource.setrlimit(resource.RLIMIT_FSIZE, limits)


def plant(store: Store) -> None:
    """Give an empty store its root znode, and the row with the key that hashes paths."""
    store.put_row(Table.META, PATH_KEY, b"\0\0\0\0sixteen bytes ok")
    store.put(b"/", b"root")


def fill(store: Store, count: int, *, parents: int = 10, value: bytes = b"v" * 60) -> None:
    """Put `count` znodes below `parents` parent znodes into a store, and `count` session rows."""
    plant(store)
    for number in range(parents):
        store.put(b"/parent%d" % number, b"p")
    for number in range(count):
        store.put(b"/parent%d/node%06d" % (number % parents, number), value + b"%d" % number)
        store.put_row(Table.SESSIONS, b"%08d" % number, b"s%d" % number)


def everything(store: Store) -> Everything:
    """Return all of a store's znodes, found from the root down, and the rows of all its tables."""
    nodes: dict[bytes, bytes] = {}
    waiting = [b"/"]
    while waiting:
        path = waiting.pop()
        record = store.get(path)
        if record is None:
            assert path == b"/", f"{path!r} is listed and not there"
            continue
        nodes[path] = record
        below = b"/" if path == b"/" else path + b"/"
        names = store.children(path)
        assert len(set(names)) == len(names), f"a child of {path!r} is listed twice"
        assert all(names), f"a child of {path!r} has no name"
        waiting += (below + name for name in names)
    return nodes, {table: list(store.rows(table)) for table in Table}


def flush_all(tree: TreeStore, index: int, configuration: bytes = b"") -> None:
    catch_up.write_checkpoint(tree, LogPosition(index, 1, index * 7), configuration)


def begin_flush(tree: TreeStore, index: int) -> CheckpointWriter:
    """Begin a checkpoint, fill and commit its first transaction, and return its writer.

    If the checkpoint first writes its changes to a journal, and is small enough, that journal is
    then complete.
    """
    flush = tree.freeze(LogPosition(index, 1, index), b"")
    flush.commit()
    while not flush.fill(0):
        pass
    flush.commit()
    return flush


def flip_bit(path: Path, database: bytes, key: bytes, at: int) -> None:
    """Flip one bit in byte `at` of a value, wherever the LMDB file holds that value's bytes."""
    file = path / "data.mdb"
    with TemporaryDirectory() as copy:  # the file itself may be open
        shutil.copy(file, copy)
        environment = lmdb.open(copy, max_dbs=8, lock=False, map_size=1 << 30, readonly=True)
        opened = environment.open_db(database, create=False)
        with environment.begin() as transaction:
            value = transaction.get(key, db=opened)
        environment.close()
    data = file.read_bytes()
    rotten = bytearray(value)
    rotten[at] ^= 0x10
    assert value in data
    file.write_bytes(data.replace(value, rotten))


def spoil(path: Path, index: int) -> None:
    """Damage an entry of the log in a data folder."""
    folder = DataFolder(path, 1)
    flip_bit(folder.log_path, b"entries", index.to_bytes(8, "big"), 20)
    folder.close()


def write_without_flush(log):
    """Write the log's pending records to the write-ahead file, but do not flush them.

    This is the state while the writer threads wait for their flushes.
    """
    for frame in log._ahead._unflushed:
        os.pwrite(log._ahead._descriptors[-1], frame.data, frame.at)
