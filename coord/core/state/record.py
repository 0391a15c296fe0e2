"""A znode's record: immutable bytes, laid out so that the reply to a read is a slice of them.

    checksum u32 | kind u8 | ttl_ms i64 | creates i64 | acl_length u32
    | acl (vector<ACL>) | data (buffer: length i32, -1 for null; bytes) | Stat (68 bytes)

getData replies with everything behind the ACL, exists with the last 68 bytes. All numbers are
big-endian, as on the wire.

The checksum is a CRC-32 of the path and the rest of the record. It detects damage on disk, and is
added to the digest, the sum by which replicas compare their states.
"""

import zlib
from collections.abc import Callable
from enum import IntEnum
from struct import Struct
from typing import Any, Final

from librt.strings import BytesWriter, read_i32_be, read_i64_be, write_i32_be, write_i64_be
from mypy_extensions import i64

from coord.base.wire.records import StatRecord


class NodeKind(IntEnum):
    """The kinds of znodes, and what deletes each automatically."""

    PERSISTENT = 0  # nothing
    EPHEMERAL = 1  # the end of its owner's session
    CONTAINER = 2  # the deletion of its last child, unless it holds data from a setData
    TTL = 3  # ttl_ms without children and without a change of its data


HEAD: Final = Struct(">BqqI")
"""Follows the checksum: kind, ttl_ms, creates, acl_length."""
HEAD_AT: Final = 4
KIND_AT: Final = HEAD_AT
TTL_AT: Final = 5
"""The offset of the TTL field. A negative value there is an account id: see `account_of`."""
CREATES_AT: Final = 13
"""How many children were ever created below this znode: the next sequence number."""
ACL_LENGTH_AT: Final = 21
ACL_AT: Final = 25
OPEN_ACL: Final = b"\0\0\0\1\0\0\0\x1f\0\0\0\5world\0\0\0\6anyone"
"""world:anyone with all permissions. Nearly every znode has it, so writes compare it as bytes. It
is defined here because a compiled module reads its own constants faster."""
OPEN_ACL_PREFIXED: Final = len(OPEN_ACL).to_bytes(4, "big") + OPEN_ACL
OPEN_BODY_AT: Final = ACL_AT + len(OPEN_ACL)
STAT: Final = Struct(">qqqqiiiqiiq")
STAT_SIZE: Final = 68
# Offsets within the Stat.
MZXID: Final = 8
CTIME: Final = 16
VERSION: Final = 32
CVERSION: Final = 36
AVERSION: Final = 40
OWNER: Final = 44
DATA_LENGTH: Final = 52
CHILDREN: Final = 56
PZXID: Final = 60

# The 27 bytes of OPEN_ACL as four words; the last two overlap.
_OPEN_0: Final[i64] = read_i64_be(OPEN_ACL, 0)
_OPEN_8: Final[i64] = read_i64_be(OPEN_ACL, 8)
_OPEN_16: Final[i64] = read_i64_be(OPEN_ACL, 16)
_OPEN_19: Final[i64] = read_i64_be(OPEN_ACL, 19)

_INT_MAX: Final = 2**31 - 1
_INT_MIN: Final = -(2**31)


def _fastest_crc32() -> Any:
    """Return isal's CRC-32 if it is installed: it equals zlib's and is 3 times faster."""
    try:
        from isal import isal_zlib
    except ImportError:
        return zlib.crc32
    return isal_zlib.crc32


crc32: Final[Callable[..., int]] = _fastest_crc32()
"""crc32(data, previous=0). Final, so that compiled code finds it without a lookup."""


_JOINED_BYTES_MAX: Final = 4096


def crc32_over(first: bytes, second: bytes) -> int:
    """Return the CRC-32 of both. Joining short inputs is faster than two calls."""
    if len(second) <= _JOINED_BYTES_MAX:
        return crc32(first + second)
    return crc32(second, crc32(first))


def wrapped(number: int) -> int:
    """Wrap a number that overflows a signed 32-bit integer."""
    return number if number <= _INT_MAX else number + 2 * _INT_MIN


def sealed(path: bytes, content: bytes) -> bytes:
    """Prepend the checksum to the rest of a record."""
    record = BytesWriter()
    record.write(content)
    return _sealed(path, record)


def _sealed(path: bytes, record: BytesWriter) -> bytes:
    content = record.getvalue()
    record.truncate(0)
    write_i32_be(record, wrapped(crc32_over(path, content)))
    record.write(content)
    return record.getvalue()


def new_head(kind: int, ttl_ms: int, acl: bytes) -> bytes:
    """Return a new record's bytes from the kind to the end of the ACL."""
    return HEAD.pack(kind, ttl_ms, 0, len(acl)) + acl


def charged_head(kind: int, account: int, acl: bytes) -> bytes:
    """Like `new_head`, but store in the TTL field the account that is charged for the znode."""
    return new_head(kind, -account, acl)


def new_record(path: bytes, head: bytes, data: bytes, zxid: int, time_ms: int, owner: int) -> bytes:
    """Return the record of a new znode; `head` from `new_head`, `data` a jute buffer."""
    content = BytesWriter()
    content.write(head)
    content.write(data)
    write_i64_be(content, zxid)
    write_i64_be(content, zxid)
    write_i64_be(content, time_ms)
    write_i64_be(content, time_ms)
    write_i64_be(content, 0)
    write_i32_be(content, 0)
    write_i64_be(content, owner)
    write_i32_be(content, len(data) - 4)
    write_i32_be(content, 0)
    write_i64_be(content, zxid)
    return _sealed(path, content)


def with_data(
    record: bytes, path: bytes, data: bytes, zxid: int, time_ms: int
) -> tuple[bytes, bytes]:
    """Return the record and its Stat after a setData. `data` is a jute buffer."""
    at = len(record) - STAT_SIZE
    version: int = read_i32_be(record, at + VERSION)
    content = BytesWriter()
    content.write(record[HEAD_AT : ACL_AT + read_i32_be(record, ACL_LENGTH_AT)])
    content.write(data)
    write_i64_be(content, read_i64_be(record, at))
    write_i64_be(content, zxid)
    write_i64_be(content, read_i64_be(record, at + CTIME))
    write_i64_be(content, time_ms)
    write_i32_be(content, next_version(version))
    write_i32_be(content, read_i32_be(record, at + CVERSION))
    write_i32_be(content, read_i32_be(record, at + AVERSION))
    write_i64_be(content, read_i64_be(record, at + OWNER))
    write_i32_be(content, len(data) - 4)
    write_i32_be(content, read_i32_be(record, at + CHILDREN))
    write_i64_be(content, read_i64_be(record, at + PZXID))
    new = _sealed(path, content)
    return new, new[-STAT_SIZE:]


def with_text(record: bytes, path: bytes, text: bytes) -> bytes:
    """Return the record with other data. Only the length changes in the Stat."""
    length = len(text).to_bytes(4, "big")
    stat = record[-STAT_SIZE:]
    head = record[HEAD_AT : ACL_AT + read_i32_be(record, ACL_LENGTH_AT)]
    return sealed(path, b"".join([head, length, text, stat[:DATA_LENGTH], length, stat[CHILDREN:]]))


def with_children(record: bytes, path: bytes, zxid: int, creates: int, deletes: int) -> bytes:
    """Return a parent's record after children were created and deleted, the last one at `zxid`."""
    at = len(record) - STAT_SIZE
    cversion: int = read_i32_be(record, at + CVERSION)
    content = BytesWriter()
    content.append(record[KIND_AT])
    write_i64_be(content, read_i64_be(record, TTL_AT))
    write_i64_be(content, read_i64_be(record, CREATES_AT) + creates)
    content.write(record[ACL_LENGTH_AT : at + CVERSION])
    write_i32_be(content, wrapped(cversion + creates + deletes))
    write_i32_be(content, read_i32_be(record, at + AVERSION))
    write_i64_be(content, read_i64_be(record, at + OWNER))
    write_i32_be(content, read_i32_be(record, at + DATA_LENGTH))
    write_i32_be(content, read_i32_be(record, at + CHILDREN) + creates - deletes)
    write_i64_be(content, zxid)
    return _sealed(path, content)


def with_acl(record: bytes, path: bytes, acl: bytes) -> bytes:
    """Return the record after a change of the ACL, a vector<ACL>."""
    at = len(record) - STAT_SIZE
    content = BytesWriter()
    content.write(record[HEAD_AT:ACL_LENGTH_AT])
    write_i32_be(content, len(acl))
    content.write(acl)
    content.write(record[ACL_AT + read_i32_be(record, ACL_LENGTH_AT) : at + AVERSION])
    write_i32_be(content, next_version(aversion_of(record)))
    content.write(record[at + OWNER :])
    return _sealed(path, content)


def next_version(version: int) -> int:
    """Return the next version. It wraps around, and skips -1, which means "any"."""
    if version == _INT_MAX:
        return _INT_MIN
    return version + 1 if version != -2 else 0


def checksum_of(record: bytes) -> int:
    """Return a record's checksum, which is part of the digest."""
    term: int = read_i32_be(record, 0)
    return term & 0xFFFFFFFF


def is_open_acl_at(data: bytes, at: i64) -> bool:
    """Return whether OPEN_ACL starts at offset `at`. Under mypyc this beats `startswith` by far."""
    return (
        at + len(OPEN_ACL) <= len(data)
        and read_i64_be(data, at) == _OPEN_0
        and read_i64_be(data, at + 8) == _OPEN_8
        and read_i64_be(data, at + 16) == _OPEN_16
        and read_i64_be(data, at + 19) == _OPEN_19
    )


def acl_of(record: bytes) -> bytes:
    """Return the ACL as vector<ACL>."""
    if is_open_acl_at(record, ACL_AT):  # a prefix match suffices: it includes the entry count
        return OPEN_ACL
    return record[ACL_AT : ACL_AT + read_i32_be(record, ACL_LENGTH_AT)]


def body_of(record: bytes) -> bytes:
    """Return data and Stat, as getData answers."""
    return record[ACL_AT + read_i32_be(record, ACL_LENGTH_AT) :]


def data_of(record: bytes, most: int = _INT_MAX) -> bytes:
    """Return at most `most` bytes of the data; b"" for null."""
    at: int = ACL_AT + read_i32_be(record, ACL_LENGTH_AT) + 4
    return record[at : min(at + most, len(record) - STAT_SIZE)]


def stat_of(record: bytes) -> StatRecord:
    """Decode the Stat. Too slow for the hot path."""
    return StatRecord(*STAT.unpack_from(record, len(record) - STAT_SIZE))


def version_of(record: bytes) -> int:
    """Return the version of the data."""
    return read_i32_be(record, len(record) - STAT_SIZE + VERSION)


def aversion_of(record: bytes) -> int:
    """Return the version of the ACL."""
    return read_i32_be(record, len(record) - STAT_SIZE + AVERSION)


def czxid_of(record: bytes) -> int:
    """Return the zxid of the znode's create."""
    return read_i64_be(record, len(record) - STAT_SIZE)


def mzxid_of(record: bytes) -> int:
    """Return the zxid of the last change of the data."""
    return read_i64_be(record, len(record) - STAT_SIZE + MZXID)


def pzxid_of(record: bytes) -> int:
    """Return the zxid of the last create or delete of a child, or else of the znode's create."""
    return read_i64_be(record, len(record) - STAT_SIZE + PZXID)


def data_length_of(record: bytes) -> int:
    """Return the length of the data; 0 for null."""
    return read_i32_be(record, len(record) - STAT_SIZE + DATA_LENGTH)


def children_of(record: bytes) -> int:
    """Return the number of children."""
    return read_i32_be(record, len(record) - STAT_SIZE + CHILDREN)


def owner_of(record: bytes) -> int:
    """Return the session that owns the znode; 0 when none does."""
    return read_i64_be(record, len(record) - STAT_SIZE + OWNER)


def ttl_of(record: bytes) -> int:
    """Return the time to live in milliseconds; 0 unless the kind is TTL."""
    stored: int = read_i64_be(record, TTL_AT)
    return max(stored, 0)


def account_of(record: bytes) -> int:
    """Return the account charged for a reader's report (`report_accounts`); 0 for other znodes."""
    stored: int = read_i64_be(record, TTL_AT)
    return -stored if stored < 0 else 0


def creates_of(record: bytes) -> int:
    """Return how many children were ever created below this znode."""
    return read_i64_be(record, CREATES_AT)
