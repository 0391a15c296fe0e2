"""The protocol's records: samples of ZooKeeper's bytes, garbage, and a few derived values."""

from typing import Any

import attrs
import pytest
from hypothesis import given
from hypothesis import strategies as st

from coord.base import jute
from coord.base.wire import records, requests
from coord.base.wire.numbers import letters_of
from coord.base.wire.opcodes import EXCHANGES
from coord.base.wire.requests import CreateSessionRequest, DeleteContainerRequest
from tests.wire.recorded import RECORDED

PASSWORD = bytes(range(16))
RESUMED = f"00000000 0000000000000005 00000fa0 0000000000000007 00000010 {PASSWORD.hex()}"

GOLDEN: list[tuple[Any, str]] = [
    (records.ConnectRequest(0, 5, 4000, 7, PASSWORD), RESUMED),
    (records.ConnectRequest(0, 5, 4000, 7, PASSWORD, True), RESUMED + "01"),
    (
        records.ConnectRequest(0, -1, -1, 0, None, False),
        "00000000 ffffffffffffffff ffffffff 0000000000000000 ffffffff 00",
    ),
    (
        records.ConnectResponse(0, 4000, 7, PASSWORD),
        "00000000 00000fa0 0000000000000007 00000010 000102030405060708090a0b0c0d0e0f",
    ),
    (
        records.ConnectResponse(0, 0, 0, bytes(16), False),
        "00000000 00000000 0000000000000000 00000010 00000000000000000000000000000000 00",
    ),
    (records.RequestHeader(1, 4), "00000001 00000004"),
    (records.ReplyHeader(-2, 9, -101), "fffffffe 0000000000000009 ffffff9b"),
    (records.Acl(1, records.Id("ip", None)), "00000001 00000002 6970 ffffffff"),
    (CreateSessionRequest(4000), "00000fa0"),
    (DeleteContainerRequest(b"/c"), "00000002 2f63"),
]

RECORDED_BODIES = [
    pytest.param(record, body, id=f"{each.opcode.name} {type(record).__name__}")
    for each in RECORDED
    for record, body in ((each.request, each.request_body), (each.reply, each.reply_body))
    if record is not None
]
ALL = [
    *(pytest.param(each, bytes.fromhex(data), id=repr(each)) for each, data in GOLDEN),
    *RECORDED_BODIES,
]
CLASSES = sorted(
    {cls for pair in EXCHANGES.values() for cls in pair if cls}
    | {
        cls
        for module in (records, requests)
        for cls in vars(module).values()
        if isinstance(cls, type) and attrs.has(cls)
    },
    key=lambda cls: cls.__name__,
)


@pytest.mark.parametrize(("record", "data"), ALL)
def test_a_record_has_the_bytes_that_zookeeper_gives_it(record, data):
    assert (jute.encode(record), jute.decode_all(type(record), data)) == (data, record)


def assert_record_or_error(cls, garbage):
    try:
        record, end = jute.decode(cls, garbage)
    except jute.DecodeError:
        return
    assert end <= len(garbage)
    assert jute.decode_all(cls, jute.encode(record)) == record


@given(st.sampled_from(CLASSES), st.binary(max_size=300))
def test_garbage_is_a_record_or_a_decode_error(cls, garbage):
    assert_record_or_error(cls, garbage)


@given(st.sampled_from(RECORDED), st.data())
def test_a_recorded_body_with_one_byte_changed_is_a_record_or_a_decode_error(exchange, data):
    body = bytearray(exchange.request_body or b"\0")
    at = data.draw(st.integers(0, len(body) - 1))
    body[at] = data.draw(st.integers(0, 255))
    assert_record_or_error(type(exchange.request), bytes(body))


def test_an_older_leader_names_no_algorithm_and_means_sha_1():
    told = requests.EnsembleTold((), "majority", False, False)
    reply = requests.AlterReply("", False, 1, told, told)
    assert reply.digest_algorithms == ("SHA-1",)
    assert attrs.evolve(reply, digest_algorithm=b"MD5,SM3").digest_algorithms == ("MD5", "SM3")


@pytest.mark.parametrize(
    ("bits", "letters"), [(0, ""), (1, "r"), (6, "cw"), (24, "da"), (31, "cdrwa")]
)
def test_permissions_are_written_as_zkcli_writes_them(bits, letters):
    assert letters_of(bits) == letters
