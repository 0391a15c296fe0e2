"""The encoding of an entry that holds writes.

    entry      time_ms i64 | bundles
    bundle     replica u8 | start u32 | first u64 | count u32 | length u32 | operations
    operation  length u32 | session i64 | attachment u32 | identities_length u16
               | identities (vector<Id>) | opcode i32 | body

An *origin* is the replica whose client sent a write, in one run of its process (`start`). It
numbers its writes from 1, and a bundle holds the writes first, first + 1, ... of one origin.
`attachment` numbers the connections of a session. Op code and body are the bytes that the client
sent, including any trailing bytes. Each `length` counts the bytes behind it.
"""

from collections.abc import Iterable, Sequence
from struct import Struct
from typing import Final

from librt.strings import BytesWriter, read_i32_be, read_i64_be, write_i32_be

from coord.base.wire.records import Id
from coord.core.state.permissions import encode_identities

_TIME: Final = Struct(">q")
_BUNDLE: Final = Struct(">BIQII")
_TIME_BYTES: Final[int] = _TIME.size
_BUNDLE_BYTES: Final[int] = _BUNDLE.size
_HEAD: Final = Struct(">qIH")

OVERTAKEN: Final = 0xFFFFFFFF
"""An attachment that no connection has, so a write under it is refused."""

Operation = tuple[int, int, bytes, int, int, int]
"""session, attachment, identities, opcode, and the start and end of the body in the entry."""


class Bundle:
    """`size` consecutive writes of one origin, inside an entry."""

    def __init__(self, replica: int, start: int, first: int, size: int, at: int, end: int) -> None:
        self.replica, self.start, self.first, self.size = replica, start, first, size
        self.at = at
        """Where the operations begin in the entry."""
        self.end = end


def operation_head(session: int, attachment: int, identities: tuple[Id, ...]) -> bytes:
    """Return what precedes the request in each operation of one connection."""
    encoded = encode_identities(identities)
    return _HEAD.pack(session, attachment, len(encoded)) + encoded


def encode_operation(head: bytes, request: bytes) -> bytes:
    """Return one operation; `request` is the frame behind its xid: op code and body."""
    operation = BytesWriter()
    write_i32_be(operation, len(head) + len(request))
    operation.write(head)
    operation.write(request)
    return operation.getvalue()


def overtaken(operation: bytes) -> bytes:
    """Return the operation with the attachment OVERTAKEN, so that it fails when applied."""
    return operation[:12] + OVERTAKEN.to_bytes(4, "big") + operation[16:]


def encode_request(opcode: int, body: bytes) -> bytes:
    """Return op code and body, for the operations that no client sends."""
    return opcode.to_bytes(4, "big", signed=True) + body


def encode_bundle(replica: int, start: int, first: int, operations: Sequence[bytes]) -> bytes:
    """Return consecutive operations of one origin, numbered from `first`."""
    joined = b"".join(operations)
    return _BUNDLE.pack(replica, start, first, len(operations), len(joined)) + joined


def encode_entry(time_ms: int, bundles: Iterable[bytes]) -> bytes:
    """Return the payload of an operations entry."""
    return b"".join((_TIME.pack(time_ms), *bundles))


def time_of(entry: bytes) -> int:
    """Return the time that the leader gave to an entry."""
    return read_i64_be(entry, 0)


def bundles_of(entry: bytes) -> list[Bundle]:
    """Return the bundles of an entry."""
    found = []
    at = _TIME_BYTES
    while at < len(entry):
        start: int = read_i32_be(entry, at + 1)
        first: int = read_i64_be(entry, at + 5)
        size: int = read_i32_be(entry, at + 13)
        operations = at + _BUNDLE_BYTES
        end: int = operations + read_i32_be(entry, at + 17)
        found.append(Bundle(entry[at], start & 0xFFFFFFFF, first, size, operations, end))
        at = end
    return found


def operation_at(entry: bytes, at: int) -> Operation:
    """Read one operation of an entry; the next one begins where this one ends."""
    # bytes 10 to 17: they end with attachment and identities_length
    middle = read_i64_be(entry, at + 10)
    opcode_at = at + 18 + (middle & 0xFFFF)
    return (
        read_i64_be(entry, at + 4),
        middle >> 16 & 0xFFFFFFFF,
        entry[at + 18 : opcode_at],
        read_i32_be(entry, opcode_at),
        opcode_at + 4,
        at + 4 + read_i32_be(entry, at),
    )


def count_in(bundle: bytes) -> int:
    """Return how many operations an encoded bundle holds."""
    return read_i32_be(bundle, 13)


def is_bundle(data: bytes, replica: int) -> bool:
    """Tell whether the bytes have a valid bundle header that names this replica."""
    if len(data) < _BUNDLE_BYTES:
        return False
    origin, _start, _first, count, length = _BUNDLE.unpack_from(data)
    return bool(origin == replica and count and length == len(data) - _BUNDLE_BYTES)
