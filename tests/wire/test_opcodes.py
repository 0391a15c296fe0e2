"""The table of op codes agrees with the requests and replies recorded from ZooKeeper."""

from coord.base.wire.opcodes import EXCHANGES, OpCode
from tests.wire.recorded import INTERNAL, RECORDED


def test_the_recorded_exchanges_are_those_of_the_table_and_have_all_that_a_client_may_use():
    for each in RECORDED:
        request, reply = EXCHANGES[each.opcode]
        assert type(each.request) is request
        assert each.reply is None or type(each.reply) is reply
        assert each.reply is not None or reply is None or each.error
    only_in_multi = {OpCode.CHECK}
    only_in_coord = {OpCode.ALTER, OpCode.BACKUP, OpCode.ENTRIES, OpCode.PLACE}
    only_in_coord |= {OpCode.CHANGES, OpCode.HISTORY, OpCode.INTRODUCE, OpCode.WHEREABOUTS}
    only_in_coord |= {OpCode.CHANGE_USER, OpCode.USERS, OpCode.FORGET, OpCode.TOP}
    only_in_coord |= {OpCode.RESERVE, OpCode.CHANGE_RESERVATION, OpCode.GET_RESERVATION}
    recorded = {each.opcode for each in RECORDED}
    assert recorded | only_in_multi | only_in_coord | INTERNAL == set(OpCode)
