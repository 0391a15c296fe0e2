"""The table names every op code once, and everything else follows from it."""

from collections import Counter

import pytest

from coord.operations import table
from coord.operations.sessions import Internal
from coord.operations.table import RequestKind, kind_of
from coord.wire.errors import Unimplemented
from coord.wire.multi import READS, WRITES
from coord.wire.opcodes import EXCHANGES, INTERNAL, OpCode
from tests.operations.shell import MachineShell


def test_every_operation_has_exactly_one_row():
    counts = Counter(int(row.opcode) for row in table.ROWS)
    assert set(counts) == {int(opcode) for opcode in (*OpCode, *Internal)} - INTERNAL
    assert set(counts.values()) == {1}
    assert set(counts) <= {*EXCHANGES, *Internal}
    assert {row.opcode for row in table.IN_MULTI} == set(WRITES)
    assert {row.opcode for row in table.IN_MULTI_READ} == set(READS)


@pytest.mark.parametrize(
    "opcode", [*sorted(INTERNAL), OpCode.CHECK, *Internal, 10, 23, 108, 2**31 - 1, -(2**31)]
)
def test_no_client_may_ask_for_it(opcode):
    shell = MachineShell()
    machine = shell.server.machine
    assert kind_of(opcode) is RequestKind.REFUSED
    with pytest.raises(Unimplemented):
        machine.check(opcode, bytes(100))
    with pytest.raises(Unimplemented):
        machine.answer(shell.connection(1).caller, opcode, bytes(100))
