"""The *scrub* at a replica's start, which checks the used pages of the tree's file for damage.

A large tree serves reads before its scrub is done. It first checks the pages that a read needs.
"""

import mmap
import random
from contextlib import closing

import pytest

from coord.core.consensus.log import LogPosition
from coord.core.state.store import Table
from coord.server.backups.backup_file import Backup
from coord.server.backups.catch_up import finish_checkpoint
from coord.server.storage.errors import DamagedTree
from coord.server.storage.lmdb_pages import NUMBER_AT, Scrub
from coord.server.storage.snapshots import SnapshotReader
from coord.server.storage.tree import TreeStore
from coord.server.storage.tree_file import DATABASES
from tests.storage.samples import everything, fill, flip_bit, flush_all

LATER = float("inf")


@pytest.fixture(scope="module")
def made(tmp_path_factory):
    """The path and the contents of a tree with long values and names, from four checkpoints."""
    path = tmp_path_factory.mktemp("made") / "tree.1"
    tree = TreeStore.create(path)
    for index in range(1, 4):
        fill(tree, 400 * index, value=b"v" * 20 * index)
        tree.put(b"/parent1/long%d" % index, bytes(9000))
        tree.put(b"/parent2/" + b"n" * (400 + index), b"x")
        flush_all(tree, index)
    tree.delete(b"/parent1/long2")
    flush_all(tree, 4)
    held = everything(tree)
    tree.close()
    return path, held


@pytest.fixture
def path(made, tmp_path):
    (tmp_path / "tree.1").mkdir()
    (tmp_path / "tree.1" / "data.mdb").write_bytes((made[0] / "data.mdb").read_bytes())
    return tmp_path / "tree.1"


def opened(path):
    return TreeStore.open(path, checked_bytes_max=0)


def test_a_tree_is_served_during_its_scrub_and_flushed_or_sent_only_after_it(made, path):
    tree = opened(path)
    assert everything(tree) == made[1]
    assert tree.get(b"/parent1/nobody") is None
    assert SnapshotReader.begin(tree) is Backup.begin(tree, 0) is None
    with pytest.raises(AssertionError, match="before the tree's scrub is done"):
        tree.freeze(LogPosition(5, 1, 35), b"")
    slices = 1
    while tree.scrub(0.0):
        slices += 1
    assert slices > 20, "in small slices"
    SnapshotReader.begin(tree).close()
    tree.put(b"/parent1/new", b"n")
    flush_all(tree, 5)
    tree.close()


def test_a_range_read_goes_on_during_the_scrub(made, path):
    tree = opened(path)
    listing = tree.row_listing(Table.SESSIONS, b"")
    first = listing.take(10)
    assert not tree.scrub(LATER)
    assert [*first, *listing.take(10**6)] == [value for _, value in made[1][1][Table.SESSIONS]]
    listing.close()
    tree.close()


def flipped(path, rng):
    """Flip one random bit in a random page of a tree's file, and return its byte's offset."""
    file = path / "data.mdb"
    data = bytearray(file.read_bytes())
    page = rng.randrange(len(data) // 4096) * 4096
    lower = int.from_bytes(data[page + 12 : page + 14], "little")
    place = page + rng.randrange(16 if rng.random() < 0.3 else min(max(lower, 17), 4096))
    if rng.random() < 0.5 and data[page + 10] in (1, 2) and 18 <= lower <= 4096:
        item = int.from_bytes(data[page + 16 : page + 18], "little") % 4060
        place = page + item + rng.randrange(30)
    data[place] ^= 1 << rng.randrange(8)
    file.write_bytes(data)
    return place


@pytest.mark.parametrize("seed", range(2))
def test_no_answer_is_wrong_during_the_scrub_of_a_damaged_tree(made, path, seed):
    nodes, rows = made[1]
    whole = (path / "data.mdb").read_bytes()
    names = {parent: set() for parent in nodes}
    for node in nodes:
        parent, _, name = node.rpartition(b"/")
        if name:
            names[parent or b"/"].add(name)
    found = 0
    for number in range(10):
        rng = random.Random(f"{seed} {number}")
        (path / "data.mdb").write_bytes(whole)
        place = flipped(path, rng)
        asked = [*rng.sample(sorted(nodes), 200), b"/nobody", b"/parent1/nobody", b"/parent9/zz"]
        tree = None
        try:
            tree = opened(path)
            for node in asked:
                assert tree.get(node) == nodes.get(node), (place, node)
            for table in Table:
                assert list(tree.rows(table)) == rows[table], place
            for parent in (b"/", b"/parent1", b"/parent2"):
                assert set(tree.children(parent)) == names[parent], place
            assert not tree.scrub(LATER)
            assert everything(tree) == made[1], place
        except DamagedTree:
            found += 1
        finally:
            if tree is not None:
                tree.close()
    assert found, "some of it was in use"


def test_each_page_is_checked_once_and_requested_pages_first(path):
    scrub = Scrub(path / "data.mdb", DATABASES)
    following = scrub.check_leaf(b"nodes", b"")
    assert scrub.check_leaf(b"nodes", following[:-1]) == following, (
        "between the two lies no other page"
    )
    scrub.check_all(b"nodes")
    scrub.check_all(b"rows")
    assert scrub.check_leaf(b"nodes", b"\xff" * 40) is None
    scrub.run(LATER)
    assert scrub.is_done
    assert scrub.check_leaf(b"nodes", b"") is None, "nothing has to be looked at any more"


@pytest.mark.parametrize("lmdb_shows_it", [True, False])
def test_a_range_checks_the_next_leaf_at_its_first_key_or_at_the_end(path, lmdb_shows_it):
    with closing(Scrub(path / "data.mdb", DATABASES)) as scrub:
        first_of_next = scrub.check_leaf(b"rows", b"")
    flip_bit(path, b"rows", first_of_next, 0)
    with closing(Scrub(path / "data.mdb", DATABASES)) as scrub:
        found = iter([first_of_next] if lmdb_shows_it else [])
        keys = scrub.passing(b"rows", scrub.check_leaf(b"rows", b""), found)
        with pytest.raises(DamagedTree):
            next(keys)


@pytest.mark.parametrize("checked_bytes_max", [0, 1 << 30])
@pytest.mark.parametrize("bit", [50, 63])
def test_a_flipped_bit_in_the_page_count_is_damage(path, bit, checked_bytes_max):
    data = bytearray((path / "data.mdb").read_bytes())
    for meta_page in (0, mmap.PAGESIZE):
        data[meta_page + NUMBER_AT - 8 + bit // 8] ^= 1 << bit % 8
    (path / "data.mdb").write_bytes(data)
    with pytest.raises(DamagedTree):
        TreeStore.open(path, checked_bytes_max=checked_bytes_max)


def test_an_offline_command_scrubs_to_the_end(path, monkeypatch):
    monkeypatch.setattr("coord.server.backups.catch_up.LOOK_S", 0.0)
    with closing(opened(path)) as tree:
        finish_checkpoint(tree)
        assert tree.file.scrub is None


def test_few_branch_pages_are_kept_in_memory(path, monkeypatch):
    monkeypatch.setattr("coord.server.storage.lmdb_pages._BRANCHES_MAX", 1)
    with closing(Scrub(path / "data.mdb", DATABASES)) as scrub:
        scrub.check_all(b"nodes")
        scrub.check_all(b"rows")
        assert len(scrub._branches) == 1
    assert scrub._data.closed
