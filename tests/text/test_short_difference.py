"""A shortened diff keeps its changes visible, and says what it leaves out."""

import sys

from coord.base.text.difference import difference
from coord.base.text.short_difference import shortened

LINE = b"a" * 5000


def changed_at(*places):
    return bytes(ord("X") if place in places else byte for place, byte in enumerate(LINE))


def test_a_long_line_is_shown_around_its_change():
    some = "a" * 60
    assert shortened(difference(LINE, changed_at(3000)), 10, 2000) == [
        f"{sign} {some} … 2,880 characters … {some}{letter}{some} … 1,939 characters … "
        for sign, letter in ("-a", "+X")
    ]


def test_a_long_change_keeps_its_ends_and_without_a_limit_everything():
    lines = difference(LINE, changed_at(10, 2500, 4990))
    assert [shortened(lines, 10, limit)[1].count("X") for limit in (100, sys.maxsize)] == [2, 3]


def test_a_change_is_shown_although_its_line_has_moved_or_is_the_last():
    for new in (b"first\n" + changed_at(3000), changed_at(3000) + b"\n"):
        assert "aXa" in "".join(shortened(difference(LINE, new), 10, sys.maxsize))


def test_further_lines_are_counted():
    assert shortened(["+ a"] * 5, 2, 100) == ["+ a", "+ a", "@ and 3 more lines"]
