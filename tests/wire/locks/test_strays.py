"""Which znodes count as left behind by a failed Lock call of go-zookeeper."""

import pytest

from coord.base.wire.locks.names import LOCK_SIGN
from coord.base.wire.locks.strays import failed_among

GO = f"_c_{'f' * 32}-lock-0000000003"
UUID4 = "0123456789ab4def8123456789abcdef"
"""Go draws all digits of its marker at random, so one in 64 has this form."""


def of_coord(number):
    return f"{LOCK_SIGN}{'0' * 24}-{'0' * 16}-{number:010d}"


@pytest.mark.parametrize("marker", ["f" * 32, UUID4])
def test_a_go_client_behind_a_contender_of_coord_has_failed_whatever_its_marker(marker):
    go = f"_c_{marker}-lock-0000000003"
    assert failed_among([of_coord(2), go], None) == {go}


def test_a_go_client_ahead_of_all_contenders_of_coord_has_not_failed():
    assert failed_among([GO, of_coord(4)], None) == set()


def test_a_client_of_coord_with_the_layout_zk_has_not_failed():
    ours = f"_c_{LOCK_SIGN}{UUID4[8:]}-lock-0000000003"
    assert failed_among([of_coord(2), ours], b'{"first": 0}') == set()


@pytest.mark.parametrize(("first", "failed"), [(3, {GO}), (4, set())])
def test_a_go_client_that_came_after_the_shield_has_failed(first, failed):
    shield = b'{"first": %d, "sessions": [7], "is_quiet": false}' % first
    assert failed_among([GO], shield) == failed


@pytest.mark.parametrize("data", [b"[", b"[]", b"{}", b'{"first": null}', b'{"first": 1e999}'])
def test_malformed_data_in_the_shield_znode_count_as_no_shield(data):
    assert failed_among([GO], data) == set()
