"""The watch table of one replica."""

import random
import tracemalloc
import weakref

import pytest

from coord.base.wire.errors import QuotaExceeded
from coord.base.wire.numbers import EventType, WatcherType
from coord.core.state.watches import FEW_WATCHERS, WATCH_BYTES, WatchKind, WatchTable
from tests.support.episodes import twice

CREATED, DELETED = EventType.NODE_CREATED, EventType.NODE_DELETED
CHANGED, CHILDREN = EventType.NODE_DATA_CHANGED, EventType.NODE_CHILDREN_CHANGED

HEARD = {
    WatchKind.DATA: {CREATED, DELETED, CHANGED},
    WatchKind.CHILDREN: {DELETED, CHILDREN},
    WatchKind.PERSISTENT: {CREATED, DELETED, CHANGED, CHILDREN},
    WatchKind.RECURSIVE: {CREATED, DELETED, CHANGED},
}


def told(table: WatchTable, event: int, path: bytes) -> list:
    groups = table.trigger(event, path)
    return list(dict.fromkeys(watcher for group in groups for watcher in group.watchers))


def test_a_trigger_notifies_each_watcher_once_in_order_of_arrival():
    table = WatchTable()
    for watch in WatchKind:
        table.add("w", b"/a", watch)
    table.add("w", b"/", WatchKind.RECURSIVE)
    for watcher in "cab":
        table.add(watcher, b"/a", WatchKind.DATA)
    assert told(table, DELETED, b"/a") == ["w", "c", "a", "b"]
    assert not table.contains("w", b"/a", WatcherType.DATA)
    assert not table.contains("w", b"/a", WatcherType.CHILDREN)
    assert table.contains("w", b"/a", WatcherType.PERSISTENT)


def test_the_watches_of_one_watcher_have_a_budget():
    table = WatchTable(budget_bytes=800)
    for number in range(4):
        table.add("greedy", b"/%d" % number, WatchKind.DATA)
    with pytest.raises(QuotaExceeded):
        table.add("greedy", b"/4", WatchKind.DATA)
    table.add("other", b"/a", WatchKind.DATA)
    assert table.remove("greedy", b"/0", WatcherType.ANY)
    table.add("greedy", b"/9", WatchKind.DATA)
    table.add("greedy", b"/9", WatchKind.CHILDREN)  # the same path costs nothing more
    with pytest.raises(QuotaExceeded):
        table.add("greedy", b"/0", WatchKind.DATA)
    table.drop("greedy")
    with pytest.raises(QuotaExceeded):
        table.add("greedy", b"/" * (801 - WATCH_BYTES), WatchKind.DATA)
    table.add("greedy", b"/" * (800 - WATCH_BYTES), WatchKind.DATA)


@pytest.mark.parametrize("seed", range(10))
def test_random_watches_fire_as_a_plain_list_of_them_would(seed):
    print(f"seed {seed}")
    rng = random.Random(seed)
    table = WatchTable()
    plain: set[tuple[str, bytes, WatchKind]] = set()
    paths = [b"/", b"/a", b"/a/b", b"/a/b/c", b"/ab"]
    for _ in range(300):
        watcher, path, watch = rng.choice("xyz"), rng.choice(paths), rng.choice(list(WatchKind))
        choice = rng.random()
        if choice < 0.5:
            table.add(watcher, path, watch)
            plain.add((watcher, path, watch))
        elif choice < 0.55:
            table.drop(watcher)
            plain = {each for each in plain if each[0] != watcher}
        elif choice < 0.6:
            rest = {each for each in plain if each[:2] != (watcher, path)}
            assert table.remove(watcher, path, WatcherType.ANY) == (rest != plain)
            plain = rest
        else:
            event = rng.choice([CREATED, DELETED, CHANGED, CHILDREN])
            here = {e for e in plain if e[1] == path and event in HEARD[e[2]]}
            above = {
                e
                for e in plain
                if e[2] is WatchKind.RECURSIVE
                and event is not CHILDREN
                and (path + b"/").startswith(e[1].rstrip(b"/") + b"/")
            }
            assert set(told(table, event, path)) == {e[0] for e in here | above}
            plain -= {e for e in here if e[2] in (WatchKind.DATA, WatchKind.CHILDREN)}
        held = {each[:2] for each in plain}
        assert {(watcher, path) for path, by in table.by_path() for watcher in by} == held
        assert {(watcher, path) for watcher in "xyz" for path in table.paths_of(watcher)} == held
        assert (table.count, table.path_count) == (len(held), len({path for _, path in held}))
        assert table.watcher_count == len({watcher for watcher, _ in held})


def test_a_dropped_watcher_hears_nothing_and_its_watches_are_swept_in_slices():
    table = WatchTable()
    for number in range(20_000):
        table.add("gone", b"/%d" % number, WatchKind.RECURSIVE if number % 2 else WatchKind.DATA)
    table.add("stays", b"/1", WatchKind.DATA)
    table.drop("gone")
    assert (table.count, table.watcher_count, table.path_count) == (1, 1, 20_000)
    assert not table.trigger(CHANGED, b"/2")
    assert not table.trigger(CHANGED, b"/3/below")
    assert list(table.by_path()) == [(b"/1", ("stays",))]
    while table.needs_sweep:
        before = table.path_count
        table.sweep()
        assert before - table.path_count < 2000
    assert table.path_count == 1
    assert told(table, CHANGED, b"/1") == ["stays"]
    assert table.spent_bytes == 0


def test_new_watches_sweep_as_many_dropped_ones_out():
    table = WatchTable()
    for watcher in range(5):
        for number in range(1000):
            table.add(watcher, b"/%d/%04d" % (watcher, number), WatchKind.DATA)
        assert table.path_count == 1000
        table.drop(watcher)


def test_watches_take_about_the_memory_that_they_are_charged():
    table = WatchTable()
    tracemalloc.start()
    try:
        for number in range(30_000):
            table.add("w", b"/services/instance-%08d" % number, WatchKind.DATA)
        assert tracemalloc.get_traced_memory()[0] < 1.1 * table.spent_bytes
        for number in range(29_000):
            table.trigger(DELETED, b"/services/instance-%08d" % number)
        assert tracemalloc.get_traced_memory()[0] < table.spent_bytes + (3 << 19)  # the shards
    finally:
        tracemalloc.stop()


@pytest.mark.parametrize("others", [0, 5000], ids=["few lengths", "more lengths than levels"])
def test_below_a_deep_path_recursive_watches_of_ancestors_alone_are_heard(others):
    table, deep = WatchTable(), b"/n" * 3000
    for length in range(1, others):
        table.add("other", b"/" + b"o" * length, WatchKind.RECURSIVE)
    for watcher, path in (("root", b"/"), ("middle", deep[:3000]), ("no ancestor", deep[:3001])):
        table.add(watcher, path, WatchKind.RECURSIVE)
    assert told(table, CREATED, deep) == ["middle", "root"]


@pytest.mark.parametrize("paths", [1, 100], ids=["swept at once", "swept in slices"])
def test_many_watchers_that_come_and_go_leave_nothing(paths):
    watchers = range(1, 2 * FEW_WATCHERS)

    def episode(table):
        heard = []
        for watcher in watchers:
            table.add(watcher, b"/a", WatchKind.RECURSIVE)
            for n in range(paths):
                table.add(watcher, b"/a/%d" % n, WatchKind.DATA)
            heard.append(told(table, CHANGED, b"/a/other"))
        for watcher in reversed(watchers):
            assert told(table, CHANGED, b"/a/other") == heard.pop() == [*range(1, watcher + 1)]
            table.drop(watcher)
        while table.needs_sweep:
            table.sweep(1000)

    twice(WatchTable(), episode, may_differ={"WatchTable.<number>": "a counter"})


def test_a_dropped_watcher_is_freed_before_its_watches_are_swept():
    def watcher():
        """A watcher that can be weakly referenced, in place of a connection."""

    table, left = WatchTable(), weakref.ref(watcher)
    for number in range(10_000):
        table.add(watcher, b"/%d" % number, WatchKind.DATA)
    table.drop(watcher)
    del watcher
    assert (table.needs_sweep, left()) == (True, None)
