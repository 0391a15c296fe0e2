"""Splitting a byte stream into length-prefixed frames, and encoding frames."""

import struct
import tracemalloc

import pytest
from hypothesis import given
from hypothesis import strategies as st

from coord.base.wire.frames import FRAME_BYTES_MAX, FrameBuffer, FrameError, encode_frame

pytestmark = pytest.mark.short


@given(st.lists(st.binary(max_size=40)), st.lists(st.integers(0, 60)))
def test_frames_are_the_same_wherever_the_stream_is_cut(bodies, cuts):
    stream = b"".join(map(encode_frame, bodies))
    buffer = FrameBuffer()
    frames: list[bytes] = []
    for cut in cuts:
        frames += buffer.feed(stream[:cut])
        stream = stream[cut:]
    assert (frames + buffer.feed(stream), buffer.held_bytes) == (bodies, 0)


@pytest.mark.parametrize("length", [-1, -(2**31), FRAME_BYTES_MAX + 1, 2**31 - 1])
@pytest.mark.parametrize("before", [b"", b"\0\0\0\1a"], ids=["first", "second"])
def test_an_impossible_length_is_an_error_as_soon_as_it_is_there(length, before):
    with pytest.raises(FrameError, match=f"a frame has {length} bytes"):
        FrameBuffer().feed(before + struct.pack(">i", length))


def test_the_longest_and_the_shortest_frame_pass_and_one_byte_more_or_less_does_not():
    assert len(FrameBuffer().feed(encode_frame(bytes(FRAME_BYTES_MAX)))[0]) == FRAME_BYTES_MAX
    assert FrameBuffer(limit=9, least=8).feed(encode_frame(bytes(8)) + encode_frame(bytes(9)))
    for length in (7, 10):
        with pytest.raises(FrameError, match="but must have 8 to 9"):
            FrameBuffer(limit=9, least=8).feed(encode_frame(bytes(length)))


def test_a_large_frame_in_small_pieces_is_put_together_once():
    """`FrameBuffer` must not copy all that it holds each time that a piece arrives.

    The test detects such copies by peak memory, not by time.
    """
    frame = bytes(100_000)
    stream = encode_frame(frame)
    pieces = [stream[at : at + 100] for at in range(0, len(stream), 100)]
    buffer = FrameBuffer()
    frames = []
    large_copies = 0
    tracemalloc.start()
    try:
        for piece in pieces:
            before, _ = tracemalloc.get_traced_memory()
            tracemalloc.reset_peak()
            frames += buffer.feed(piece)
            _, peak = tracemalloc.get_traced_memory()
            large_copies += peak - before > 20_000
    finally:
        tracemalloc.stop()
    assert frames == [frame]
    assert large_copies <= 1, "only the last piece may cause it"
