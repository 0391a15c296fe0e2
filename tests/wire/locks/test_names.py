"""Parsing the names of contenders."""

import pytest

from coord.base.wire.locks.names import contender_named


@pytest.mark.parametrize(
    ("name", "number"),
    [
        ("a-0000000007", 7),
        ("a-9999999999", 9_999_999_999),
        ("a-10000000000", 10_000_000_000),
        ("a--2147483648", -2_147_483_648),
        ("a__lock__-2147483648", -2_147_483_648),
        ("a__lock__0000000007", 7),
        ("0000000007", 7),
    ],
)
def test_the_sequence_number_is_parsed_from_the_end_of_a_name_even_after_an_overflow(name, number):
    assert contender_named(name, "write").number == number
