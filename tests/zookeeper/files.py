"""Helpers that build snapshots and transaction logs in ZooKeeper's file formats."""

from base64 import b64decode
from zlib import adler32

from coord.base import jute
from coord.base.wire.numbers import OpCode
from coord.server.zookeeper.folder import follow_logs
from coord.server.zookeeper.snapshots import HEAD, STORED_STAT
from coord.server.zookeeper.transactions import Create, Header


def create(path, creates=1, *, is_ephemeral=False):
    return OpCode.CREATE, jute.encode(Create(path, b"", None, is_ephemeral, creates))


def write_log(folder, transactions):
    """Write {zxid: (kind, body)} as one ZooKeeper transaction log, and return its path."""
    data = b"ZKLG" + bytes(12)
    for zxid, (kind, body) in transactions.items():
        record = jute.encode(Header(1, 0, zxid, 0, kind)) + body
        data += adler32(record).to_bytes(8) + len(record).to_bytes(4) + record + b"B"
    path = folder / f"log.{min(transactions):x}"
    path.write_bytes(data + bytes(100))
    return path


def replayed(tree, folder):
    follow_logs(tree, folder, lambda *_: None)
    return {path: znode for path, znode in tree.znodes() if not path.startswith(b"/zookeeper")}


SNAPPY = b64decode(
    "glNOQVBQWQAAAAABAAAAAQAAAJ7JAyBaS1NOAAAAAv8NAQAACQEAAQkHBQgBDAEEPAV3b3JsZAAAAAZhbnlvbmUNIwAA"
    "DToRO94BACgKL3pvb2tlZXBlcgFD/lYADVYAERlWGC9jb25maWcBXQ0BAdaSAQABjUopAAAQHV0QcXVvdGEBJAEsAQEB"
    "DOoBACwBLwAAAAC4ojtJAAANDQ0BAAINCDQAAAAAAJW5PVkAAAABLw=="
)
"""The Snappy-compressed snapshot that ZooKeeper 3.8 writes before its first transaction."""


def snapshot_of(count, size):
    """Return a ZooKeeper snapshot of /, /zookeeper and `count` more znodes of `size` bytes each."""
    stat = STORED_STAT.pack(-1, *[0] * 9)
    paths = [b"", b"/zookeeper", *(b"/%d" % number for number in range(count))]
    znodes = (
        len(path).to_bytes(4) + path + size.to_bytes(4) + bytes(size) + stat for path in paths
    )
    data = HEAD + bytes(4) + b"".join(znodes) + b"\0\0\0\1/"
    return data + adler32(data).to_bytes(8) + b"\0\0\0\1/"


def resealed(snapshot):
    data = snapshot[:-13]
    return data + adler32(data).to_bytes(8) + snapshot[-5:]
