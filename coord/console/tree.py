"""The tree, page by page, as who asks may read it.

The rules are those of the client protocol: what needs a permission there needs it here. Whoever
shows no password is anybody; no address counts, for the admin address is no client's. A search
(`coord.console.search`) has the same rules.
"""

from base64 import b64encode
from typing import Any, Final

import attrs

from coord import jute
from coord.console.answers import NotShownError
from coord.operations.queries import next_slice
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
    demanded = replica.settings.limits.require_auth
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
        key = key_of(path)
        record = self.store.get(key)
        if record is None:
            raise NotShownError(404, f"there is no {path}")
        if not self.may_read(record):
            raise NotShownError(403, f"to read {path} takes a user who may")
        names, has_all = self.names(key)
        rest = [name for name in names if name > after.encode()]
        return {
            "path": text_of(key),
            **self._described(record),
            "children": [self._child(key, name) for name in rest[:CHILDREN_SHOWN]],
            "has_more": len(rest) > CHILDREN_SHOWN,
            "has_all": has_all,
        }

    def may_read(self, record: bytes) -> bool:
        """Tell whether who asks may read a znode."""
        return may_read(znode.acl_of(record), self.identities)

    def names(self, path: bytes) -> tuple[list[bytes], bool]:
        """Return the names of the children in their order; of very many, some; whether all."""
        listing = self.store.listing(path)
        try:
            names = next_slice(listing)
            return sorted(names), not listing.take(1)
        finally:
            listing.close()

    def _child(self, parent: bytes, name: bytes) -> dict[str, Any]:
        record = self.store.get(child_of(parent, name))
        if record is None or not self.may_read(record):
            return {"name": text_of(name), "children": None, "bytes": None, "kind": ""}
        return {
            "name": text_of(name),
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


def key_of(path: str) -> bytes:
    """A path as it is stored; one may leave the first slash out, and add one to the end."""
    return ROOT + path.encode().strip(ROOT)


def text_of(path: bytes) -> str:
    """A path or a name as it is shown."""
    return path.decode(errors="replace")
