"""The tree's memtables and cache: their sizes in bytes, the cache's bound, and the key order."""

import pytest

from coord.core.consensus.log import LogPosition
from coord.core.state.store import Table
from coord.server.storage.memtable import MISSING, UNSORTED_MAX, Memtable, RecordCache, SortedKeys
from tests.storage.samples import fill, flush_all, plant


@pytest.fixture
def tree(open_tree):
    return open_tree()


def test_the_old_generation_of_the_cache_forgets_too():
    cache = RecordCache(2000)
    cache.add(b"/a", b"old")
    while b"/a" in cache.young:
        cache.add(b"/%d" % len(cache.young), b"x")
    cache.forget(b"/a")
    assert cache.promoted(b"/a") is MISSING


def test_the_cache_is_bounded_in_bytes(open_tree):
    tree = open_tree(cache_bytes=20_000)
    fill(tree, 500)
    flush_all(tree, 1)
    for _ in range(2):
        for number in range(500):
            assert tree.get(b"/parent%d/node%06d" % (number % 10, number))
            assert tree.get(b"/absent%d" % number) is None
    cache = tree._cache
    assert 10 < len(cache.young) + len(cache._old) < 100


def test_the_overlay_is_measured_in_bytes(tree):
    plant(tree)
    empty = tree.overlay_bytes
    tree.put(b"/a", b"x" * 10_000)
    assert empty + 10_000 < tree.overlay_bytes < empty + 10_800
    tree.put(b"/a", b"x" * 100)
    tree.add(b"/lock", b"x" * 1000)
    tree.delete(b"/lock")  # before a checkpoint, so only its path still counts
    assert empty + 100 < tree.overlay_bytes < empty + 900
    full = tree.overlay_bytes
    flush = tree.freeze(LogPosition(1, 1, 1), b"")
    assert (tree.overlay_bytes, tree.unflushed_bytes) == (0, full)
    flush.write()
    tree.finish(flush)
    assert tree.unflushed_bytes == 0


def test_a_replaced_value_counts_once_in_the_size_of_a_memtable():
    memtable, sizes = Memtable(), set()
    for _ in range(3):
        memtable.change_node(b"/a", bytes(100))
        memtable.change_row(Table.ORIGINS, b"row", bytes(100))
        sizes.add(memtable.size)
    assert len(sizes) == 1


def test_each_generation_of_the_cache_has_half_of_its_bytes():
    cache, sizes = RecordCache(2000), []
    for number in range(100, 200):
        cache.add(b"/%d" % number, b"x")
        sizes.append(len(cache.young))
    period = sizes.index(0) + 1
    assert period > 1
    assert sizes[period:] == sizes[:-period]


def test_a_row_counts_with_its_key_in_the_size_of_a_memtable():
    memtable = Memtable()
    memtable.change_row(Table.SESSIONS, b"k" * 1000, None)
    assert memtable.size > 1000


def test_a_new_znode_counts_with_its_path_in_the_size_of_a_memtable():
    memtable = Memtable()
    memtable.add_node(b"/" + b"n" * 1000, b"")
    assert memtable.size > 1000


def test_many_keys_are_found_in_order_from_any_key_on():
    keys, found = [b"%06d" % n for n in range(0, 10**6, 300)], SortedKeys()
    for key in sorted(keys, key=lambda key: key[::-1]):
        found.add(key)
    for least in (b"", b"1", b"34", b"9996", b"x"):
        assert list(found.onward(least)) == [key for key in keys if key >= least]


def test_more_new_rows_than_may_stay_unsorted_are_all_kept_in_order(tree):
    plant(tree)
    rows = [(b"%08d" % number, b"value") for number in range(UNSORTED_MAX + 2)]
    for key, value in reversed(rows):
        tree.add_row(Table.ORIGINS, key, value)
    flush_all(tree, 1)
    assert list(tree.rows(Table.ORIGINS, b"")) == rows
