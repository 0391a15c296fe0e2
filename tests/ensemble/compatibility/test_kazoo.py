"""An unmodified kazoo program runs: recipes and watches.

tests/client/flavours/test_beside_kazoo.py tests its locks, elections, semaphores, counters and
barriers.
"""

import queue
from contextlib import ExitStack

import pytest
from kazoo.recipe.cache import TreeCache

from tests.support.servers import kazoo

pytestmark = pytest.mark.short

SECONDS = 60


@pytest.fixture
def connect(coord, base):
    """A function that opens kazoo clients, once the znode `base` exists. They end with the test."""
    with ExitStack() as stack:
        yield lambda **options: stack.enter_context(kazoo(coord.hosts, **options))


@pytest.fixture
def zk(connect):
    return connect()


def test_queues_hand_out_each_entry_once_and_by_priority(connect, zk, base):
    plain = zk.Queue(base + "/queue")
    for value, priority in ((b"late", 200), (b"first", 1), (b"second", 1)):
        plain.put(value, priority=priority)
    assert len(plain) == 3
    assert [plain.get() for _ in range(4)] == [b"first", b"second", b"late", None]

    giver = zk.LockingQueue(base + "/locking")
    taker = connect().LockingQueue(base + "/locking")
    giver.put_all([b"a", b"b"])
    assert giver.get(SECONDS) == b"a"
    assert taker.get(SECONDS) == b"b"
    taker.release()
    assert taker.get(SECONDS) == b"b"
    assert giver.consume()
    assert taker.consume()
    assert giver.get(0.1) is None


def test_watches_see_a_node_and_its_children_come_change_and_go(connect, zk, base):
    seen: queue.SimpleQueue[object] = queue.SimpleQueue()
    zk.DataWatch(base + "/a", lambda data, _stat: seen.put(data))
    zk.ChildrenWatch(base, lambda children: seen.put(sorted(children)))
    other = connect()
    for change, told in (
        (lambda: None, [None, []]),
        (lambda: other.create(base + "/a", b"one", ephemeral=True), [b"one", ["a"]]),
        (lambda: other.set(base + "/a", b"two"), [b"two"]),
        (lambda: zk.create(base + "/b"), [["a", "b"]]),
        (other.stop, [None, ["b"]]),
    ):
        change()
        assert sorted([seen.get(timeout=SECONDS) for _ in told], key=str) == sorted(told, key=str)


def test_a_tree_cache_follows_the_tree(connect, zk, base):
    other = connect()
    other.create(base + "/a", b"1")
    zk.sync(base)
    cache = TreeCache(zk, base)
    kinds: queue.SimpleQueue[int] = queue.SimpleQueue()
    cache.listen(lambda event: kinds.put(event.event_type))
    cache.start()
    while cache.get_data(base + "/a") is None:
        kinds.get(timeout=SECONDS)
    other.create(base + "/b/c", b"2", makepath=True)
    while cache.get_data(base + "/b/c") is None:
        kinds.get(timeout=SECONDS)
    assert cache.get_children(base) == {"a", "b"}
    cache.close()
