"""Converts ZooKeeper's state into a backup for `coord restore`."""

from collections.abc import Iterator
from contextlib import closing, contextmanager
from pathlib import Path
from secrets import token_bytes
from typing import Final

from coord.base import jute
from coord.core.consensus.configuration import Configuration
from coord.core.consensus.log import LogPosition
from coord.core.state import genesis
from coord.core.state.genesis import CONFIG_PATH, FORMAT_LEVEL, Settings
from coord.core.state.passwords import Algorithms
from coord.core.state.record import HEAD, STAT, NodeKind, sealed
from coord.core.state.sessions import SessionTable
from coord.core.state.tree import DataTree
from coord.server.backups.backup_file import Backup
from coord.server.backups.catch_up import write_checkpoint
from coord.server.storage.mapped_memory import unmap_pages, unmapping
from coord.server.storage.scratch import scratch_folder
from coord.server.storage.tree import TreeStore
from coord.server.zookeeper.tree import CONTAINER_OWNER, StoredZnode, ZnodeTree, ttl_of

FLUSHED_BYTES: Final = 16 << 20
"""The memtable is written to the tree's file when it reaches this size."""


@contextmanager
def converted(
    znodes: ZnodeTree, scratch: Path, algorithms: Algorithms = ()
) -> Iterator[Iterator[bytes]]:
    """Yield the pieces of a backup of ZooKeeper's state. Raises StorageError.

    The folder `scratch` needs room for the state while the block runs. `algorithms` are the digest
    algorithms of the passwords in the ACLs.
    """
    with (
        scratch_folder(".import-", scratch) as folder,
        closing(TreeStore.create(folder / "tree")) as store,
    ):
        _put_all(store, znodes, algorithms)
        backup = Backup.begin(store, znodes.time_ms)
        assert backup is not None, (
            "the imported tree is flushed, but gives no backup: report this bug in coord"
        )
        yield unmapping(store, backup, every=32)
        backup.close()


def _put_all(store: TreeStore, znodes: ZnodeTree, algorithms: Algorithms) -> None:
    settings = Settings(FORMAT_LEVEL, b"", token_bytes(16), None, ttl_nodes=znodes.has_ttl)
    settings = settings.with_digest_algorithms(algorithms)
    configuration = Configuration(0, jute.encode(settings), "majority", ()).encode()
    tree, point = DataTree(store), LogPosition(1, 0, 0)
    tree.zxid, tree.time_ms = max(znodes.zxid, znodes.newest_zxid), znodes.time_ms
    genesis.begin(tree, settings)
    # ZooKeeper's /zookeeper/config lists the old servers, and 3.4 lacks that znode.
    znodes.put_empty(CONFIG_PATH)
    for path, znode in znodes.znodes():
        if path != CONFIG_PATH:
            tree.place(path, record_of(path, znode))
        if store.overlay_bytes > FLUSHED_BYTES:
            tree.save()
            write_checkpoint(store, point, configuration)
            unmap_pages(store)
    genesis.place_configuration(tree)
    sessions = SessionTable(tree)
    for session, timeout_ms in znodes.owners():
        sessions.adopt(session, timeout_ms)
    tree.save()
    write_checkpoint(store, point, configuration)


def record_of(path: bytes, znode: StoredZnode) -> bytes:
    """Encode a znode as coord stores it."""
    is_ephemeral = znode.is_ephemeral
    ttl_ms = 0 if is_ephemeral else ttl_of(znode.owner)
    kind = NodeKind.TTL if ttl_ms else NodeKind.PERSISTENT
    if is_ephemeral:
        kind = NodeKind.EPHEMERAL
    elif znode.owner == CONTAINER_OWNER:
        kind = NodeKind.CONTAINER
    # ZooKeeper's counter is a signed 32-bit number, and turns negative after 2**31.
    creates, children = znode.creates & 0xFFFFFFFF, znode.children
    cversion = int.from_bytes((2 * creates - children & 0xFFFFFFFF).to_bytes(4), signed=True)
    data = b"" if znode.data is None else znode.data
    stat = STAT.pack(
        znode.czxid,
        znode.mzxid,
        znode.ctime,
        znode.mtime,
        znode.version,
        cversion,
        znode.aversion,
        znode.owner if is_ephemeral else 0,
        len(data),
        children,
        znode.pzxid,
    )
    length = -1 if znode.data is None else len(data)
    head = HEAD.pack(kind, ttl_ms, creates, len(znode.acl)) + znode.acl
    return sealed(path, head + length.to_bytes(4, signed=True) + data + stat)
