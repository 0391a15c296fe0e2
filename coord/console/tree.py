"""The console's view of the tree, as one user may read it.

Grants and ACLs apply as in the client protocol. A user without a password is `world:anyone`. The
scheme `ip` matches nobody, because browsers often connect through a proxy or a tunnel.
"""

from base64 import b64encode
from contextlib import closing
from typing import Any, Final

import attrs

from coord import jute
from coord.console.answers import NotShownError, in_hex
from coord.console.grants import ConsoleVisitor
from coord.operations.queries import next_slice
from coord.operations.slices import SLICE_NAMES
from coord.state import record as znode
from coord.state.access import TO_EXIST, TO_READ
from coord.state.paths import ROOT, child_of
from coord.state.permissions import AclList, masked_acl, may_read, permits
from coord.state.record import NodeKind
from coord.state.store import Store
from coord.wire.numbers import Permission, letters_of
from coord.wire.records import Id

CHILDREN_SHOWN: Final = 100
SIBLINGS_SHOWN: Final = 10
"""This many siblings before a znode are listed, and this many after it."""
DATA_SHOWN: Final = 64 << 10
IN_HEX: Final = frozenset({"czxid", "mzxid", "pzxid", "ephemeral_owner"})


@attrs.frozen
class VisibleTree:
    """The tree as one user may read it."""

    store: Store
    identities: tuple[Id, ...]
    visitor: ConsoleVisitor | None = None
    """The visitor whose grants apply. None skips the grant checks, for the replica's own reads."""

    def znode(self, path: str, after: str, *, is_whole: bool = False) -> dict[str, Any]:
        """Describe a znode, with the first children whose names follow `after`."""
        key = key_of(path)
        self.enter(key)
        if self.is_granted(key):
            record = self.record(key)
            names, has_all = first_names(self.store, key)
            data = znode.data_of(record) if is_whole else znode.data_of(record, DATA_SHOWN)
            own = {**self._described(record), "data": b64encode(data).decode()}
        else:
            names = self.children_toward_grants(key)
            has_all = True
            own = {"is_on_the_way": True}
        rest = [name for name in names if name > after.encode()]
        return {
            "path": text_of(key),
            **own,
            "children": [self._child(key, name) for name in rest[:CHILDREN_SHOWN]],
            "has_more": len(rest) > CHILDREN_SHOWN,
            "has_all": has_all,
            "siblings": self._siblings(key),
        }

    def is_granted(self, path: bytes) -> bool:
        """Whether the visitor has a grant to read a path, or grants are not enforced."""
        return self.visitor is None or self.visitor.may(path, TO_READ)

    def enter(self, path: bytes) -> None:
        """Raise NotShownError unless the visitor has a grant for this path or for a descendant."""
        if self.visitor is not None and not self.visitor.rights.allow(path, TO_EXIST):
            self.visitor.require(path, TO_READ)

    def children_toward_grants(self, path: bytes) -> list[bytes]:
        """Return the sorted names of the existing children that are, or contain, a granted path."""
        names = () if self.visitor is None else self.visitor.children_toward_grants(path)
        return [name for name in names if self.store.get(child_of(path, name)) is not None]

    def _siblings(self, path: bytes) -> dict[str, Any] | None:
        """List the neighbours of a znode by name; None if the user may not list its parent."""
        parent, _, name = path.rpartition(b"/")
        record = self.readable(parent := parent or ROOT)
        if record is None or path == ROOT:
            return None
        names = first_names(self.store, parent)[0]
        before = [each for each in names if each < name][-SIBLINGS_SHOWN:]
        after = [each for each in names if each > name][:SIBLINGS_SHOWN]
        return {
            "before": [self._child(parent, each) for each in before],
            "after": [self._child(parent, each) for each in after],
            "more": znode.children_of(record) - 1 - len(before) - len(after),
        }

    def record(self, path: bytes) -> bytes:
        """Return a znode's record; raises NotShownError if it is missing or forbidden."""
        if self.visitor is not None and not self.is_granted(path):
            self.visitor.require(path, TO_READ)
        record = self.store.get(path)
        if record is None:
            raise NotShownError(
                404, f"{text_of(path)} does not exist: check the path, or go to its parent"
            )
        if not self.may_read(path, record):
            raise NotShownError(
                403, f"an ACL protects this znode: sign in as a user who may read {text_of(path)}"
            )
        return record

    def readable(self, path: bytes) -> bytes | None:
        """Return a znode's record; None if it is missing or forbidden."""
        record = self.store.get(path)
        return record if record is not None and self.may_read(path, record) else None

    def may_read(self, path: bytes, record: bytes) -> bool:
        """Whether the user may read a znode."""
        return self.is_granted(path) and may_read(znode.acl_of(record), self.identities)

    def _child(self, parent: bytes, name: bytes) -> dict[str, Any]:
        record = self.readable(child_of(parent, name))
        if record is None:
            way = {} if self.is_granted(child_of(parent, name)) else {"is_on_the_way": True}
            return {"name": text_of(name), "children": None, "bytes": None, "kind": "", **way}
        return {
            "name": text_of(name),
            "children": znode.children_of(record),
            "bytes": znode.data_length_of(record),
            "kind": NodeKind(record[znode.KIND_AT]).name.lower(),
        }

    def _described(self, record: bytes) -> dict[str, Any]:
        acl = znode.acl_of(record)
        stat = znode.stat_of(record)
        is_admin = permits(acl, self.identities, int(Permission.ADMIN))
        entries = jute.decode_all(AclList, acl if is_admin else masked_acl(acl)).acls or ()
        return {
            "kind": NodeKind(record[znode.KIND_AT]).name.lower(),
            "ttl_ms": znode.ttl_of(record),
            "stat": {
                name: in_hex(value) if name in IN_HEX else value
                for name, value in attrs.asdict(stat).items()
            },
            "acl": [
                {"who": f"{each.id.scheme}:{each.id.id}", "may": letters_of(each.perms, "rwcda")}
                for each in entries
            ],
            "bytes": znode.data_length_of(record),
            "revision": revision_of(record),
        }


def first_names(store: Store, path: bytes, count: int = SLICE_NAMES) -> tuple[list[bytes], bool]:
    """Return up to `count` names of a znode's children, sorted, and whether those are all."""
    if store.get(path) is None:
        return [], True
    with closing(store.listing(path)) as listing:
        return sorted(next_slice(listing, count)), not listing.take(1)


def revision_of(record: bytes) -> str:
    """Return a token that changes when a znode is set, or deleted and created again."""
    stat = znode.stat_of(record)
    return f"{stat.czxid:x}-{stat.mzxid:x}-{stat.version}"


def key_of(path: str) -> bytes:
    """Return a path as it is stored. The first slash is optional, and so is one at the end."""
    return ROOT + path.encode().strip(ROOT)


def text_of(path: bytes) -> str:
    """Return a path, a name or data as text."""
    return path.decode(errors="replace")
