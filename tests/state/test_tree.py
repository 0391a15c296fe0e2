"""The tree keeps its counts, its indexes and its digest in step."""

from coord.core.state.record import NodeKind
from coord.core.state.store import Table
from coord.core.state.tree import due_of
from tests.state.trees import check, create, delete, founded


def test_a_tree_of_two_levels_keeps_no_rows_of_descendants():
    tree = founded()
    create(tree, b"/a")
    create(tree, b"/a/b")
    tree.save()
    assert list(tree.store.rows(Table.DESCENDANTS)) == []
    create(tree, b"/a/b/c")
    tree.save()
    assert [key for key, _ in tree.store.rows(Table.DESCENDANTS)] == [b"/a"]
    delete(tree, b"/a/b/c")
    tree.save()
    assert list(tree.store.rows(Table.DESCENDANTS)) == []


def test_descendants_are_counted_before_the_entry_is_saved():
    tree, paths = founded(), (b"/a", b"/a/b", b"/a/b/c", b"/a/b/c/d", b"/a/b/c/d/e")
    for path in paths:
        create(tree, path)
    assert [tree.descendants(path, tree.store.get(path)) for path in paths] == [4, 3, 2, 1, 0]
    savepoint = tree.begin()
    create(tree, b"/a/b/d")
    tree.roll_back(savepoint)
    delete(tree, paths[-1])
    assert tree.descendants(b"/a", tree.store.get(b"/a")) == 3
    check(tree)


def test_keys_stay_short_however_long_the_paths():
    tree = founded()
    name = b"n" * 3000
    create(tree, b"/" + name)
    create(tree, b"/" + name + b"/" + name)
    create(tree, b"/" + name + b"/" + name + b"/c", NodeKind.CONTAINER)
    create(tree, b"/" + name + b"/" + name + b"/e", NodeKind.EPHEMERAL, owner=1)
    check(tree)
    assert max(len(key) for table in Table for key, _ in tree.store.rows(table)) <= 200


def test_the_digest_covers_every_path_and_byte_and_the_counters():
    trees = [founded() for _ in range(5)]
    for tree, path, data in zip(
        trees, [b"/a", b"/a", b"/b", b"/a", b"/a"], [b"x", b"y", b"x", b"", b"x"], strict=True
    ):
        create(tree, path, data=data)
        tree.save()
    digests = [tree.digest for tree in trees]
    assert len(set(digests)) == 4
    assert digests[0] == digests[4]
    trees[0].zxid += 1
    trees[0].save()
    assert trees[0].digest != digests[0]


def test_a_quota_that_is_set_or_removed_twice_counts_once():
    tree = founded()
    for is_limited, nearest in [(False, None), (True, b"/a"), (True, b"/a"), (False, None)]:
        tree.limit(b"/a", is_limited=is_limited)
        assert tree.nearest_quota(b"/a/b") == nearest
    assert tree._quota_lengths == []


def test_a_multi_keeps_each_replaced_record_once_and_nothing_after_its_end():
    tree = founded()
    create(tree, b"/a")
    size, undo = len(tree.node(b"/a")), tree.begin()
    for data in (b"longer", b"longest"):
        tree.set_data(b"/a", tree.node(b"/a"), len(data).to_bytes(4) + data)
    tree.commit()
    create(tree, b"/b")
    assert (undo.kept_bytes, len(undo.nodes)) == (size, 1)


def test_a_container_without_a_first_child_is_due_after_five_minutes():
    tree = founded()
    tree.time_ms = 1000
    create(tree, b"/box", NodeKind.CONTAINER)
    assert due_of(tree.node(b"/box")) == 301_000
