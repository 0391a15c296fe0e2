"""Reads ZooKeeper's transaction logs.

    "ZKLG" | version u32 | database i64 | records | zeros
    record   Adler-32 of the transaction u64 | length u32 | transaction | "B"

1. A file ends with its last complete record. If more than zeros follow, a crash has torn a record
   that was never acknowledged, or the file is damaged or partly copied.
2. A record with a wrong checksum is damage if more records follow it. Reading then fails.
3. ZooKeeper fills a log with zeros ahead of its records. So a crash leaves the beginning of one
   record, and then zeros up to that record's end and beyond.

Source: server/persistence/FileTxnLog.java, server/util/SerializeUtils.java, zookeeper.jute.
"""

from collections.abc import Iterator
from pathlib import Path
from typing import BinaryIO, Final
from zlib import adler32

import attrs

from coord.base import jute
from coord.base.jute import Bool, Buffer, Bytes, Int, Items, Long, Vector
from coord.base.wire.records import Acl

MAGIC: Final = b"ZKLG"
_HEAD_SIZE: Final = 16
_FRAME_SIZE: Final = 12
"""The bytes of a record before its transaction."""
_RECORD_END: Final = b"B"
_LENGTH_MAX: Final = 256 << 20
"""Far above any real transaction: `jute.maxbuffer` is 1 MiB, rarely a few dozen."""


class DamagedFile(ValueError):  # noqa: N818 - says what it is
    """A file is damaged, or is not ZooKeeper's."""


@attrs.frozen
class Header:
    """Begins every transaction. Source: txn.TxnHeader."""

    session: Long
    cxid: Int
    zxid: Long
    time_ms: Long
    kind: Int
    """An `OpCode`."""


@attrs.frozen
class Create:
    """A new znode. Source: txn.CreateTxn."""

    path: Bytes
    data: Buffer
    acl: Vector[Acl]
    is_ephemeral: Bool
    creates: Int
    """How many children its parent has had, with this one."""


@attrs.frozen
class CreateContainer:
    """A new container. Source: txn.CreateContainerTxn."""

    path: Bytes
    data: Buffer
    acl: Vector[Acl]
    creates: Int


@attrs.frozen
class CreateTtl:
    """A new znode with a time to live. Source: txn.CreateTTLTxn."""

    path: Bytes
    data: Buffer
    acl: Vector[Acl]
    creates: Int
    ttl_ms: Long


@attrs.frozen
class Delete:
    """A deletion. Source: txn.DeleteTxn."""

    path: Bytes


@attrs.frozen
class SetData:
    """New data, with its version. Source: txn.SetDataTxn."""

    path: Bytes
    data: Buffer
    version: Int


@attrs.frozen
class SetAcl:
    """A new ACL, with its version. Source: txn.SetACLTxn."""

    path: Bytes
    acl: Vector[Acl]
    version: Int


@attrs.frozen
class OpenSession:
    """A new session. Source: txn.CreateSessionTxn."""

    timeout_ms: Int


@attrs.frozen
class CloseSession:
    """The end of a session; older servers name no paths. Source: txn.CloseSessionTxn."""

    paths: Items[Bytes]


@attrs.frozen
class Part:
    """One operation of a multi. Source: txn.Txn."""

    kind: Int
    data: Bytes


@attrs.frozen
class Multi:
    """Several operations at once. Source: txn.MultiTxn."""

    parts: Items[Part]


@attrs.frozen
class LoggedTransaction:
    """A transaction's header, its body, and the offset of its end in the file."""

    header: Header
    body: bytes
    end: int


def transactions_in(path: Path) -> Iterator[LoggedTransaction]:
    """Yield a file's transactions. Raises DamagedFile and OSError."""
    with path.open("rb") as file:
        head = file.read(_HEAD_SIZE)
        if not head.strip(b"\0"):
            return  # the server crashed before it wrote anything
        if not head.startswith(MAGIC):
            raise DamagedFile(
                f"{path} is not a ZooKeeper log: move it away, or import another server's files"
            )
        while data := _next(file, path):
            try:
                header, at = jute.decode(Header, data)
            except jute.DecodeError as error:
                raise DamagedFile(
                    f"{path} is damaged: a transaction has no header. Import another server's files"
                ) from error
            yield LoggedTransaction(header, data[at:], file.tell())


def is_unread_after(path: Path, end: int) -> bool:
    """Whether more than zeros follow `end`, the end of the file's last transaction or 0."""
    with path.open("rb") as file:
        if len(file.read(_HEAD_SIZE)) < _HEAD_SIZE:
            file.seek(0)
        elif end:
            file.seek(end)
        return _holds_more(file)


def is_torn_by_crash(path: Path, end: int) -> bool:
    """Apply rule 3 to the unread bytes after `end`, the end of the last transaction or 0."""
    with path.open("rb") as file:
        if not file.read(_HEAD_SIZE).startswith(MAGIC):
            return False
        file.seek(end or _HEAD_SIZE)
        record = file.read(_FRAME_SIZE)
        length = int.from_bytes(record[8:])
        if file.tell() + length >= path.stat().st_size:
            return False
        record += file.read(length)
        return not _holds_more(file) and not _ends_with_record(record.rstrip(b"\0"))


def _ends_with_record(data: bytes) -> bool:
    """Whether a damaged length hides whole records: its own, or later ones."""
    if not data.endswith(_RECORD_END):
        return False
    end, view = len(data) - 1, memoryview(data)
    return any(
        int.from_bytes(data[at - _FRAME_SIZE : at - 4]) == adler32(view[at:end])
        for at in reversed(range(_FRAME_SIZE, end))
        if at == _FRAME_SIZE or int.from_bytes(data[at - 4 : at]) == end - at
    )


def _next(file: BinaryIO, path: Path) -> bytes:
    """Return the next transaction, or b"" after the last complete one."""
    start = file.tell()
    head = file.read(_FRAME_SIZE)
    checksum, length = int.from_bytes(head[:8]), int.from_bytes(head[8:])
    data = file.read(length) if length <= _LENGTH_MAX else b""
    if len(data) == length and file.read(1) == _RECORD_END and adler32(data) == checksum:
        return data
    file.seek(start + _FRAME_SIZE + length)
    if length > _LENGTH_MAX or (length and _holds_more(file)):
        raise DamagedFile(f"{path} is damaged from byte {start} on: import another server's files")
    return b""


def _holds_more(file: BinaryIO) -> bool:
    while block := file.read(1 << 20):
        if block.strip(b"\0"):
            return True
    return False
