"""PLACE copies a znode from another ensemble, with its Stat. A live migration uses it.

Rules

1. Everything is copied except numChildren, which this tree counts. Placing a child changes its
   parent's Stat, so the caller places the parent again afterwards.
2. The owner of an ephemeral znode must be a session of this ensemble.
3. This ensemble's zxid rises to the other's, because a server refuses a client that has seen a
   newer zxid than its own.
4. Nothing at or below /zookeeper can be placed.
5. Quotas count placed znodes, but refuse none: the data exists already.
"""

from typing import Final

from coord.base.wire.errors import (
    BadArguments,
    NoAuth,
    NoChildrenForEphemerals,
    NoNode,
    SessionExpired,
)
from coord.base.wire.numbers import EventType
from coord.core.operations import quotas
from coord.core.operations.context import Context
from coord.core.operations.request_fields import Fields
from coord.core.state import record as znode
from coord.core.state.paths import is_path, parent_of
from coord.core.state.permissions import SUPER, identities_of
from coord.core.state.record import HEAD, KIND_AT, STAT, STAT_SIZE, NodeKind, new_head, sealed

_OWN: Final = b"/zookeeper/"
_PERSISTENT: Final = int(NodeKind.PERSISTENT)
_EPHEMERAL: Final = int(NodeKind.EPHEMERAL)


def place(context: Context, _needs: int, fields: Fields) -> bytes:
    """Create or change a znode; answer with nothing."""
    path, data, acl, stat, creates, zxid = fields
    if SUPER not in identities_of(context.identities):
        raise NoAuth
    is_own = (path + b"/").startswith(_OWN)
    if not is_path(path) or is_own or len(stat) != STAT_SIZE or creates < 0:
        raise BadArguments
    told = STAT.unpack(stat)
    owner: int = told[7]
    tree = context.tree
    old = tree.node(path)
    new_nodes = int(old is None)
    if old is None:
        old = _created(context, path, new_head(_EPHEMERAL if owner else _PERSISTENT, 0, acl), owner)
    elif znode.owner_of(old) != owner or old[KIND_AT] > _EPHEMERAL or znode.account_of(old):
        raise BadArguments
    counted = (*told[:8], len(data) - 4, znode.children_of(old), told[10])
    head = HEAD.pack(old[KIND_AT], 0, creates, len(acl)) + acl
    new = sealed(path, head + data + STAT.pack(*counted))
    tree.replace(path, old, new)
    if acl != znode.acl_of(old):
        tree.acl_changes += 1
    more_bytes = len(data) - 4 - znode.data_length_of(old)
    tree.data_bytes += more_bytes
    if tree.quotas:
        quotas.count(context, path, new_nodes, more_bytes)
    tree.zxid = max(tree.zxid, zxid, told[1], told[10])
    context.changed(int(EventType.NODE_DATA_CHANGED), path, acl, b"" if new_nodes else old, new)
    return b""


def _created(context: Context, path: bytes, head: bytes, owner: int) -> bytes:
    tree = context.tree
    parent_path = parent_of(path)
    parent = tree.node(parent_path)
    if parent is None:
        raise NoNode
    if parent[KIND_AT] == _EPHEMERAL:
        raise NoChildrenForEphemerals
    if owner and context.sessions.get(owner) is None:
        raise SessionExpired
    created = tree.create(path, (parent_path, parent), head, bytes(4), owner)
    tree.write_deferred()
    history = context.history
    context.history = None  # the history records only the finished znode
    context.changed(int(EventType.NODE_CREATED), path, head[HEAD.size :], b"", created)
    context.history = history
    return created
