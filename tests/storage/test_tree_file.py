"""The tree's LMDB file: reads of missing znodes, old read transactions, and freed pages.

One test checks the size limit of the cache that holds the hashes of parents' paths.
"""

import pytest

from coord.server.storage.mapped_memory import unmapping
from coord.server.storage.tree_file import NAME_MAX, PathKeys
from tests.storage.samples import everything, fill, flush_all, plant


@pytest.fixture
def tree(open_tree):
    return open_tree()


@pytest.mark.parametrize("last", [b"b", b"x" * NAME_MAX, b"x" * 600, b"\xff"])
def test_a_name_beyond_the_last_flushed_one_is_missing_until_it_is_flushed(tree, open_tree, last):
    """After two reads of missing children, the tree caches the parent's greatest child name.

    It answers for greater names without LMDB, which must not hide a child that is added later.
    """
    plant(tree)
    there = {b"/parent", b"/parent/a", b"/parent/" + last, b"/parenu", b"/parenu/z"}
    for path in there:
        tree.put(path, b"record")
    flush_all(tree, 1)
    tree = open_tree()
    missing = [b"/parent/" + last + b"%d" % number for number in range(4)]
    assert [tree.get(path) for path in (b"//a", b"//b", *missing)] == [None] * 6
    assert all(tree.get(path) == b"record" for path in there)
    assert not any(tree.lacks(path, *path.rsplit(b"/", 1)) for path in there)
    tree.put(missing[3], b"later")
    flush_all(tree, 2)
    assert [tree.get(path) for path in missing] == [None, None, None, b"later"]
    tree.put(missing[3], b"changed")
    tree.delete(missing[3])
    flush_all(tree, 3)
    assert tree.get(missing[3]) is None, "not what LMDB had"


def test_the_views_of_past_checkpoints_pin_no_pages(tree):
    plant(tree)
    pages = []
    for index in range(1, 21):
        tree.put(b"/a", b"%d" % index)
        flush_all(tree, index)
        pages.append(tree.file.environment.pages_used)
    assert pages[-1] == pages[10]


def test_the_end_of_old_views_does_not_touch_the_lock_file(tree):
    """Freeing a `TreeView` that nobody reads any more must not write to LMDB's mapped lock file.

    The replica's loop frees such views, for example a finished backup's, and a hung disk would
    block that write. The thread of checkpoints ends the view's read transaction instead.
    """
    plant(tree)
    views = []
    for index in range(1, 7):
        flush_all(tree, index)
        views.append(tree.share()[0])
        views[-1].drop()
    lock_file = tree.file.environment.path / "lock.mdb"
    before = lock_file.read_bytes()
    views.clear()
    assert lock_file.read_bytes() == before


def test_pages_that_deletes_have_freed_are_counted(tree):
    fill(tree, 5000, value=b"v" * 500)
    flush_all(tree, 1)
    full = tree.file.reusable_bytes
    length = tree.file.environment.pages_used
    for number in range(5000):
        tree.delete(b"/parent%d/node%06d" % (number % 10, number))
    flush_all(tree, 2)
    assert tree.file.reusable_bytes > full + 5000 * 500
    assert tree.file.environment.pages_used < length * 1.2


@pytest.mark.parametrize(("count", "length"), [(10_000, 5), (50, 100_000)])
def test_the_cache_of_hashed_parents_is_bounded_in_count_and_bytes(count, length):
    keys = PathKeys(b"secret")
    for number in range(count):
        keys.key_of(b"/%0*d/child" % (length, number))
    assert 1 < len(keys._prefixes) <= min(4096, (1 << 20) // length)


def test_a_tree_stays_readable_while_its_pages_are_released(tree):
    held = everything(tree)[0]
    assert {path: tree.get(path) for path in unmapping(tree, held, every=7)} == held
