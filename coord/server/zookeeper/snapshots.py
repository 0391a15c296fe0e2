"""Reads ZooKeeper's snapshots: `snapshot.ZXID`, with `.gz` or `.snappy` if compressed.

    "ZKSN" | version u32 | database i64
    sessions   count u32 | (id i64, timeout u32)*
    ACLs       count u32 | (number i64, vector<ACL>)*
    znodes     (path, data, number of the ACL, Stat)*; parents first, the root is ""
    end        path "/" | Adler-32 of all before u64 | "/"

What newer servers append is ignored. Source: server/persistence/FileSnap.java, SnapStream.java,
server/ReferenceCountedACLCache.java, server/DataTree.java.
"""

import gzip
from collections.abc import Callable, Iterator
from functools import partial
from pathlib import Path
from struct import Struct
from typing import BinaryIO, Final
from zlib import adler32
from zlib import error as deflate_error

from coord.base import jute
from coord.core.state.permissions import AclList
from coord.core.state.record import OPEN_ACL
from coord.server.backups.backup_file import Advance
from coord.server.zookeeper import snappy
from coord.server.zookeeper.transactions import DamagedFile
from coord.server.zookeeper.tree import LOST_ACL, StoredZnode, ZnodeTree, stored_acl

MAGIC: Final = b"ZKSN"
HEAD: Final = MAGIC + (2).to_bytes(4) + (-1).to_bytes(8, signed=True) + bytes(4)
"""The start of a snapshot without sessions, up to its ACLs."""
STORED_STAT: Final = Struct(">qqqqqiiiqq")
"""The ACL's number, then the Stat as in `StoredZnode`. Source: DataNode.java, StatPersisted."""
_HEAD_SIZE: Final = 16
_SESSION: Final = Struct(">qi")
_BLOCK_BYTES: Final = 1 << 20
_LENGTH_MAX: Final = 256 << 20
"""Far above any real path or data: `jute.maxbuffer` is 1 MiB, rarely a few dozen."""
_TOLD_EVERY: Final = 10_000
_OPEN: Final = -1
"""The number by which a snapshot names the ACL world:anyone."""


class _SnapshotStream:
    """Reads a snapshot with one block in memory. Raises ValueError and EOFError."""

    def __init__(self, blocks: Iterator[bytes]) -> None:
        self._blocks = blocks
        self._block = b""
        self._at = 0
        self._sum = adler32(b"")
        """The checksum of everything before the block."""

    @property
    def checksum(self) -> int:
        return adler32(self._block[: self._at], self._sum)

    def take(self, size: int) -> bytes:
        if self._at + size > len(self._block):
            self._fill(size)
        self._at += size
        return self._block[self._at - size : self._at]

    def number(self, size: int = 4) -> int:
        return int.from_bytes(self.take(size), signed=True)

    def buffer(self) -> bytes | None:
        length = self.number()
        if not -1 <= length <= _LENGTH_MAX:
            raise ValueError(
                f"the snapshot is damaged: a field claims the impossible length {length}. The"
                " import tries an older snapshot"
            )
        return None if length < 0 else self.take(length)

    def acl(self) -> bytes:
        """Read a vector<ACL>, and return it as coord stores it."""
        parts = [self.take(4)]
        for _ in range(int.from_bytes(parts[0], signed=True)):
            parts.append(self.take(4))
            for text in (self.buffer(), self.buffer()):
                parts += ((-1 if text is None else len(text)).to_bytes(4, signed=True), text or b"")
        return stored_acl(jute.decode_all(AclList, b"".join(parts)).acls)

    def _fill(self, size: int) -> None:
        self._sum, parts = self.checksum, [self._block[self._at :]]
        size -= len(parts[0])
        while size > 0:
            if (block := next(self._blocks, None)) is None:
                raise EOFError
            parts.append(block)
            size -= len(block)
        self._block, self._at = b"".join(parts), 0


def read_snapshot(tree: ZnodeTree, path: Path, zxid: int, advance: Advance) -> None:
    """Replace the tree's contents with a snapshot. Raises DamagedFile and OSError."""
    status = path.stat()
    tree.clear()
    try:
        with path.open("rb") as file:
            blocks = _blocks_in(file, path.suffix)
            stream = _SnapshotStream(blocks)
            if stream.take(len(MAGIC)) != MAGIC:
                raise DamagedFile(
                    f"{path} is not a ZooKeeper snapshot: it does not begin with a snapshot's"
                    " header, so the import skips it"
                )
            _read_beginning(tree, stream)
            _read_znodes(tree, stream, lambda: advance(file.tell(), status.st_size))
            is_right = stream.checksum == stream.number(8)
            for _block in blocks:  # let the decompressor verify its own checksums
                pass
    except (EOFError, ValueError, gzip.BadGzipFile, deflate_error) as error:
        if isinstance(error, DamagedFile):
            raise
        raise DamagedFile(
            f"{path} is damaged, or was not written to its end, so the import skips this snapshot"
        ) from error
    if not is_right:
        raise DamagedFile(
            f"{path} is damaged: its checksum is wrong, so the import skips this snapshot"
        )
    tree.zxid, tree.time_ms = zxid, status.st_mtime_ns // 1_000_000


def _blocks_in(file: BinaryIO, suffix: str) -> Iterator[bytes]:
    if suffix == ".snappy":
        return snappy.blocks_in(file)
    expanded = gzip.GzipFile(fileobj=file) if suffix == ".gz" else file
    return iter(partial(expanded.read, _BLOCK_BYTES), b"")


def _read_beginning(tree: ZnodeTree, stream: _SnapshotStream) -> None:
    stream.take(_HEAD_SIZE - len(MAGIC))
    for _ in range(stream.number()):
        tree.open_session(*_SESSION.unpack(stream.take(_SESSION.size)))
    tree.number_acl(_OPEN, OPEN_ACL)
    for _ in range(stream.number()):
        tree.number_acl(stream.number(8), stream.acl())


def _read_znodes(tree: ZnodeTree, stream: _SnapshotStream, tell: Callable[[], None]) -> None:
    count, known_parent, known_number, acl = 0, None, _OPEN, OPEN_ACL
    while (path := stream.buffer() or b"") != b"/":
        data = stream.buffer()
        number, *stat = STORED_STAT.unpack(stream.take(STORED_STAT.size))
        if number != known_number:
            # A snapshot taken during writes may lack an ACL. Replaying the log restores it.
            known_number, acl = number, tree.numbered_acl(number) or LOST_ACL
        if path and (parent := path.rpartition(b"/")[0]) != known_parent:
            if not path.startswith(b"/") or not tree.has(parent):
                raise ValueError(
                    "the snapshot is damaged: a znode comes before its parent. The import tries an"
                    " older snapshot"
                )
            known_parent = parent
        tree.put(path, StoredZnode(data, acl, *stat))
        count += 1
        if count % _TOLD_EVERY == 0:
            tell()
