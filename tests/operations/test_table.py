"""Which operations have a row in `coord.core.operations.table`, and what its lookups answer."""

from collections import Counter

import pytest

from coord.base import jute
from coord.base.wire.errors import Unimplemented
from coord.base.wire.multi import READS, WRITES, MultiOperation, MultiRequest
from coord.base.wire.opcodes import EXCHANGES, OpCode
from coord.core.operations import table
from coord.core.operations.multi_read import MULTI_READ_LAYOUT
from coord.core.operations.sessions import Internal
from tests.operations.shell import MachineShell, read
from tests.wire.recorded import INTERNAL


def test_every_operation_has_exactly_one_row():
    counts = Counter(int(row.opcode) for row in (*table.WRITES, *table.READS))
    assert set(counts) == {int(opcode) for opcode in (*OpCode, *Internal)} - INTERNAL
    assert set(counts.values()) == {1}
    assert set(counts) <= {*EXCHANGES, *Internal}
    assert {row.opcode for row in table.IN_MULTI} == set(WRITES)
    assert set(MULTI_READ_LAYOUT._parts) == set(READS)


@pytest.mark.parametrize(
    "opcode", [*sorted(INTERNAL), OpCode.CHECK, *Internal, 10, 23, 108, 2**31 - 1, -(2**31)]
)
def test_an_internal_op_code_is_unimplemented_for_clients(opcode):
    shell = MachineShell()
    machine = shell.server.machine
    assert opcode not in table.ANSWERS | table.LAYOUTS
    with pytest.raises(Unimplemented):
        machine.check(opcode, bytes(100))
    with pytest.raises(Unimplemented):
        machine.answer(shell.connection(1).caller, opcode, bytes(100))


@pytest.mark.parametrize(
    ("write", "takes_room", "wants_owner"),
    [
        ("create /a", True, False),
        ("create2:3 /a", True, True),
        ("container:1 /a", True, False),
        ("delete /a", False, False),
        ("check /a + delete /a", False, False),
        ("delete /a + set /b x", True, False),
        ("delete /a + create:1 /a", True, True),
    ],
)
def test_a_multi_needs_what_any_of_its_parts_needs(write, takes_room, wants_owner):
    parts = [read(verb, words)[:2] for verb, *words in map(str.split, write.split(" + "))]
    multi = OpCode.MULTI, MultiRequest(tuple(MultiOperation(*part) for part in parts))
    opcode, request = multi if len(parts) > 1 else parts[0]
    frame = bytes(8) + jute.encode(request)
    assert table.takes_room(opcode, frame) == takes_room
    assert table.wants_owner(opcode, frame) == wants_owner
