"""Finds leases and their running terms. `coord.client.recipes.lease` describes their znodes.

A lease has no ephemeral znode, so no session lists it. But a client begins a term under the lock at
the lease's path, and the replica sees that lock's release. A slow search of the whole tree finds
the leases that began before the replica started.
"""

import math
from collections.abc import Generator
from typing import Final, NamedTuple

from coord.console.search import LOOKED_AT_MAX, TreeSearch
from coord.console.tree import VisibleTree
from coord.state import record as znode
from coord.state.paths import ROOT, child_of
from coord.state.permissions import SUPER
from coord.state.store import Store
from coord.wire.locks.leases import parse_kazoo_lease, parse_term
from coord.wire.locks.names import KAZOO_LEASE
from coord.wire.locks.stored_names import is_term

KAZOOS: Final = KAZOO_LEASE.encode()
"""The child in which kazoo's NonBlockingLease keeps its term."""
LEASES_MAX: Final = 50_000
PATH_BYTES_MAX: Final = 4096
SEARCH_AGAIN_MS: Final = 60_000
"""While the page is open, the search repeats: under load, the replica may miss a lock's release."""
_DATA_BYTES_MAX: Final = 1000


class LeaseTerm(NamedTuple):
    """One holder's time with a lease."""

    name: bytes
    """The name of its znode."""
    says: bytes
    left_ms: int


def running_term(store: Store, path: bytes, now_ms: int) -> LeaseTerm | None:
    """Return the term that runs at a path; None if there is no lease, or it has run out."""
    top = store.get(path)
    name = b"" if top is None else znode.data_of(top, 40)
    for each in (name, KAZOOS) if is_term(name) else (KAZOOS,):
        if record := store.get(child_of(path, each)):
            says, end_ms = _kazoos(record) if each == KAZOOS else _ours(record)
            if end_ms > now_ms:
                return LeaseTerm(each, says, end_ms - now_ms)
    return None


def _ours(record: bytes) -> tuple[bytes, int]:
    seconds, says = parse_term(znode.data_of(record, _DATA_BYTES_MAX))
    if seconds is None or not math.isfinite(seconds * 1000):
        return b"", 0
    return says, znode.stat_of(record).mtime + round(seconds * 1000)


def _kazoos(record: bytes) -> tuple[bytes, int]:
    theirs = parse_kazoo_lease(znode.data_of(record, _DATA_BYTES_MAX))
    return (b"", 0) if theirs is None else (theirs.holder, round(theirs.end * 1000))


class _TermSearch(TreeSearch):
    found_max = LOOKED_AT_MAX

    def matches(self, name: bytes) -> bool:
        return name == KAZOOS or is_term(name) is not None


class KnownLeases:
    """The paths at which one replica has seen a lease."""

    def __init__(self) -> None:
        self.paths: dict[bytes, None] = {}
        """The one that was noted longest ago comes first."""
        self.is_searched = False
        """Whether the search has been through the whole tree."""
        self._after = ""
        self._again_ms = 0

    def check(self, store: Store, path: bytes) -> None:
        """Note a path if it has a term, running or not; else forget it."""
        self.paths.pop(path, None)
        record = store.get(path)
        if record is None or not znode.children_of(record) or len(path) > PATH_BYTES_MAX:
            return
        if is_term(znode.data_of(record, 40)) or store.get(child_of(path, KAZOOS)):
            self._note(path)

    def _note(self, path: bytes) -> None:
        self.paths[path] = None
        if len(self.paths) > LEASES_MAX:
            del self.paths[next(iter(self.paths))]

    def search_on(self, store: Store, now_ms: int) -> Generator[None, None, None]:
        """Search the next part of the tree, unless a search has ended lately."""
        if now_ms < self._again_ms:
            return
        search = _TermSearch(VisibleTree(store, (SUPER,)), "", self._after)
        yield from search.below("/")
        answer = search.answer()
        for term in answer["found"]:
            if len(term) <= PATH_BYTES_MAX:
                self._note(term.encode().rpartition(b"/")[0] or ROOT)
        self._after = answer["after"]
        if not self._after:
            self.is_searched = True
            self._again_ms = now_ms + SEARCH_AGAIN_MS
