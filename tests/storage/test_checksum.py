"""The checksum of stored values."""

from hypothesis import given
from hypothesis import strategies as st

from coord.server.storage.checksum import verified, with_checksum


@given(
    key=st.binary(min_size=1, max_size=40),
    value=st.binary(max_size=300),
    bit=st.integers(min_value=0),
    in_key=st.booleans(),
)
def test_a_flipped_bit_is_found_in_the_value_its_checksum_and_its_key(key, value, bit, in_key):
    stored = with_checksum(key, value)
    damaged = bytearray(key if in_key else stored)
    bit %= len(damaged) * 8
    damaged[bit // 8] ^= 1 << bit % 8
    assert verified(*((bytes(damaged), stored) if in_key else (key, bytes(damaged)))) is None
