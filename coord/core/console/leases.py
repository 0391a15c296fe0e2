"""Finds the paths of leases. `coord.client._locks.lease` describes their znodes.

A lease has no ephemeral znode, so no session lists it. But a client begins a term under the lock at
the lease's path, and the replica sees that lock's release. A slow search of the whole tree finds
the leases that began before the replica started. That search also notes the groups of `run_shards`
and of `coord failover`, because a group without workers or sidecars has no ephemeral znode either.
"""

from collections.abc import Generator
from typing import Final

from coord.base.wire.locks.names import KAZOO_LEASE
from coord.base.wire.locks.shard_groups import DEFINITION
from coord.base.wire.locks.stored_names import is_term
from coord.core.console.failovers import STATE, is_group
from coord.core.console.search import LOOKED_AT_MAX, TreeSearch
from coord.core.console.tree import VisibleTree, first_names
from coord.core.state import record as znode
from coord.core.state.paths import ROOT, child_of
from coord.core.state.permissions import SUPER
from coord.core.state.store import Store

KAZOOS: Final = KAZOO_LEASE.encode()
"""The child in which kazoo's NonBlockingLease keeps its term."""
_DEFINITION: Final = DEFINITION.encode()
LEASES_MAX: Final = 50_000
PATH_BYTES_MAX: Final = 4096
SEARCH_AGAIN_MS: Final = 60_000
"""While the page is open, the search repeats: under load, the replica may miss a lock's release."""


class _TermSearch(TreeSearch):
    found_max = LOOKED_AT_MAX

    def matches(self, prefix: bytes, name: bytes) -> bool:  # noqa: ARG002
        return name in (KAZOOS, _DEFINITION, STATE) or is_term(name) is not None


class KnownLeases:
    """The paths at which one replica has seen a lease."""

    def __init__(self) -> None:
        self.paths: dict[bytes, None] = {}
        """The one that was noted longest ago comes first."""
        self.definitions: set[bytes] = set()
        """The paths that have had a child named like a group's definition."""
        self.failovers: set[bytes] = set()
        """The paths that have had a group of `coord failover`."""
        self.is_searched = False
        """Whether the search has been through the whole tree."""
        self._after = ""
        self._again_ms = 0

    def check(self, store: Store, path: bytes) -> None:
        """Note a path if it has a term, running or not; else forget it."""
        was_known = path in self.paths
        self.paths.pop(path, None)
        record = store.get(path)
        if record is None or not znode.children_of(record) or len(path) > PATH_BYTES_MAX:
            return
        is_named = is_term(znode.data_of(record, 40)) or store.get(child_of(path, KAZOOS))
        if is_named or (was_known and any(map(is_term, first_names(store, path, 10)[0]))):
            self._note(path)

    def _note(self, path: bytes) -> None:
        self.paths[path] = None
        if len(self.paths) > LEASES_MAX:
            del self.paths[next(iter(self.paths))]

    def check_failover(self, store: Store, path: bytes) -> None:
        """Note a path if it has a group of `coord failover`; else forget it."""
        if len(path) > PATH_BYTES_MAX or not is_group(store, path, was_one=path in self.failovers):
            self.failovers.discard(path)
        elif len(self.failovers) < LEASES_MAX:
            self.failovers.add(path)

    def search_on(self, store: Store, now_ms: int) -> Generator[None]:
        """Search the next part of the tree, unless a search has ended lately."""
        if now_ms < self._again_ms:
            return
        search = _TermSearch(VisibleTree(store, (SUPER,)), "", self._after)
        yield from search.below("/")
        answer = search.answer()
        for path in answer["found"]:
            parent, _, name = path.encode().rpartition(b"/")
            if len(path) > PATH_BYTES_MAX:
                continue
            if name == STATE:
                self.check_failover(store, parent or ROOT)
                yield
            elif name != _DEFINITION:
                self._note(parent or ROOT)
            elif len(self.definitions) < LEASES_MAX:
                self.definitions.add(parent or ROOT)
        self._after = answer["after"]
        if not self._after:
            self.is_searched = True
            self._again_ms = now_ms + SEARCH_AGAIN_MS
