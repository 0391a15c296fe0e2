"""The fast encoder and decoder of `Forward`, the message that takes writes to the leader."""

import pytest

from coord.core.replica.messages import Forward, encode
from coord.core.replica.writes.forwarding import decode_forward, encode_forward

FRAME = encode(Forward(b"bundle"))


@pytest.mark.parametrize("bundle", [b"", b"bundle", bytes(70_000)], ids=len)
def test_the_fast_encoder_gives_the_same_bytes_as_the_general_one(bundle):
    assert encode_forward(bundle) == encode(Forward(bundle))
    assert decode_forward(encode_forward(bundle)) == Forward(bundle)


def test_any_other_frame_is_left_to_the_general_decoder():
    cut = [FRAME[:end] for end in range(len(FRAME))]
    for frame in *cut, FRAME + b"!", b"\x83" + FRAME[1:], encode(Forward(None)):
        assert decode_forward(frame) is None
