"""Which containers and TTL znodes are due for deletion."""

from coord.core.state.record import NodeKind
from coord.core.state.ttl_and_containers import ROWS_MAX, is_reapable, reapable
from tests.state.trees import create, delete, founded


def test_the_longest_overdue_znodes_come_first_up_to_the_limit():
    tree = founded()
    for number in range(5):
        create(tree, b"/t%d" % number, NodeKind.TTL, ttl_ms=100 - number)
    assert reapable(tree.store, 98, 10) == [(b"/t4", 5, 5), (b"/t3", 4, 4)]
    assert [path for path, _, _ in reapable(tree.store, 1000, 3)] == [b"/t4", b"/t3", b"/t2"]


def test_a_node_is_reaped_only_as_it_was_seen_and_when_it_is_due():
    tree = founded()
    create(tree, b"/t", NodeKind.TTL, ttl_ms=10)
    record = tree.store.get(b"/t")
    assert is_reapable(record, (1, 1), 11)
    assert not is_reapable(record, (1, 1), 10)
    assert not is_reapable(record, (2, 1), 11)
    assert not is_reapable(record, (1, 2), 11)
    create(tree, b"/t/a")
    assert not is_reapable(tree.store.get(b"/t"), (1, 2), 11)
    create(tree, b"/p")
    assert not is_reapable(tree.store.get(b"/p"), (3, 3), 99)


def test_a_znode_that_is_young_by_the_monotonic_clock_is_not_reaped():
    tree = founded()
    create(tree, b"/old", NodeKind.TTL, ttl_ms=10)
    create(tree, b"/young", NodeKind.TTL, ttl_ms=10)
    create(tree, b"/c", NodeKind.CONTAINER)
    create(tree, b"/c/a")
    delete(tree, b"/c/a")
    found = reapable(tree.store, 10**9, 9, lambda mzxid, _mtime: {1: 11, 2: 10}[mzxid])
    assert [path for path, _, _ in found] == [b"/c", b"/old"]
    assert reapable(tree.store, 10**9, 1, emptied=False) == [(b"/old", 1, 1)]
    assert is_reapable(tree.store.get(b"/old"), (1, 1), None)


def test_behind_many_that_only_seem_to_be_due_others_have_their_turn():
    """An expired TTL znode is found even behind 49 that only look expired after a clock jump."""
    tree = founded()
    for ttl_ms in (99, *range(1, 50)):
        create(tree, b"/%d" % ttl_ms, NodeKind.TTL, ttl_ms=ttl_ms)
    times = range(10**9, 10**9 + 1000 * ROWS_MAX, 1000)
    looks = [reapable(tree.store, each, 10, lambda zxid, _: 100 * (zxid == 1)) for each in times]
    assert [found for found in looks if found] == [[(b"/99", 1, 1)]]
