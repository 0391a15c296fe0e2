"""The results of reads: stats, guards and trees."""

import copy
import datetime
import pickle
import random
import sys
import threading

import attrs
import pytest

from coord import client
from coord.base import jute
from coord.base.wire.records import StatRecord
from coord.client._base.znodes import KEPT_STATES_MAX, Nodes, Tree, read_stat, stat_of, writing

STAT = StatRecord(*range(11))


async def test_a_tree_keeps_its_children_when_the_next_one_has_more(zk):
    await zk.create("/a/b", makepath=True)
    async with zk.watch_tree("/a") as trees:
        first = await anext(trees)
        await zk.create("/a/c")
        assert ((await anext(trees)).children(), first.children()) == (["b", "c"], ["b"])


def znode(number):
    return client.Znode(b"%d" % number, stat_of(STAT))


def nodes_of(count):
    return Nodes().updated({f"/d{n % 3}/{n}": znode(0) for n in range(count)})


def drawn_changes(chance, count):
    numbers = chance.choices(range(count), k=chance.choice([1, 1, 1, 5]))
    return {f"/d{n % 4}/{n}": chance.choice([None, znode(chance.randrange(9))]) for n in numbers}


def shown(tree):
    return [*tree.items()], len(tree), [tree.children(f"/d{n}") for n in range(4)]


@pytest.mark.parametrize("count", [4, 40, 400])
def test_a_kept_tree_stays_as_it_was_whatever_changes_and_whichever_trees_are_dropped(count):
    chance, nodes, kept = random.Random(count), nodes_of(count), []
    for _ in range(200):
        kept.append((Tree(nodes, 0), shown(Tree(nodes.copy(), 0))))
        nodes = nodes.updated(drawn_changes(chance, 12))
        assert all(shown(tree) == then for tree, then in kept)
        kept = [each for each in kept if chance.random() < 0.8]


def test_a_tree_stays_as_it_was_while_another_thread_changes_the_znodes():
    chance, nodes, has_ended = random.Random(0), nodes_of(200), threading.Event()
    tree = Tree(nodes, 0)
    then = shown(tree)

    def change():
        while not has_ended.is_set():
            assert nodes.updated(drawn_changes(chance, 12)) is nodes

    interval = sys.getswitchinterval()
    sys.setswitchinterval(1e-5)
    (writer := threading.Thread(target=change)).start()
    try:
        assert all(shown(tree) == then for _ in range(300))
    finally:
        has_ended.set()
        writer.join()
        sys.setswitchinterval(interval)


@pytest.mark.parametrize("duplicate", [copy.copy, lambda it: pickle.loads(pickle.dumps(it))])
def test_a_copy_or_a_pickle_of_a_kept_tree_has_its_state(duplicate):
    nodes = nodes_of(100)
    tree = Tree(nodes, 7)
    then = shown(tree)
    nodes.updated({"/d0/0": None, "/d1/1": znode(1), "/d3/new": znode(1)})
    assert (shown(duplicate(tree)), duplicate(tree).zxid) == (then, 7)


@pytest.mark.parametrize(
    ("kept_max", "copies"), [(1, 0), (20, 0), (1000, 300 // (KEPT_STATES_MAX + 1))]
)
def test_a_change_copies_the_znodes_only_if_very_many_states_are_kept(kept_max, copies):
    nodes, kept, count = nodes_of(2000), [], 0
    for turn in range(300):
        kept = [*kept, Tree(nodes, 0)][-kept_max:]
        before, nodes = nodes, nodes.updated({"/d0/0": znode(turn)})
        count += nodes is not before
    assert count == copies


def test_a_forgotten_tree_does_not_grow_with_new_names_for_ever():
    nodes = nodes_of(80)
    tree = Tree(nodes, 0)
    for turn in range(100):
        nodes = nodes.updated({f"/d0/n{turn}": znode(0), f"/d0/n{turn - 1}": None})
    assert len(tree._undo.znodes) <= 10


@pytest.mark.parametrize("field", client.Stat._fields)
def test_a_write_shows_in_the_zxids_or_in_a_new_ensemble_in_the_time(field):
    stat = client.Stat(*[0] * 11)
    is_written = writing(stat._replace(**{field: 1})) != writing(stat)
    assert is_written is (field in ("czxid", "mzxid", "mtime_ms"))


def test_a_stat_has_the_fields_of_the_wire_in_their_order():
    assert stat_of(STAT) == read_stat(jute.encode(STAT)) == attrs.astuple(STAT)


async def test_a_null_reads_as_no_bytes_and_times_are_datetimes(fake, zk):
    await zk.create("/a")
    fake.tree.put("/a", None)
    data, stat = await zk.get("/a")
    seconds = fake.tree["/a"].ctime / 1000
    assert data == b""
    assert stat.ctime == datetime.datetime.fromtimestamp(seconds, datetime.UTC)
