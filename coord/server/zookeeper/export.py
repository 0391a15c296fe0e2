"""Converts a backup into a snapshot from which ZooKeeper can start.

Ephemeral znodes are left out, because their sessions are over. /zookeeper/config is reset. A
container that coord keeps for its data becomes a persistent znode, or ZooKeeper would delete it.
"""

from collections.abc import Iterator
from contextlib import closing, contextmanager
from pathlib import Path
from typing import BinaryIO, Final
from zlib import adler32

from coord.core.state import record as znode
from coord.core.state.genesis import CONFIG_PATH
from coord.core.state.paths import ROOT, child_of
from coord.core.state.permissions import READ_ACL
from coord.core.state.record import KIND_AT, NodeKind
from coord.core.state.tree import DataTree
from coord.server.backups.backup_file import Advance, BackupSummary, read
from coord.server.storage.mapped_memory import unmapping
from coord.server.storage.scratch import scratch_folder
from coord.server.storage.snapshots import SnapshotWriter
from coord.server.storage.tree import TreeStore
from coord.server.zookeeper.snapshots import HEAD, STORED_STAT
from coord.server.zookeeper.tree import CONTAINER_OWNER, TTL_OWNER

_TOLD_EVERY: Final = 1000


@contextmanager
def state_in(file: BinaryIO, scratch: Path, advance: Advance) -> Iterator[TreeStore]:
    """Unpack a backup into a temporary tree below `scratch`. Raises StorageError."""
    with unpacked(file, scratch, advance) as (store, _summary):
        yield store


@contextmanager
def unpacked(
    file: BinaryIO, scratch: Path, advance: Advance
) -> Iterator[tuple[TreeStore, BackupSummary]]:
    """Like `state_in`, but yield the backup's summary too."""
    with scratch_folder(".export-", scratch) as folder:
        path = folder / "tree"
        target = SnapshotWriter(path)
        try:
            for reading, nodes, rows in read(file):
                target.put(nodes, rows)
                advance(reading.records, reading.summary.records)
            target.finish(reading.checkpoint)
        finally:
            target.abort()
        with closing(TreeStore.open(path)) as store:
            yield store, reading.summary


def write_snapshot(file: BinaryIO, store: TreeStore, advance: Advance) -> tuple[int, int]:
    """Write a snapshot. Return the number of znodes, and the size of the largest one's data."""
    acls = {READ_ACL: 1}
    for _path, stored in unmapping(store, _znodes(store), _TOLD_EVERY):
        acls.setdefault(znode.acl_of(stored), len(acls) + 1)
    head = HEAD + len(acls).to_bytes(4)
    head += b"".join(number.to_bytes(8) + acl for acl, number in acls.items())
    file.write(head)
    tree = DataTree(store)
    checksum = adler32(head)
    total = tree.node_count
    count = 0
    longest = 0
    for path, stored in unmapping(store, _znodes(store), _TOLD_EVERY):
        data = _buffer(b"" if path == ROOT else path)
        data += _stored(path, stored, acls, is_kept=tree.is_kept(stored))
        file.write(data)
        checksum = adler32(data, checksum)
        longest = max(longest, znode.data_length_of(stored))
        count += 1
        if count % _TOLD_EVERY == 0:
            advance(count, total)
    end = _buffer(b"/")
    file.write(end + adler32(end, checksum).to_bytes(8) + end)
    return count, longest


def _znodes(store: TreeStore) -> Iterator[tuple[bytes, bytes]]:
    waiting = [iter([ROOT])]
    while waiting:
        if (path := next(waiting[-1], None)) is None:
            waiting.pop()
            continue
        stored = store.get(path)
        assert stored is not None, (
            "a znode that its parent lists is not in the tree: report this bug in coord"
        )
        if stored[KIND_AT] != NodeKind.EPHEMERAL:
            yield path, stored
            if znode.children_of(stored):
                waiting.append(_children(store, path))


def _children(store: TreeStore, path: bytes) -> Iterator[bytes]:
    with closing(store.listing(path)) as listing:
        while names := listing.take(_TOLD_EVERY):
            yield from (child_of(path, name) for name in names)


def _stored(path: bytes, stored: bytes, acls: dict[bytes, int], *, is_kept: bool = False) -> bytes:
    if path == CONFIG_PATH:
        return _buffer(b"") + STORED_STAT.pack(acls[READ_ACL], 0, 0, 0, 0, 0, 0, -1, 0, 0)
    stat = znode.stat_of(stored)
    kind = stored[KIND_AT]
    owner = CONTAINER_OWNER if kind == NodeKind.CONTAINER and not is_kept else 0
    if kind == NodeKind.TTL:
        owner = TTL_OWNER | znode.ttl_of(stored)
    creates = (znode.creates_of(stored) + (1 << 31)) % (1 << 32) - (1 << 31)
    return znode.body_of(stored)[: -znode.STAT_SIZE] + STORED_STAT.pack(
        acls[znode.acl_of(stored)],
        stat.czxid,
        stat.mzxid,
        stat.ctime,
        stat.mtime,
        stat.version,
        creates,
        stat.aversion,
        owner,
        stat.pzxid,
    )


def _buffer(data: bytes) -> bytes:
    return len(data).to_bytes(4) + data
