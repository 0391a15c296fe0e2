"""`TreeStore`: consistent listings, bounded memory, and the detection of damaged records."""

import random

import pytest

from coord.core.consensus.log import LogPosition
from coord.core.state.record import STAT
from coord.core.state.store import Table
from coord.server.storage.checkpoint import CheckpointLimits
from coord.server.storage.errors import DamagedTree
from coord.server.storage.memtable import UNNAMED_MAX, Memtable
from coord.server.storage.tree_file import PathKeys
from tests.storage.samples import begin_flush, everything, fill, flip_bit, flush_all, plant


@pytest.fixture
def tree(open_tree):
    return open_tree()


def test_a_listing_is_that_of_its_moment_whatever_changes_and_is_flushed_meanwhile(tree):
    plant(tree)
    long = b"x" * 600
    for name in (b"/stored", b"/both", b"/back", b"/" + long):
        tree.put(name, b"1")
    tree.put_row(Table.EPHEMERALS, b"a1", b"stored")
    tree.put_row(Table.EPHEMERALS, b"a2", b"gone")
    flush_all(tree, 1)
    tree.put(b"/frozen", b"2")
    tree.delete(b"/both")
    flush = tree.freeze(LogPosition(2, 1, 1), b"")
    tree.put(b"/fresh", b"3")
    tree.delete_row(Table.EPHEMERALS, b"a2")
    tree.put_row(Table.EPHEMERALS, b"a3", b"fresh")
    names, values = tree.listing(b"/"), tree.row_listing(Table.EPHEMERALS, b"a")
    taken = names.take(2)
    tree.put(b"/both", b"4")
    tree.put(b"/later", b"4")
    for name in (b"/stored", b"/back", b"/" + long, b"/frozen", b"/fresh"):
        tree.delete(name)
    tree.delete_row(Table.EPHEMERALS, b"a1")
    tree.put_row(Table.EPHEMERALS, b"a2", b"later")
    flush.commit()
    while not flush.is_done:
        flush.fill(1.0)
        flush.commit()
    tree.finish(flush)
    flush_all(tree, 3)
    while more := names.take(2):
        taken += more
    assert sorted(taken) == sorted([b"stored", b"back", long, b"frozen", b"fresh"])
    assert sorted(values.take(9)) == [b"fresh", b"stored"]
    assert sorted(tree.children(b"/")) == [b"both", b"later"]


def test_a_moment_stays_as_it_is_whatever_changes_and_is_flushed_meanwhile(tree):
    plant(tree)
    long = b"/" + b"x" * 600
    for path in (b"/stored", b"/gone", b"/twice", long):
        tree.put(path, b"1")
    flush_all(tree, 1)
    tree.put(b"/frozen", b"2")
    tree.put(b"/twice", b"2")
    tree.delete(b"/gone")
    flush = begin_flush(tree, 2)
    tree.put(b"/fresh", b"3")
    tree.put(b"/twice", b"3")
    there = {b"/stored": b"1", long: b"1", b"/frozen": b"2", b"/fresh": b"3", b"/twice": b"3"}
    view, moment = tree._view, tree.moment()
    for path in there:
        tree.delete(path)
    tree.put(b"/gone", b"4")
    tree.put(b"/later", b"4")
    assert sorted(tree.children(b"/")) == [b"gone", b"later"]
    flush.write()
    tree.finish(flush)
    flush_all(tree, 3)
    assert {path: moment.get(path) for path in there} == there
    assert (moment.get(b"/gone"), moment.get(b"/later")) == (None, None)
    listing = moment.listing(b"/")
    assert sorted(listing.take(10)) == sorted(path[1:] for path in there)
    listing.close()
    moment.close()
    assert view._holders == 0


def test_a_closed_listing_releases_its_view(tree):
    fill(tree, 30)
    flush_all(tree, 1)
    listings = [tree.listing(b"/"), tree.listing(b"/"), tree.row_listing(Table.SESSIONS, b"")]
    listings[0].take(1)
    assert tree._view._holders == 4
    for listing in [*listings, *listings]:
        listing.close()
    assert tree._view._holders == 1


@pytest.mark.parametrize("at", [0, 3, 4, -1])
def test_a_damaged_znode_is_found_and_named(tree, open_tree, tmp_path, at):
    plant(tree)
    tree.put(b"/parent", b"p")
    tree.put(b"/parent/child", b"some record")
    tree.put(b"/parent/" + b"n" * 600, b"some record")
    for session in (b"6", b"7"):
        tree.put_row(Table.SESSIONS, session, b"session")
    flush_all(tree, 1)
    tree = open_tree()  # the pages are checked now, and damaged only afterwards
    keys = PathKeys(b"sixteen bytes ok")
    for database, key in (
        (b"nodes", keys.key_of(b"/parent/child")),
        (b"nodes", keys.key_of(b"/parent/" + b"n" * 600)),
        (b"rows", b"\x017"),
    ):
        flip_bit(tmp_path / "tree.1", database, key, at)
    with pytest.raises(DamagedTree, match="a row of the tree's table SESSIONS is damaged"):
        tree.row(Table.SESSIONS, b"7")
    # It reads no further than the row that it yields.
    assert next(tree.rows(Table.SESSIONS)) == (b"6", b"session")
    assert tree.get(b"/parent") == b"p"
    with pytest.raises(DamagedTree, match="znode '/parent/child' is damaged"):
        tree.get(b"/parent/child")
    with pytest.raises(DamagedTree, match="a child of the znode '/parent' is damaged"):
        tree.children(b"/parent")


def test_damage_in_the_trees_own_state_is_found(open_tree, tmp_path):
    tree = open_tree(limits=CheckpointLimits(pages=0))
    fill(tree, 20)
    begin_flush(tree, 1).abort()  # the journal is complete
    tree.close()
    for database, name in ((b"state", b"point"), (b"state", b"journal"), (b"journal", bytes(4))):
        flip_bit(tmp_path / "tree.1", database, name, 5)
        with pytest.raises(DamagedTree, match="is damaged"):
            open_tree()
        flip_bit(tmp_path / "tree.1", database, name, 5)
    assert len(everything(open_tree())[0]) == 31


@pytest.mark.parametrize(
    ("mark", "read"),
    [
        (b"node0000", lambda tree: tree.children(b"/parent1")),
        (b"node0000", lambda tree: tree.get(b"/parent1/node000001")),
        (b"\x0100000", lambda tree: list(tree.rows(Table.SESSIONS))),
        (b"\x0100000", lambda tree: tree.row(Table.SESSIONS, b"00000001")),
    ],
    ids=["children", "node", "rows", "row"],
)
def test_damage_that_lmdb_finds_is_a_damaged_tree(tree, open_tree, tmp_path, mark, read):
    fill(tree, 3000)
    flush_all(tree, 1)
    tree = open_tree()  # the pages are checked now, and damaged only afterwards
    file = tmp_path / "tree.1" / "data.mdb"
    pages = bytearray(file.read_bytes())
    leaf = 0x02
    for at in range(0, len(pages), 4096):
        if pages[at + 10] == leaf and mark in pages[at : at + 4096]:
            pages[at : at + 4096] = bytes(4096)
    file.write_bytes(pages)
    with pytest.raises(DamagedTree, match="the tree is damaged"):
        read(tree)


def test_a_subtree_is_that_of_its_first_step_wherever_its_records_lie(tree):
    def record(number: int, children: int = 0) -> bytes:
        return STAT.pack(number, 0, 0, 0, 0, 0, 0, 0, 0, children, 0)

    long = b"/a/" + b"x" * 600
    plant(tree)
    for number, path in enumerate((b"/a", b"/ab", b"/a/b", b"/a/b/c", b"/a/d", long, long + b"/e")):
        tree.put(path, record(number, children=path in (b"/a", b"/a/b", long)))
    flush_all(tree, 1)
    tree.put(b"/a/b", record(10, children=2))
    tree.put(b"/a/b/f", record(11))
    tree.put(b"/a/g", record(12))
    flush = begin_flush(tree, 2)
    tree.delete(b"/a/d")
    tree.put(b"/a/g", record(20))
    tree.put(b"/ab/h", record(21))
    records = tree.subtree(b"/a")
    found = [next(records)]
    flush.write()
    tree.finish(flush)
    tree.delete(b"/a/b/c")
    tree.put(b"/a/i", record(30))
    flush_all(tree, 3)
    found += filter(None, records)
    assert sorted(STAT.unpack(each)[0] for each in found) == [0, 3, 5, 6, 10, 11, 20]


def test_a_tree_lags_when_much_changes_during_a_flush(tree):
    fill(tree, 100)
    flush = begin_flush(tree, 1)
    assert not tree.lags()
    fill(tree, 60)
    assert tree.lags()
    flush.write()
    tree.finish(flush)
    assert not tree.lags()


def test_a_long_name_is_several_steps_of_a_subtree(tree):
    plant(tree)
    for path, children in ((b"/a", 1), (b"/a/" + b"x" * 500_000, 0)):
        tree.put(path, STAT.pack(*[0] * 9, children, 0))
    flush_all(tree, 1)
    assert len(list(tree.subtree(b"/a"))) > 30


def test_a_bulk_load_leaves_the_next_listing_a_bounded_amount_to_sort():
    memtable, count = Memtable(), UNNAMED_MAX + 10
    for number in range(count):
        memtable.add_node(b"/wide/%d" % number, b"record")
    memtable.forget_node(b"/wide/0")
    assert len(memtable._unnamed) <= UNNAMED_MAX
    names = memtable.names_changed(b"/wide")
    assert (len(names), sum(names.values())) == (count - 1, count - 1)


def test_a_listing_meets_no_names_that_have_come_and_gone_since_the_last_checkpoint(tree):
    """The memtable forgets a child that was created and deleted between two checkpoints.

    Otherwise each listing of a busy lock's children would be slower than the one before.
    """
    plant(tree)
    for path in b"/lock", b"/lock/flushed":
        tree.put(path, b"record")
    flush_all(tree, 1)
    assert tree.cached_children(b"/lock", 1) is None
    tree.delete(b"/lock/flushed")
    for name in b"flushed", b"a", b"b":
        tree.add(b"/lock/" + name, b"record")
        assert tree.children(b"/lock") == tree.cached_children(b"/lock", 1) == [name]
        tree.delete(b"/lock/" + name)
    assert tree.children(b"/lock") == []
    assert tree._names_changed(b"/lock") == {b"flushed": False}


def test_a_subtree_that_is_closed_early_releases_its_view(tree):
    walk = tree.subtree(b"/parent1")
    next(walk)
    assert tree._view._holders == 2
    walk.close()
    assert tree._view._holders == 1


def test_a_few_keys_are_right_in_every_order_of_changes_reads_and_checkpoints(tree):
    """Reads stay correct during random writes, deletes and checkpoints.

    With only three keys, the steps often put one key in several places at once: the cache, the two
    memtables and LMDB.
    """
    rng, held, writer = random.Random(1), {}, None
    for step in range(4000):
        name, action = rng.choice((b"a", b"b", b"c")), rng.random()
        path, value = b"/few/" + name, b"%d" % step
        if action < 0.25:
            (tree.put if name in held or step % 2 else tree.add)(path, value)
            tree.put_row(Table.ORIGINS, name, value)
            held[name] = value
        elif action < 0.55 and held.pop(name, None):
            tree.delete(path)
            tree.delete_row(Table.ORIGINS, name)
        elif action < 0.92:
            assert tree.lacks(path, b"/few", name) == (name not in held), step
            assert tree.get(path) == tree.row(Table.ORIGINS, name) == held.get(name), step
            assert sorted(tree.children(b"/few")) == sorted(held), step
            assert dict(tree.rows(Table.ORIGINS)) == held, step
        elif writer is None:
            writer = tree.freeze(LogPosition(tree.point.index + 1, 1, 1), b"")
        else:
            writer.write()
            writer = tree.finish(writer)


def test_a_listing_outside_a_checkpoint_is_that_of_its_moment_too(tree):
    plant(tree)
    tree.put(b"/before", b"1")
    names = tree.listing(b"/")
    tree.delete(b"/before")
    tree.put(b"/later", b"2")
    assert tree.children(b"/") == [b"later"]
    assert names.take(9) == [b"before"]


def test_the_row_of_a_short_lived_ephemeral_leaves_nothing_for_a_checkpoint(tree):
    plant(tree)
    empty = tree.overlay_bytes
    for number in range(100):
        tree.add_row(Table.EPHEMERALS, b"%d" % number, b"/lock")
        tree.delete_row(Table.EPHEMERALS, b"%d" % number)
    assert tree.overlay_bytes == empty


def test_a_row_of_the_file_that_is_added_again_and_deleted_again_stays_deleted(tree):
    plant(tree)
    tree.add_row(Table.EPHEMERALS, b"key", b"old")
    flush_all(tree, 1)
    tree.delete_row(Table.EPHEMERALS, b"key")
    tree.add_row(Table.EPHEMERALS, b"key", b"new")
    tree.delete_row(Table.EPHEMERALS, b"key")
    assert tree.row(Table.EPHEMERALS, b"key") is None
    flush_all(tree, 2)
    assert list(tree.rows(Table.EPHEMERALS)) == []
