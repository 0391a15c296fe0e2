"""Warns about what an export to ZooKeeper loses: users, grants and reservations."""

from collections.abc import Iterator
from typing import Final

from coord.base import jute
from coord.core.operations.slices import descend
from coord.core.state import record as znode
from coord.core.state.access import AccessTable
from coord.core.state.genesis import settings_of
from coord.core.state.passwords import PROVEN
from coord.core.state.paths import ROOT
from coord.core.state.permissions import AclList, user_name
from coord.core.state.record import KIND_AT, OPEN_ACL, NodeKind
from coord.core.state.sessions import reserved_owners
from coord.core.state.tree import DataTree
from coord.server.storage.mapped_memory import unmapping
from coord.server.storage.tree import TreeStore

_UNMAP_EVERY: Final = 1000


def left_behind(store: TreeStore) -> Iterator[str]:
    """Yield a warning for each feature in use that ZooKeeper cannot represent."""
    tree = DataTree(store)
    if count := sum(1 for _ in reserved_owners(store)):
        yield (
            f"ZooKeeper cannot hold reservations, so they are left out ({count} in all). Their"
            " locks are free there: stop their holders before you let clients in"
        )
    access = AccessTable(tree, settings_of(tree).access)
    if access.passwords or access.grants:
        yield (
            f"ZooKeeper cannot hold users and grants, so these are left out (users:"
            f" {len(access.passwords)}, grants: {access.grant_count}). It accepts any password"
        )
    if access.is_closed:
        yield (
            "access is closed here, and ZooKeeper has no such setting: there, every client may use"
            " each znode that its own ACL does not protect. Set ACLs before you let clients in"
        )
    if access.is_used:
        yield from _acl_entries(store, access)


def _acl_entries(store: TreeStore, access: AccessTable) -> Iterator[str]:
    """Warn about digest ACL entries that coord matches by user name, but ZooKeeper only by hash."""
    found: dict[bool, tuple[int, str]] = {}
    for path, record in unmapping(store, descend(store, ROOT), _UNMAP_EVERY):
        acl = znode.acl_of(record)
        if acl == OPEN_ACL or record[KIND_AT] == NodeKind.EPHEMERAL:
            continue
        ids = (each.id for each in jute.decode_all(AclList, acl).acls or ())
        entries = {}
        for who in (each for each in ids if each.scheme == "digest"):
            lacks_hash = (who.id or "").endswith(PROVEN)
            if lacks_hash or user_name(who) in access.passwords:
                entries[lacks_hash] = f"{user_name(who)} at {path.decode(errors='replace')}"
        for lacks_hash, entry in entries.items():
            count, first = found.get(lacks_hash, (0, entry))
            found[lacks_hash] = count + 1, first
    for lacks_hash, (count, first) in sorted(found.items(), reverse=True):
        fate = (
            f"digest:NAME{PROVEN} match no password in ZooKeeper"
            if lacks_hash
            else "digest:NAME:HASH match only the password of that hash in ZooKeeper, not a"
            " user's later ones"
        )
        yield (
            f"the ACL entries {fate} (znodes: {count}, such as for {first}). Set those ACLs again"
            " as ZooKeeper's super user"
        )
