"""multi, which applies all its parts or none.

`table` supplies the function, the permission and the grant of each allowed part. A header of 9
bytes (op code, done, error) precedes each part, and one more ends the request.
"""

from collections.abc import Mapping
from struct import Struct
from typing import Final

from coord.base.wire.errors import MarshallingError, RuntimeInconsistency, ZooKeeperError
from coord.base.wire.numbers import OpCode
from coord.core.operations.context import Apply, Change, Context, ForeignDelete
from coord.core.operations.grant_checks import check_write
from coord.core.operations.nodes import DEFERRABLE
from coord.core.operations.request_fields import Fields
from coord.core.state.genesis import BOUNDED_ENTRIES_LEVEL

CHANGED_BYTES_MAX: Final = 256 << 20
"""A multi fails at its next part once it has replaced or deleted this much, all of which the undo
log keeps in memory. Since format level 8."""

PART_HEADER: Final = Struct(">iBi")
PART_ERROR: Final = Struct(">iBii")
PARTS_END: Final = PART_HEADER.pack(OpCode.ERROR, 1, -1)
_RESULTS: Final = {OpCode.CREATE_CONTAINER: OpCode.CREATE2, OpCode.CREATE_TTL: OpCode.CREATE2}
"""Parts whose results have another op code than their requests."""


class _PartKind:
    """How the parts with one op code are applied and answered."""

    def __init__(self, opcode: int, apply: Apply, needs: int, grant: int) -> None:
        self.apply = apply
        self.needs = needs
        self.grant = grant
        self.is_deferrable = opcode in DEFERRABLE
        self.header = PART_HEADER.pack(_RESULTS.get(OpCode(opcode), opcode), 0, 0)


def applying(parts: Mapping[int, tuple[Apply, int, int]]) -> Apply:
    """Return the function that applies a multi of these operations."""
    kinds = {opcode: _PartKind(opcode, *part) for opcode, part in parts.items()}

    def multi(context: Context, _needs: int, fields: Fields) -> bytes:
        """Apply all parts or none. A failure is in the results; the reply has no error."""
        undo_log = context.tree.begin()
        is_bounded = context.settings.format_level >= BOUNDED_ENTRIES_LEVEL
        held: list[Change | ForeignDelete] = []
        context.held = held
        results = []
        try:
            for opcode, part in fields:
                kind = kinds[opcode]
                if undo_log.kept_bytes > CHANGED_BYTES_MAX and is_bounded:
                    raise MarshallingError(
                        f"the multi changes more than {CHANGED_BYTES_MAX} bytes of znodes: split"
                        " it into smaller ones"
                    )
                if not kind.is_deferrable:
                    context.tree.write_deferred()
                if context.access.is_used:
                    check_write(context, kind.grant, opcode, part)
                results.append(kind.header + kind.apply(context, kind.needs, part))
        except ZooKeeperError as error:
            context.tree.roll_back(undo_log)
            return _failure(len(results), error.code, len(fields))
        finally:
            context.held = None
        context.commit(held)
        results.append(PARTS_END)
        return b"".join(results)

    return multi


def _failure(done: int, code: int, count: int) -> bytes:
    codes = [0] * done + [code] + [RuntimeInconsistency.code] * (count - done - 1)
    return b"".join([PART_ERROR.pack(OpCode.ERROR, 0, each, each) for each in codes]) + PARTS_END
