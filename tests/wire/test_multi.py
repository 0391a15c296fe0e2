"""Encoding and decoding multi requests and their replies."""

import pytest

from coord.base import jute
from coord.base.wire import multi
from coord.base.wire.multi import MultiOperation, MultiReply, MultiRequest
from coord.base.wire.opcodes import EXCHANGES, OpCode
from coord.base.wire.records import MultiHeader
from coord.base.wire.requests import CheckRequest, GetDataRequest

CHECK = MultiOperation(OpCode.CHECK, CheckRequest("/a", 1))
READ = MultiOperation(OpCode.GET_DATA, GetDataRequest("/a", watch=False))
END = bytes.fromhex("ffffffff 01 ffffffff")
KNOWN = (multi.WRITES | multi.READS).keys() & multi.RESULTS.keys()


def _part(opcode: int, body: bytes = b"") -> bytes:
    return jute.encode(MultiHeader(opcode, done=False, error=-1)) + body


def test_the_closing_header_ends_a_multi_whatever_its_other_fields():
    data = jute.encode(MultiHeader(14, done=True, error=7))
    assert jute.decode_all(MultiRequest, data) == MultiRequest(())
    assert jute.decode_all(MultiReply, data) == MultiReply(())


def test_reads_and_writes_do_not_mix():
    with pytest.raises(ValueError, match="only reads or only writes"):
        MultiRequest((CHECK, READ))
    with pytest.raises(jute.DecodeError, match="only reads or only writes"):
        jute.decode(MultiRequest, multi.encode_multi((CHECK, READ)))


@pytest.mark.parametrize("opcode", sorted({*OpCode, 10, 99} - KNOWN))
def test_an_op_code_that_no_multi_may_hold_is_a_decode_error(opcode):
    for cls, known in ((MultiRequest, multi.WRITES | multi.READS), (MultiReply, multi.RESULTS)):
        if opcode not in known:
            with pytest.raises(jute.DecodeError):
                jute.decode(cls, _part(opcode, bytes(100)) + END)


def test_a_multi_without_an_end_is_a_decode_error():
    with pytest.raises(jute.DecodeError):
        jute.decode(MultiRequest, multi.encode_multi((CHECK, CHECK))[: -len(END)])


def test_the_parts_of_a_multi_have_the_records_of_their_op_codes():
    for opcode, request in (multi.WRITES | multi.READS).items():
        assert EXCHANGES[opcode][0] is request
    for opcode, reply in multi.RESULTS.items():
        if opcode is not OpCode.ERROR:
            assert EXCHANGES[opcode][1] is reply
