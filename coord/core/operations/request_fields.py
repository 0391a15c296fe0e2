"""Cuts the fields out of a request's bytes, without building its record.

The records in `coord.base.wire.requests` define the fields. This module turns their encodings into
a list of numbers, which compiled code walks. For a setData that is 4 times faster than
`coord.base.jute`, whose generated code mypyc never sees.

A short body or an impossible length raises MarshallingError. Trailing bytes are ignored, as in
ZooKeeper. A write is checked here before it is proposed, so that applying it can read its fields.
"""

from collections.abc import Iterator, Mapping
from typing import Any, Final

from librt.strings import read_i32_be, read_i64_be

from coord.base import jute
from coord.base.jute import Encoding
from coord.base.wire.errors import MarshallingError
from coord.base.wire.records import Acl
from coord.core.state.permissions import end_of_acl
from coord.core.state.record import OPEN_ACL, is_open_acl_at

BODY_AT: Final = 8
"""Where the body begins in the frame of a request, behind xid and op code."""

Fields = list[Any]
"""The fields of a request. Nullable fields and ACLs keep their length prefix, and others do not."""


# The forms of fields. Positive: a number of that many bytes. Negative: a length comes first.
_BOOL: Final = 1
_INT: Final = 4
_LONG: Final = 8
_NEVER_NULL: Final = -1
_NULLABLE: Final = -2
_ACL: Final = -3
_FORMS: Final = {
    Encoding.BOOL: _BOOL,
    Encoding.INT: _INT,
    Encoding.LONG: _LONG,
    Encoding.NAME: _NEVER_NULL,
    Encoding.BYTES: _NEVER_NULL,
    Encoding.TEXT: _NULLABLE,
    Encoding.BUFFER: _NULLABLE,
}
_LAST_ACL: Final = [OPEN_ACL]
"""The last decoded ACL. The next one is usually the same, and decoding 500 entries takes 1 ms."""
_MULTI_HEADER_BYTES: Final = 9
"""A MultiHeader: op code, whether it is the end, error."""


class RequestLayout:
    """Where the fields of one kind of request lie in its body."""

    def __init__(self, record: type) -> None:
        """Each field of `record` must be a number, text, bytes or an ACL."""
        self._forms: list[int] = [
            _ACL if field.item is not None and field.item.kind is Acl else _FORMS[field.kind]
            for field in jute.fields(record)
        ]

    def end(self, data: bytes, at: int) -> int:
        """Return where the body ends that begins at `at`."""
        for form in self._forms:
            at = _end(form, data, at)
        return at

    def fields(self, data: bytes, at: int) -> Fields:
        """Return the fields of the body that begins at `at`."""
        found: Fields = []
        self.read(data, at, found)
        return found

    def read(self, data: bytes, at: int, found: Fields) -> int:
        """Append the fields of the body that begins at `at`, and return where it ends."""
        for form in self._forms:
            if form == _ACL and is_open_acl_at(data, at):
                found.append(OPEN_ACL)
                at += len(OPEN_ACL)
                continue
            end = _end(form, data, at)
            if form == _NEVER_NULL:
                found.append(data[at + 4 : end])
            elif form == _INT:
                found.append(read_i32_be(data, at))
            elif form == _BOOL:
                found.append(data[at])
            elif form == _LONG:
                found.append(read_i64_be(data, at))
            else:
                found.append(data[at:end])
            at = end
        return at


class PairLayout(RequestLayout):
    """A faster layout for a path followed by one number, as in the most frequent reads."""

    def __init__(self, record: type) -> None:
        super().__init__(record)
        path, number = self._forms
        assert path == _NEVER_NULL, record
        assert number in (_BOOL, _INT), record
        self._number_bytes = number

    def pair(self, data: bytes, at: int) -> tuple[bytes, int]:
        """Return what `fields` returns, without a list."""
        start = at + 4
        if start <= len(data):
            end: int = start + read_i32_be(data, at)
            if start <= end <= len(data) - self._number_bytes:
                number: int = data[end] if self._number_bytes == _BOOL else read_i32_be(data, end)
                return data[start:end], number
        raise MarshallingError(
            "the request is cut off: it ends within its path, or before the number that follows the"
            " path; check the client library that sent it"
        )


class MultiLayout(RequestLayout):
    """The layout of a multi: a header before each part, and one more at the end."""

    def __init__(self, parts: Mapping[int, RequestLayout]) -> None:
        """`parts`: the layouts of the allowed operations, by op code."""
        self._parts = dict(parts)

    def end(self, data: bytes, at: int) -> int:
        """Return where the body ends that begins at `at`."""
        while True:
            part = self._part(data, at)
            at += _MULTI_HEADER_BYTES
            if part is None:
                return at
            at = part.end(data, at)

    def read(self, data: bytes, at: int, found: Fields) -> int:
        """Append op code and fields of each part, and return where the body ends."""
        while (part := self._part(data, at)) is not None:
            opcode: int = read_i32_be(data, at)
            fields: Fields = []
            at = part.read(data, at + _MULTI_HEADER_BYTES, fields)
            found.append((opcode, fields))
        return at + _MULTI_HEADER_BYTES

    def parts(self, data: bytes, at: int) -> Iterator[tuple[int, Fields]]:
        """Yield what `fields` returns, and read no further than the caller does."""
        while (part := self._part(data, at)) is not None:
            opcode: int = read_i32_be(data, at)
            at += _MULTI_HEADER_BYTES
            yield opcode, part.fields(data, at)
            at = part.end(data, at)

    def _part(self, data: bytes, at: int) -> RequestLayout | None:
        """Read a header, and return the layout of its part; None at the end."""
        if at + _MULTI_HEADER_BYTES > len(data):
            raise MarshallingError(
                "the multi request ends before its closing header; check the client library that"
                " sent it"
            )
        if data[at + _INT]:
            return None
        opcode: int = read_i32_be(data, at)
        part = self._parts.get(opcode)
        if part is None:
            raise MarshallingError(
                f"a multi cannot contain an operation with op code {opcode}; send that operation as"
                " a request of its own"
            )
        return part


def _end(form: int, data: bytes, at: int) -> int:
    if form > 0:
        end = at + form
    elif form == _ACL:
        return at + len(OPEN_ACL) if is_open_acl_at(data, at) else _end_of_acl(data, at)
    else:
        end = at + 4
        if end <= len(data):
            length: int = read_i32_be(data, at)
            if length > 0:
                end += length
            elif length < -1 or (length < 0 and form == _NEVER_NULL):
                raise MarshallingError(
                    f"a field of the request has the invalid length {length}; check the client"
                    " library that sent it"
                )
    if end > len(data):
        raise MarshallingError(
            f"the request is cut off: a field needs {end - at} bytes, but the request has only"
            f" {len(data) - at} left; check the client library that sent it"
        )
    return end


def _end_of_acl(data: bytes, at: int) -> int:
    if not data.startswith(_LAST_ACL[0], at):
        _LAST_ACL[0] = data[at : end_of_acl(data, at)]
    return at + len(_LAST_ACL[0])


def first_path(data: bytes, at: int) -> bytes:
    """Return the path with which the body at `at` begins."""
    return data[at + 4 : _end(_NEVER_NULL, data, at)]


def decoded[Record](record: type[Record], frame: bytes) -> Record:
    """Decode a request that is too rare or too complex for a layout."""
    try:
        return jute.decode(record, frame, BODY_AT)[0]
    except jute.DecodeError as error:
        raise MarshallingError(str(error)) from error
