"""Makes the records of a stale tree agree with each other, before it founds a new ensemble.

An outdated page may hold znodes that were deleted, and lack newer ones. Or it holds such rows of an
index. The znodes count as right. Without this, a lock's znode that no index lists would never go.
"""

from coord.core.state import record as znode
from coord.core.state.paths import ROOT, child_of, parent_of
from coord.core.state.sessions import reserved_owners
from coord.core.state.store import Table
from coord.core.state.tree import DataTree


def mend(tree: DataTree) -> None:
    """Count and index all znodes anew, and delete those of sessions, which may be unknown."""
    for table in (Table.EPHEMERALS, Table.REAPABLE):
        for key, _value in list(tree.store.rows(table)):
            tree.delete_row(table, key)
    tree.node_count = tree.ephemeral_count = 0
    reserved = set(reserved_owners(tree.store))
    of_sessions: list[tuple[bytes, bytes]] = []
    waiting = [ROOT]
    while waiting:
        path = waiting.pop()
        names = tree.store.children(path)
        waiting += [child_of(path, name) for name in names]
        record = _counting(tree, path, len(names))
        tree.count_again(path, record)
        is_ephemeral = record[znode.KIND_AT] == znode.NodeKind.EPHEMERAL
        if is_ephemeral and znode.owner_of(record) not in reserved:
            of_sessions.append((path, record))
    for path, record in of_sessions:
        parent = parent_of(path)
        tree.delete(path, record, (parent, tree.parent(parent) or b""))
    tree.save()


def _counting(tree: DataTree, path: bytes, children: int) -> bytes:
    """Give a znode this number of children; return its record."""
    old = tree.node(path)
    assert old is not None, path
    more = children - znode.children_of(old)
    if not more:
        return old
    new = znode.with_children(old, path, tree.zxid, max(0, more), max(0, -more))
    tree.replace(path, old, new)
    return new
