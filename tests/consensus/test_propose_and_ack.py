"""`Propose`, `Ack` and `Commit` encode themselves, to the same bytes as the general encoder."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from coord.base import jute
from coord.core.consensus import messages
from coord.core.consensus.log import LogEntry
from coord.core.consensus.messages import MESSAGES, Ack, Commit, LogPrefix, Propose
from coord.core.consensus.propose_and_ack import decode_steady, encode_steady
from tests.consensus.drawn import built


def test_the_messages_that_encode_themselves_have_the_bytes_of_earlier_releases():
    entry = LogEntry(6, 7, 1, 2**64 - 2, b"xy")
    assert messages.encode(Propose(1, 2, LogPrefix(3, 2**64 - 1), 5, (entry,))).hex() == (
        "08000000000000000100000000000000020000000000000003ffffffffffffffff00000000000000"
        "05000000010000000000000006000000000000000700000001fffffffffffffffe000000027879"
    )
    assert messages.encode(Ack(1, 2**63 - 1, -1, 4)).hex() == (
        "0900000000000000017fffffffffffffffffffffffffffffff0000000000000004"
    )
    assert messages.encode(Commit(1, 2**63 - 1)).hex() == "0a00000000000000017fffffffffffffff"


@given(st.one_of([built(cls) for cls in MESSAGES.values()]), st.data())
def test_the_fast_encoder_gives_the_same_bytes_as_the_general_one(message, data):
    whole, is_steady = messages.encode(message), isinstance(message, Propose | Ack | Commit)
    assert encode_steady(message) == (whole if is_steady else None)
    assert decode_steady(whole) == (message if is_steady else None)
    assert decode_steady(whole + b"\0") is None
    assert decode_steady(whole[: data.draw(st.integers(0, len(whole) - 1))]) is None


@pytest.mark.parametrize("size", [-1, 3])
def test_an_entry_is_refused_if_its_length_is_impossible(size):
    head = jute.encode(LogEntry(1, 1, 1, 1, b""))[:-4]
    with pytest.raises(jute.DecodeError, match="size of an entry's payload"):
        jute.decode(LogEntry, head + size.to_bytes(4, signed=True) + b"xy")
