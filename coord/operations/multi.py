"""Several operations in one request: multi, all or nothing, and multiRead.

Both are made of other operations, which the table hands in by their op codes: the function of each
and the permission it needs. In the bytes a header of nine bytes (op code, whether it is the end,
error) stands before each part, and one more at the end.
"""

from collections.abc import Mapping
from struct import Struct
from typing import Final

from coord.operations.context import Answer, Apply, Caller, Change, Context, ReadView
from coord.operations.layout import BODY_AT, Fields, MultiLayout, RequestLayout
from coord.operations.nodes import UNSETTLED
from coord.operations.slices import SLICE_NAMES
from coord.state.genesis import EIGHTH_RULES
from coord.wire.errors import MarshallingError, RuntimeInconsistency, ZooKeeperError
from coord.wire.numbers import OpCode
from coord.wire.requests import GetDataRequest

REPLY_BYTES_MAX: Final = 2 << 20
"""multiRead gives up here: a request of 1 MiB could ask for gigabytes.

Clients refuse replies of more than 1 MiB, unless they are told otherwise.
"""
LOOKED_AT_MAX: Final = SLICE_NAMES
"""And so it does after so many parts and names of children, for all of them show one moment, so
that nobody else is served meanwhile."""

CHANGED_BYTES_MAX: Final = 256 << 20
"""A multi fails at the next part once it has replaced or deleted so much: all of that is kept in
memory until its end. Since format level 8."""

_HEADER: Final = Struct(">iBi")
_HEADER_SIZE: Final = _HEADER.size
_COUNT: Final = Struct(">i")
_ERROR: Final = Struct(">iBii")
_END: Final = _HEADER.pack(OpCode.ERROR, 1, -1)
_RESULTS: Final = {OpCode.CREATE_CONTAINER: OpCode.CREATE2, OpCode.CREATE_TTL: OpCode.CREATE2}
"""The op codes that results of some parts bear; all others bear their own."""


def applying(parts: Mapping[int, tuple[Apply, int]]) -> Apply:
    """Return what applies a multi made of these operations."""
    headers = {opcode: _HEADER.pack(_RESULTS.get(OpCode(opcode), opcode), 0, 0) for opcode in parts}

    def multi(context: Context, _needs: int, fields: Fields) -> bytes:
        """Do all or nothing; a failure is in the results, the reply itself is no error."""
        savepoint = context.tree.begin()
        undo_log, is_bounded = savepoint[1], context.settings.format_level >= EIGHTH_RULES
        held: list[Change] = []
        context.held = held
        results = []
        try:
            for opcode, part in fields:
                apply, needs = parts[opcode]
                if undo_log.kept_bytes > CHANGED_BYTES_MAX and is_bounded:
                    raise MarshallingError("a multi of too much")
                if opcode not in UNSETTLED:
                    context.tree.settle()
                results.append(headers[opcode] + apply(context, needs, part))
        except ZooKeeperError as error:
            context.tree.roll_back(savepoint)
            return _failure(len(results), error.code, len(fields))
        finally:
            context.held = None
        context.tree.settle()
        context.tree.commit(savepoint)
        for change in held:
            context.changed(*change)
        return b"".join([*results, _END])

    return multi


def _failure(done: int, code: int, count: int) -> bytes:
    """Return the reply of a multi whose part number `done` failed: nothing but errors."""
    codes = [0] * done + [code] + [RuntimeInconsistency.code] * (count - done - 1)
    return b"".join([_ERROR.pack(OpCode.ERROR, 0, each, each) for each in codes]) + _END


def answering(parts: Mapping[int, tuple[Answer, int]]) -> Answer:
    """Return what answers a multiRead of these operations, which all ask for a path and a watch."""
    layout = MultiLayout(dict.fromkeys(parts, RequestLayout(GetDataRequest)))

    def multi_read(view: ReadView, caller: Caller, _needs: int, frame: bytes) -> bytes:
        """Answer each part by itself: some may fail. No part leaves a watch."""
        results, size, looked_at = [], 0, 0
        for opcode, (path, _watch) in layout.fields(frame, BODY_AT):
            request = b"%b%b%b\0" % (bytes(BODY_AT), _COUNT.pack(len(path)), path)
            answer, needs = parts[opcode]
            try:
                body = answer(view, caller, needs, request)
            except ZooKeeperError as error:
                result = _ERROR.pack(OpCode.ERROR, 0, error.code, error.code)
            else:
                if not isinstance(body, bytes):
                    raise MarshallingError("a multiRead of too many children")
                result = _HEADER.pack(opcode, 0, 0) + body
            results.append(result)
            size += len(result)
            looked_at += 1 + (_names_in(result) if opcode == OpCode.GET_CHILDREN else 0)
            if size > REPLY_BYTES_MAX or looked_at > LOOKED_AT_MAX:
                raise MarshallingError("a multiRead of too much")
        return b"".join([*results, _END])

    return multi_read


def _names_in(result: bytes) -> int:
    """Return how many names a getChildren in a multiRead found; after an error, something small."""
    count: int = _COUNT.unpack_from(result, _HEADER_SIZE)[0]
    return max(count, 0)
