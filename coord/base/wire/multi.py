"""Several operations in one request: a header before each, and one more at the end.

Source: org/apache/zookeeper/MultiOperationRecord.java, MultiResponse.java.
"""

import struct
from collections.abc import Callable, Mapping
from typing import Any, Self

import attrs

from coord.base import jute
from coord.base.frozen import frozen, record
from coord.base.wire import requests as r
from coord.base.wire.numbers import OpCode

WRITES: dict[OpCode, type[Any]] = {
    OpCode.CREATE: r.CreateRequest,
    OpCode.CREATE2: r.CreateRequest,
    OpCode.CREATE_CONTAINER: r.CreateRequest,
    OpCode.CREATE_TTL: r.CreateTtlRequest,
    OpCode.DELETE: r.DeleteRequest,
    OpCode.SET_DATA: r.SetDataRequest,
    OpCode.CHECK: r.CheckRequest,
}
READS: dict[OpCode, type[Any]] = {
    OpCode.GET_DATA: r.GetDataRequest,
    OpCode.GET_CHILDREN: r.GetChildrenRequest,
}
RESULTS: dict[OpCode, type[Any] | None] = {
    OpCode.ERROR: r.ErrorReply,
    OpCode.CREATE: r.CreateReply,
    OpCode.CREATE2: r.Create2Reply,
    OpCode.DELETE: None,
    OpCode.SET_DATA: r.SetDataReply,
    OpCode.CHECK: None,
    OpCode.GET_DATA: r.GetDataReply,
    OpCode.GET_CHILDREN: r.GetChildrenReply,
}
"""The class of each result's body. Every create but the plain one answers as create2."""


_HEADER = struct.Struct(">i?i")
"""A `MultiHeader`: opcode, done, error. Every lock takes two multis, so no record is made of it."""
_END = _HEADER.pack(-1, 1, -1)
_OPCODES = {int(each): each for each in OpCode}
_OPERATIONS = WRITES | READS


@record
class MultiOperation:
    """One operation of a multi or a multiRead; `WRITES` or `READS` has its request's class."""

    opcode: OpCode
    request: object


@record
class MultiResult:
    """The result of one operation; `RESULTS` has its reply's class."""

    opcode: OpCode
    reply: object | None


@frozen
class MultiRequest:
    """The body of a multi or a multiRead."""

    operations: tuple[MultiOperation, ...] = attrs.field()
    """All from `WRITES`, or all from `READS`."""

    @operations.validator
    def _of_one_kind(self, _attribute: object, operations: tuple[MultiOperation, ...]) -> None:
        if len({each.opcode in READS for each in operations}) > 1:
            raise ValueError(
                "a multi request must contain either only reads or only writes: send them as two"
                " requests"
            )

    def to_jute(self) -> bytes:
        """Return the bytes of the request."""
        return encode_multi(self.operations)

    @classmethod
    def from_jute(cls, data: bytes, offset: int) -> tuple[Self, int]:
        """Read the request that starts at `offset`; return it and where it ends."""
        operations, end = decode_multi(data, offset)
        return cls(operations), end


class LongMultiRequest(MultiRequest):
    """A multi that may exceed 1 MiB, because its sender keeps to the limit that the server told."""


@record
class MultiReply:
    """Answers multi and multiRead; the header's error is 0 even for a multi that failed."""

    results: tuple[MultiResult, ...]
    """One for each operation. A failed multi has errors only, a multiRead may have both."""

    def to_jute(self) -> bytes:
        """Return the bytes of the reply."""
        return encode_multi_reply(self.results)

    @classmethod
    def from_jute(cls, data: bytes, offset: int) -> tuple[Self, int]:
        """Read the reply that starts at `offset`; return it and where it ends."""
        results, end = decode_multi_reply(data, offset)
        return cls(results), end


def encode_multi(operations: tuple[MultiOperation, ...]) -> bytes:
    """Return the body of a multi or a multiRead."""
    parts = []
    for each in operations:
        parts.append(_HEADER.pack(each.opcode, 0, -1))
        parts.append(jute.encode(each.request))
    return b"".join([*parts, _END])


def decode_multi(data: bytes, offset: int = 0) -> tuple[tuple[MultiOperation, ...], int]:
    """Read the body that starts at `offset`; return the operations and where it ends."""
    return _decode_parts(data, offset, _OPERATIONS, MultiOperation)


def encode_multi_reply(results: tuple[MultiResult, ...]) -> bytes:
    """Return the body of the reply to a multi or a multiRead."""
    parts = []
    for each in results:
        error = each.reply.code if isinstance(each.reply, r.ErrorReply) else 0
        parts.append(_HEADER.pack(each.opcode, 0, error))
        if each.reply is not None:
            parts.append(jute.encode(each.reply))
    return b"".join([*parts, _END])


def decode_multi_reply(data: bytes, offset: int = 0) -> tuple[tuple[MultiResult, ...], int]:
    """Read the body that starts at `offset`; return the results and where it ends."""
    return _decode_parts(data, offset, RESULTS, MultiResult)


def _decode_parts[Part](
    data: bytes, at: int, classes: Mapping[OpCode, Any], make: Callable[[OpCode, object], Part]
) -> tuple[tuple[Part, ...], int]:
    """Read parts up to the header with `done` set, whatever its other fields say."""
    parts: list[Part] = []
    while True:
        if at + _HEADER.size > len(data):
            raise jute.DecodeError(
                "the other side has sent a multi request or reply that is cut off, and is refused:"
                " its closing header is missing. Check the program that sent it"
            )
        number, is_done, _error = _HEADER.unpack_from(data, at)
        at += _HEADER.size
        if is_done:
            return tuple(parts), at
        if number not in classes:
            raise jute.DecodeError(
                "the other side has sent a malformed multi request or reply, which is refused: op"
                f" code {number} is not allowed in it. Check the program that sent it"
            )
        opcode, body = _OPCODES[number], None
        if classes[opcode] is not None:
            body, at = jute.decode(classes[opcode], data, at)
        parts.append(make(opcode, body))
