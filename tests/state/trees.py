"""Helpers that build and change a `DataTree` for tests, and check its invariants."""

from collections.abc import Iterator

from coord.core.state import genesis, rows
from coord.core.state import record as znode
from coord.core.state.dict_store import DictStore
from coord.core.state.genesis import FORMAT_LEVEL, Settings
from coord.core.state.paths import parent_of
from coord.core.state.record import OPEN_ACL, NodeKind, new_head
from coord.core.state.store import Table
from coord.core.state.tree import DataTree, recompute_digest
from tests.state.checksums import is_intact, is_row_intact

SETTINGS = Settings(FORMAT_LEVEL, b"p" * 32, b"k" * 16, None, ttl_nodes=True)


def founded() -> DataTree:
    tree = DataTree(DictStore())
    genesis.found(tree, SETTINGS)
    return tree


def create(tree: DataTree, path: bytes, kind=NodeKind.PERSISTENT, owner=0, ttl_ms=0, data=b"x"):
    tree.zxid += 1
    parent = parent_of(path)
    head = new_head(kind, ttl_ms, OPEN_ACL)
    buffer = len(data).to_bytes(4) + data
    tree.create(path, (parent, tree.store.get(parent)), head, buffer, owner)
    tree.write_deferred()


def delete(tree: DataTree, path: bytes) -> None:
    tree.zxid += 1
    parent = parent_of(path)
    tree.delete(path, tree.store.get(path), (parent, tree.store.get(parent)))
    tree.write_deferred()


def damaged(stored: bytes) -> Iterator[bytes]:
    """For each byte of `stored`, yield a copy with one bit flipped there, and a copy cut there."""
    for at, byte in enumerate(stored):
        # This bit also changes a letter's case.
        yield stored[:at] + bytes([byte ^ 0x20]) + stored[at + 1 :]
        yield stored[:at]


def check(tree: DataTree) -> None:
    """Check a tree's bookkeeping (the invariants of `coord.core.state.tree`) against a full scan.

    That covers the digest, the checksums, the counts of children and descendants, the table of
    ephemeral znodes, and the table of childless container and TTL znodes.
    """
    tree.save()
    assert recompute_digest(tree.store) == tree.digest
    assert DataTree(tree.store).digest == tree.digest
    found = {}
    paths = [b"/"]
    while paths:
        path = paths.pop()
        found[path] = tree.store.get(path)
        assert is_intact(path, found[path])
        paths += [path.rstrip(b"/") + b"/" + name for name in tree.store.children(path)]
    assert len(found) == tree.node_count
    for path, record in found.items():
        assert znode.children_of(record) == len(tree.store.children(path))
        below = [p for p in found if p.startswith(path.rstrip(b"/") + b"/") and p != b"/"]
        assert tree.descendants(path, record) == len(below)
    owned = {p: r for p, r in found.items() if znode.owner_of(r)}
    listed = {value[4:]: rows.number_in(k) for k, value in tree.store.rows(Table.EPHEMERALS)}
    assert listed == {p: znode.owner_of(r) for p, r in owned.items()}
    assert tree.ephemeral_count == len(owned)
    mortal = {
        p
        for p, r in found.items()
        if r[znode.KIND_AT] in (NodeKind.CONTAINER, NodeKind.TTL)
        and not (znode.children_of(r) or tree.is_kept(r))
    }
    assert {value[4:] for _, value in tree.store.rows(Table.REAPABLE)} == mortal
    for table in Table:
        for key, value in tree.store.rows(table):
            assert is_row_intact(table, key, value)
