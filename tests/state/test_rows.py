"""The keys and checksums of rows in the tables beside the znodes, such as that of sessions."""

import pytest

from coord.core.state import rows
from coord.core.state.store import Table
from tests.state.checksums import is_row_intact
from tests.state.trees import damaged

SESSIONS = [1, 2, 255, 256, 2**32, 2**63 - 1]


def test_keys_of_sessions_sort_as_their_numbers():
    keys = [rows.number_key(each) for each in SESSIONS]
    assert (keys, [rows.number_in(key) for key in keys]) == (sorted(keys), SESSIONS)


@pytest.mark.parametrize("length", [1, 180, 181, 5000])
def test_a_long_path_is_hashed_and_cannot_meet_a_short_one(length):
    key = rows.path_key(b"/" * length)
    assert len(key) <= 200
    assert key.startswith(b"/") == (length <= 180)


def test_listed_siblings_are_adjacent_and_sorted_by_name():
    paths = [b"/%s/%d" % (parent, n) for n in range(10) for parent in (b"a", b"a/1", b"b" * 999)]
    paths.sort(key=lambda path: rows.listed_key(1, path))
    assert [path[-1:] for path in paths] == [b"%d" % n for n in range(10)] * 3
    assert len({path[:-1] for path in paths[:10]}) == 1


def test_listed_keys_are_short_and_differ_wherever_paths_do():
    paths = [b"/" + parent + name for parent in (b"", b"a/") for name in (b"x" * 179, b"x" * 180)]
    keys = {rows.listed_key(1, path + last) for path in paths for last in (b"", b"y", b"z")}
    assert (len(keys), max(map(len, keys))) == (12, 204)


def test_damage_of_a_row_is_noticed():
    stored = rows.term_of(Table.META, b"k", b"value").to_bytes(4) + b"value"
    assert is_row_intact(Table.META, b"k", stored)
    assert not is_row_intact(Table.META, b"l", stored)
    assert not is_row_intact(Table.SESSIONS, b"k", stored)
    assert not any(is_row_intact(Table.META, b"k", each) for each in damaged(stored))
