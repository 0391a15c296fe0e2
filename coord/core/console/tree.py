"""The console's view of the tree, as one user may read it.

Grants and ACLs apply as in the client protocol. A user without a password is `world:anyone`. The
scheme `ip` matches nobody, because browsers often connect through a proxy or a tunnel.
"""

from base64 import b64encode
from collections.abc import Generator
from contextlib import closing
from typing import Any, Final

import attrs

from coord.base import jute
from coord.base.wire.numbers import Permission, letters_of
from coord.base.wire.records import Id, is_masked
from coord.base.wire.reservations import OWNERS
from coord.core.console.answers import NotShownError, Steps, in_hex
from coord.core.console.grants import ConsoleVisitor
from coord.core.console.paging import Pager, Query
from coord.core.console.scans import ReusedScan
from coord.core.operations.queries import next_slice
from coord.core.operations.slices import SLICE_NAMES
from coord.core.state import record as znode
from coord.core.state.access import TO_EXIST, TO_READ
from coord.core.state.paths import ROOT, child_of
from coord.core.state.permissions import AclList, masked_acl, may_read, permits
from coord.core.state.record import NodeKind
from coord.core.state.store import Store

LISTED_AT_ONCE: Final = 1000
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

    def znode(self, query: Query, scans: ReusedScan[Pager]) -> Steps:
        """Describe the znode at `path` among its siblings, with a page of its children."""
        key = key_of(query.get("path", ""))
        self.enter(key)
        if self.is_granted(key):
            self.record(key)  # refuse before the work
            children = yield from self._page(key, query.get("after", ""), CHILDREN_SHOWN, scans)
            siblings = yield from self._siblings(key, scans)
            record = self.record(key)
            data = znode.data_of(record) if "whole" in query else znode.data_of(record, DATA_SHOWN)
            own = {**self._described(record), "data": b64encode(data).decode()}
        else:
            children = Pager(query, CHILDREN_SHOWN)
            children.add(self.children_toward_grants(key))
            siblings = None
            own = {"is_on_the_way": True}
        return {
            "path": text_of(key),
            **own,
            "children": self._children(key, children.keys),
            "page": children.described(),
            "has_more": children.has_more,
            "has_all": True,
            "siblings": siblings,
        }

    def _page(
        self, parent: bytes, after: str, size: int, scans: ReusedScan[Pager]
    ) -> Generator[None, None, Pager]:
        """Find a page of names. The store lists them unsorted, so this reads them all."""

        def listed() -> Generator[None, None, Pager]:
            pager = Pager({"after": after}, size)
            for names in child_names(self.store, parent):
                pager.add(names)
                yield
            return pager

        is_wide = znode.children_of(self.record(parent)) > SLICE_NAMES
        return scans.result(listed(), (parent, after, size)) if is_wide else listed()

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

    def may_find(self, path: bytes) -> bool:
        """Whether the user may read a path and all its ancestors within the granted subtree."""
        while self.readable(path or ROOT):
            if path in (b"", ROOT):
                return True
            path = path.rpartition(b"/")[0]
        return not self.is_granted(path or ROOT)

    def _siblings(
        self, path: bytes, scans: ReusedScan[Pager]
    ) -> Generator[None, None, dict[str, Any] | None]:
        """List the neighbours of a znode by name; None if the user may not list its parent."""
        parent, _, name = path.rpartition(b"/")
        if self.readable(parent := parent or ROOT) is None or path == ROOT:
            return None
        pager = yield from self._page(parent, text_of(name), SIBLINGS_SHOWN, scans)
        before = [each for each in pager.before if each != name][:SIBLINGS_SHOWN]
        return {
            "before": self._children(parent, before[::-1]),
            "after": self._children(parent, pager.keys),
            "more": max(0, pager.total - 1 - len(before) - len(pager.keys)),
            "is_paged": pager.total > CHILDREN_SHOWN,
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

    def _children(self, parent: bytes, names: list[bytes]) -> list[dict[str, Any]]:
        """Describe children, except those that were deleted since they were listed."""
        return [self._child(parent, e) for e in names if self.store.get(child_of(parent, e))]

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
        shown = acl if is_admin else masked_acl(acl)
        entries = jute.decode_all(AclList, shown).acls or ()
        return {
            "kind": NodeKind(record[znode.KIND_AT]).name.lower(),
            "ttl_ms": znode.ttl_of(record),
            "stat": {
                name: in_hex(value) if name in IN_HEX else value
                for name, value in attrs.asdict(stat).items()
            },
            "has_session": stat.ephemeral_owner != 0 and stat.ephemeral_owner not in OWNERS,
            "acl": [
                {"who": f"{each.id.scheme}:{each.id.id}", "may": letters_of(each.perms, "rwcda")}
                for each in entries
            ],
            # With this, the editor can create the znode again if somebody deletes it.
            "encoded_acl": None if any(map(is_masked, entries)) else b64encode(shown).decode(),
            "bytes": znode.data_length_of(record),
            "revision": revision_of(record),
        }


def child_names(store: Store, path: bytes) -> Generator[list[bytes]]:
    """Yield the names of a znode's children, unsorted, as many at a time as suit one step."""
    if store.get(path) is not None:
        with closing(store.listing(path)) as listing:
            while names := next_slice(listing, LISTED_AT_ONCE):
                yield names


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
