"""The tree, page by page, as who asks may read it.

The rules are those of the client protocol: what needs a permission there needs it here. Whoever
shows no password is anybody; no address counts, for the admin address is no client's. One answer
looks at some hundred znodes at most; a search goes on where the last answer ended.
"""

from base64 import b64encode
from collections.abc import Iterator
from typing import Any, Final

import attrs

from coord import jute
from coord.console.answers import NotShownError
from coord.operations.slices import SLICE_NAMES
from coord.replica.replica import Replica
from coord.state import record as znode
from coord.state.paths import ROOT, child_of
from coord.state.permissions import (
    AclList,
    authenticate,
    digests_among,
    masked_acl,
    may_read,
    permits,
)
from coord.state.record import NodeKind
from coord.state.store import Store
from coord.wire.errors import AuthFailed
from coord.wire.numbers import Permission
from coord.wire.records import Id

CHILDREN_SHOWN: Final = 100
FOUND_MAX: Final = 50
"""Paths in one answer of a search."""
LOOKED_AT_MAX: Final = 400
"""Znodes for one answer: each may have to be read from the disk."""
DATA_SHOWN: Final = 64 << 10
IN_HEX: Final = frozenset({"czxid", "mzxid", "pzxid", "ephemeral_owner"})
"""Fields of a Stat that are too long for a number of JavaScript."""
LETTERS: Final = {
    Permission.READ: "r",
    Permission.WRITE: "w",
    Permission.CREATE: "c",
    Permission.DELETE: "d",
    Permission.ADMIN: "a",
}


def identities_of(replica: Replica, authorization: bytes) -> tuple[Id, ...]:
    """Return who asks, by `digest user:password`, as ZooKeeper's admin commands take it.

    Where clients must show who they are, so must who reads the tree here.
    """
    identities: tuple[Id, ...] = ()
    if authorization:
        scheme, _, credential = authorization.partition(b" ")
        settings = replica.machine.settings
        try:
            identities = authenticate(
                scheme.decode("latin-1"),
                credential,
                (),
                settings.super_digest or replica.settings.super_digest,
                *digests_among(replica.settings.super_users),
                algorithms=settings.digest_algorithms,
            )
        except AuthFailed:
            raise NotShownError(401, "Authorization is to be: digest user:password") from None
    demanded = replica.clients.demanded
    if demanded and not any(each.scheme in demanded for each in identities):
        raise NotShownError(
            401, f"this replica answers who is known by {' or '.join(sorted(demanded))}"
        )
    return identities


@attrs.frozen
class VisibleTree:
    """The tree for one who asks."""

    store: Store
    identities: tuple[Id, ...]

    def znode(self, path: str, after: str) -> dict[str, Any]:
        """Describe a znode, with the children whose names follow `after`, the first of them."""
        key = _key(path)
        record = self.store.get(key)
        if record is None:
            raise NotShownError(404, f"there is no {path}")
        if not self.may_read(record):
            raise NotShownError(403, f"to read {path} takes a user who may")
        names, has_all = self.names(key)
        rest = [name for name in names if name > after.encode()]
        return {
            "path": _text(key),
            **self._described(record),
            "children": [self._child(key, name) for name in rest[:CHILDREN_SHOWN]],
            "has_more": len(rest) > CHILDREN_SHOWN,
            "has_all": has_all,
        }

    def search(self, below: str, text: str, after: str) -> dict[str, Any]:
        """Find the paths below one whose last part contains a text, in any case.

        Those behind `after`; the answer says where it ended, and that is "" at the very end.
        """
        wanted, last, found = text.lower(), after.encode(), []
        top, looked_at = _key(below), 0
        levels = [self._children_from(top, last)]
        while levels:
            path = next(levels[-1], None)
            if path is None:
                levels.pop()
                continue
            if not (last + b"/").startswith(path + b"/"):  # else it has been looked at
                if wanted in _text(path.rpartition(b"/")[2]).lower():
                    found.append(_text(path))
                looked_at += 1
                if len(found) >= FOUND_MAX or looked_at >= LOOKED_AT_MAX:
                    return {"found": found, "looked_at": looked_at, "after": _text(path)}
            levels.append(self._children_from(path, last))
        return {"found": found, "looked_at": looked_at, "after": ""}

    def may_read(self, record: bytes) -> bool:
        """Tell whether who asks may read a znode."""
        return may_read(znode.acl_of(record), self.identities)

    def names(self, path: bytes) -> tuple[list[bytes], bool]:
        """Return the names of the children in their order; of very many, some; whether all."""
        listing = self.store.listing(path)
        try:
            names = listing.take(SLICE_NAMES)
            return sorted(names), len(names) < SLICE_NAMES or not listing.take(1)
        finally:
            listing.close()

    def _children_from(self, path: bytes, last: bytes) -> Iterator[bytes]:
        """Go through the children, in order, from the one on where the last path looked at lies."""
        record = self.store.get(path)
        if record is None or not znode.children_of(record) or not self.may_read(record):
            return iter(())
        prefix = child_of(path, b"")
        first = last.removeprefix(prefix).partition(b"/")[0] if last.startswith(prefix) else b""
        return (prefix + name for name in self.names(path)[0] if name >= first)

    def _child(self, parent: bytes, name: bytes) -> dict[str, Any]:
        record = self.store.get(child_of(parent, name))
        if record is None or not self.may_read(record):
            return {"name": _text(name), "children": None, "bytes": None, "kind": ""}
        return {
            "name": _text(name),
            "children": znode.children_of(record),
            "bytes": znode.data_length_of(record),
            "kind": NodeKind(record[znode.KIND_AT]).name.lower(),
        }

    def _described(self, record: bytes) -> dict[str, Any]:
        acl, stat, data = znode.acl_of(record), znode.stat_of(record), znode.data_of(record)
        is_admin = permits(acl, self.identities, int(Permission.ADMIN))
        entries = jute.decode_all(AclList, acl if is_admin else masked_acl(acl)).acls or ()
        return {
            "kind": NodeKind(record[znode.KIND_AT]).name.lower(),
            "ttl_ms": znode.ttl_of(record),
            "stat": {
                name: f"0x{value & (1 << 64) - 1:x}" if name in IN_HEX else value
                for name, value in attrs.asdict(stat).items()
            },
            "acl": [
                {"who": f"{each.id.scheme}:{each.id.id}", "may": _letters(each.perms)}
                for each in entries
            ],
            "data": b64encode(data[:DATA_SHOWN]).decode(),
            "bytes": len(data),
        }


def _letters(permissions: int) -> str:
    return "".join(letter for bit, letter in LETTERS.items() if permissions & bit)


def _key(path: str) -> bytes:
    """A path as it is stored; one may leave the first slash out, and add one to the end."""
    return ROOT + path.encode().strip(ROOT)


def _text(path: bytes) -> str:
    return path.decode(errors="replace")
