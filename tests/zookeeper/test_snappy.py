"""Decompressing Snappy blocks: literals, back-references and damaged input."""

import pytest

from coord.zookeeper.snappy import _expanded


def test_a_snappy_reference_may_overlap_its_own_output():
    assert _expanded(b"\x07\x04ab\x12\x02\x00") == b"abababa"


@pytest.mark.parametrize("reference", [b"\x01\x04", b"\x0e\x04\0", b"\x0f\x04\0\0\0"])
def test_a_snappy_reference_has_its_distance_in_one_two_or_four_bytes(reference):
    assert _expanded(b"\x09\x0cabcd" + reference + b"\0y") == b"abcdabcdy"


def test_a_short_snappy_reference_has_the_high_bits_of_its_distance_in_its_tag():
    literal = b"abcd" + bytes(256)
    assert _expanded(b"\x88\x02\xf4\x03\x01" + literal + b"\x21\x04") == literal + b"abcd"


@pytest.mark.parametrize(("size", "told"), [(60, b"\xec"), (61, b"\xf0<"), (300, b"\xf4\x2b\x01")])
def test_a_long_snappy_literal_has_its_size_in_further_bytes(size, told):
    length = bytes([(size + 1) & 0x7F | 0x80, (size + 1) >> 7])
    assert _expanded(length + told + b"x" * size + b"\0y") == b"x" * size + b"y"


@pytest.mark.parametrize(
    ("block", "why"),
    [
        (b"\x03\x04ab", "expands to 2 bytes, but its header says 3"),
        (b"\x07\x04ab\x12\x03\x00", "refers to data before its start"),
        (b"\x07\x04ab\x12\x00\x00", "refers to data before its start"),
        (b"\x80" * 5 + b"\0", "a valid length"),
    ],
)
def test_a_damaged_snappy_block_is_refused(block, why):
    with pytest.raises(ValueError, match=why):
        _expanded(block)
