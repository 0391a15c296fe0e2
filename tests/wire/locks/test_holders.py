"""Which contenders at the head of a queue hold the lock."""

import pytest

from coord.base.wire.locks.holders import holder_count
from coord.base.wire.locks.names import Contender, sort_names


@pytest.mark.parametrize(
    ("kinds", "count"),
    [("", 0), ("write read", 1), ("read read write read", 2), ("read upgrade read", 2)],
)
def test_one_writer_or_all_leading_readers_hold_the_lock(kinds, count):
    assert holder_count([Contender(at, "", kind) for at, kind in enumerate(kinds.split())]) == count


def test_a_curator_writer_that_also_takes_the_read_lock_holds_both():
    names = ["_c_a-__READ__0000000001", "_c_b-__WRIT__0000000001", "_c_c-__READ__0000000002"]
    assert holder_count(sort_names(names)[0]) == 2


def test_nobody_holds_a_lock_whose_first_contender_has_failed():
    queue = [Contender(1, "a", "write"), Contender(2, "b", "write")]
    assert holder_count(queue, not_holding={"a"}) == 0
    assert holder_count(queue, not_holding={"b"}) == 1
