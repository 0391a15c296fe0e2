"""The encoding and decoding of the consensus messages between replicas."""

import pytest
from hypothesis import assume, given
from hypothesis import strategies as st

from coord.base import jute
from coord.core.consensus import messages
from coord.core.consensus.messages import MESSAGES
from tests.consensus.drawn import built


@given(st.one_of([built(cls) for cls in MESSAGES.values()]))
def test_every_message_survives_a_round_trip(message):
    assert messages.decode(messages.encode(message)) == message


def test_every_message_has_a_tag_of_its_own():
    assert {cls.TAG for cls in MESSAGES.values()} == set(MESSAGES)
    assert len(MESSAGES) == 21
    assert max(MESSAGES) < 128  # the tags above are the driver's


@given(st.one_of([built(cls) for cls in MESSAGES.values()]), st.data())
def test_a_message_that_is_cut_or_followed_by_bytes_is_refused(message, data):
    whole = messages.encode(message)
    cut = data.draw(st.integers(0, len(whole) - 1))
    # Without its last field, such a message is a valid one of the first release.
    assume(cut != len(whole) - 8 or not getattr(message, "configuration", 0))
    with pytest.raises(jute.DecodeError):
        messages.decode(whole[:cut])
    with pytest.raises(jute.DecodeError):
        messages.decode(whole + b"\0")


@given(st.binary(max_size=100))
def test_garbage_is_decoded_or_refused_with_a_decode_error(data):
    try:
        message = messages.decode(data)
    except jute.DecodeError:
        return
    assert type(message) in MESSAGES.values()
