"""Sorting a checkpoint's changes into LMDB's key order, and estimating the pages they touch."""

import pytest

from coord.core.state.store import Table
from coord.server.storage.checkpoint import CheckpointLimits, SortedChanges
from coord.server.storage.memtable import TABLE_PREFIXES
from coord.server.storage.tree_file import NameBounds, PathKeys
from tests.storage.samples import fill, flush_all

PARENTS = 10
DEPTH = 4
"""An allowance of pages for the branches above the leaves, and for the other databases."""
KEYS = PathKeys(b"sixteen bytes ok")


@pytest.fixture
def tree(open_tree):
    tree = open_tree(limits=CheckpointLimits(pages=1 << 30))
    fill(tree, 5000, parents=PARENTS, value=b"v" * 200)
    flush_all(tree, 1)
    return tree


@pytest.fixture
def bounds(tree):
    """A `NameBounds`, the cache of each parent's greatest child name, filled for all parents.

    The cache looks that name up after two reads of missing children, so the fixture reports two.
    """
    with tree.file.environment.read() as transaction:
        bounds = NameBounds(transaction, tree.file.nodes)
        for parent in range(PARENTS):
            for _ in range(2):
                bounds.note_miss(b"/parent%d" % parent, KEYS)
        yield bounds


def below(parent, record):
    """Return a function that maps a number to a (path, record) below one of the parent znodes.

    The number picks the parent znode, and fills the format string `parent`, which ends the path.
    """
    return lambda n: (b"/parent%d/" % (n % PARENTS) + parent.format(n).encode(), record)


CLOSE_TOGETHER = {
    "rising": below("node1{:06}", b"r" * 250),
    "below new parents": below("new/node", b"r" * 250),
    "rising and wide": below("node1{:06}" + "w" * 480, b""),
}
FAR_APART = {
    "in front": below("a{:06}", b"r" * 250),
    "in between": below("node{:06}-", b"r" * 250),
    "replaced": below("node{:06}", b"R" * 210),
    "large": below("node1{:06}", b"r" * 6000),
    "hashed": below("node1{:06}" + "w" * 600, b"r" * 250),
}


@pytest.mark.parametrize("name", [*CLOSE_TOGETHER, *FAR_APART])
def test_no_more_pages_are_written_than_were_counted(tree, bounds, tmp_path, name):
    records = dict(map((CLOSE_TOGETHER | FAR_APART)[name], range(1000)))
    changes = gathered(records, bounds)
    for path, record in records.items():
        tree.put(path, record)
    assert pages_of_a_flush(tree, tmp_path) <= changes.pages_max + DEPTH * PARENTS
    assert (changes.pages_max < 500) is (name in CLOSE_TOGETHER)


def test_pages_of_large_rows_are_counted(tree, bounds, tmp_path):
    rows = {b"%03d" % number: b"r" * 20_000 for number in range(100)}
    prefix = TABLE_PREFIXES[Table.SESSIONS]
    changes = gathered({prefix + key: value for key, value in rows.items()}, bounds)
    for key, value in rows.items():
        tree.put_row(Table.SESSIONS, key, value)
    assert 500 <= pages_of_a_flush(tree, tmp_path) <= changes.pages_max + DEPTH * PARENTS


def pages_of_a_flush(tree, tmp_path):
    file = tmp_path / "tree.1" / "data.mdb"
    before = file.read_bytes()
    flush_all(tree, 2)
    after = file.read_bytes()
    return sum(before[at : at + 4096] != after[at : at + 4096] for at in range(0, len(after), 4096))


def gathered(records, bounds):
    changes = SortedChanges(records, KEYS, bounds, run=7)
    for _ in changes.gather():
        pass
    return changes


def test_name_bounds_are_kept_for_the_first_thousands_of_parents(tree):
    with tree.file.environment.read() as transaction:
        bounds = NameBounds(transaction, tree.file.nodes)
        parents = [b"/some/parent%d" % number for number in range(10_000)]
        for _ in range(3):
            for parent in parents:
                bounds.note_miss(parent, KEYS)
        known = [parent for parent in parents if bounds.excludes(parent, b"name")]
        assert known == parents[: len(known)]
        assert 3000 < len(known) < 6000


def test_rows_come_first_then_nodes_each_in_the_order_of_their_keys(bounds):
    records = {b"\1row%d" % (number * 37 % 50): b"x" for number in range(50)}
    records |= {b"/p%d/n%d" % (n % 5, n * 37 % 100): b"x" if n % 3 else None for n in range(100)}
    records |= {b"/": b"root", b"/p": b"x", b"/p0/" + b"long" * 200: b"x"}
    pieces = gathered(records, bounds).in_order(3)
    found = [key for piece in pieces for changes in piece for key, _ in changes]
    rows = sorted(name for name in records if name[0] != b"/"[0])
    nodes = [KEYS.key_of(name) for name in records if name[0] == b"/"[0]]
    assert found[: len(rows)] == rows
    found = found[len(rows) :]
    assert sorted(found) == sorted(nodes)
    assert [key[:16] for key in found] == sorted(key[:16] for key in found)
    plain = [key for key in found if key[16] == 0]
    assert plain == sorted(plain)


def test_the_loop_can_look_at_the_clock_after_every_run_and_every_few_puts(bounds):
    changes = SortedChanges({b"/n%d" % number: b"x" for number in range(100)}, KEYS, bounds, run=10)
    assert sum(1 for _ in changes.gather()) >= 10
    assert max(len(nodes) for _, nodes in changes.in_order(8)) <= 8


def test_the_bound_of_a_parent_is_looked_up_once_after_two_misses(open_tree):
    tree = open_tree()
    fill(tree, 30)
    flush_all(tree, 1)
    bounds, known = NameBounds(tree._view.transaction, tree.file.nodes), []
    for _ in range(3):
        bounds.note_miss(b"/parent1", tree.file.keys)
        known.append((bounds.excludes(b"/parent1", b"z"), len(bounds._missed)))
    assert known == [(False, 1), (True, 0), (True, 0)]


def test_each_changed_row_may_cost_a_page(bounds):
    assert gathered({b"\1row%d" % number: None for number in range(50)}, bounds).pages_max >= 50


def test_each_hashed_name_may_cost_a_page_even_beside_a_rising_one(bounds):
    paths = [b"/parent1/z", *(b"/parent1/z%0600d" % number for number in range(50))]
    assert gathered(dict.fromkeys(paths, b""), bounds).pages_max >= 50
