"""Caches a subtree, so that repeated reads fetch only the changed znodes.

A watch does not report a changed ACL or grant, nor the creation or deletion of a znode that the
user may not read. The replica counts these changes in its *permissions version*. So a cached copy
is valid only if:

1. the watch was set first, then the version was read, and then the znodes;
2. the watch was never lost, because versions from two connections cannot be compared;
3. the replica still reports the same version after the latest read of znodes.
"""

from collections.abc import Callable
from typing import Final

from coord.base.wire.numbers import ABILITIES_PATH, PERMISSIONS_VERSION, EventType
from coord.client import Client, Znode
from coord.client._base.znodes import parent_of
from coord.client._settings.releases import FILES
from coord.programs.gateway.client_internals import RESERVED, Change, CountingFeed, calls_of

SPARE_CREATES: Final = 100
"""A cached subtree is invalidated when its pending create events outnumber its znodes by more than
this. That bounds its memory between requests, and a full read then costs little more than an
update."""


class SubtreeCache(CountingFeed):
    """A cache of the znodes that one user can read below a path.

    If a method raises, call `leave` to remove the watch, and discard the cache.
    """

    def __init__(self, zk: Client, path: str, check_size: Callable[[int], None]) -> None:
        """`check_size` is called with the bytes fetched so far, and raises to abort the read."""
        super().__init__(zk, path, FILES)
        self._zk = zk
        self._check_size = check_size
        self._version: str | None = None
        self._era = 0
        self._unread_creates = 0
        self._is_filled = False

    @property
    def is_reusable(self) -> bool:
        """Whether the cache may be updated incrementally, instead of being read again in full."""
        changes_silently = f"{self.path}/".startswith(f"{RESERVED}/")
        return self._version is not None and self.mirror.era == self._era and not changes_silently

    async def fill(self) -> None:
        """Set the watch, note the permissions version, and read the whole subtree."""
        while not self.has_watch:
            await self.work()
        self._era = self.mirror.era
        self._version = await self._permissions_version()
        while not self.mirror.is_visited:
            await self._read_more()
        self._is_filled = True
        # Children need not be listed again: from now on, the permissions version reveals new or
        # deleted znodes that this user cannot read.
        self.mirror.relists = False

    async def update(self) -> bool:
        """Fetch the changed znodes, and return whether the cache is valid. Sync before this."""
        mirror = self.mirror
        heard = mirror.heard
        self.received_bytes = 0
        self._unread_creates = 0
        while self.is_reusable and not mirror.is_current and mirror.included < heard:
            await self._read_more()
        return await self._permissions_version() == self._version and self.is_reusable

    def push(self, change: Change) -> None:
        """Queue a watch event for `update`. Invalidate the cache if too many creates pile up."""
        super().push(change)
        if self._is_filled and change.kind == EventType.NODE_CREATED:
            self._unread_creates += 1
            if self._unread_creates > len(self.mirror.nodes.znodes) + SPARE_CREATES:
                self.mirror.rest()

    def visible(self) -> tuple[dict[str, Znode], list[str]]:
        """Return the znodes and the unreadable paths that are reachable through readable parents.

        Watch events can add znodes below an unreadable parent to the cache. They are left out, so
        that the response equals that of an uncached read.
        """
        znodes: dict[str, Znode] = {}
        for path, znode in sorted(self.mirror.nodes.znodes.items()):
            if path == "/" or parent_of(path) in znodes:
                znodes[path] = znode
        return znodes, sorted(path for path in self.unreadable if parent_of(path) in znodes)

    async def _read_more(self) -> None:
        await self.work()
        self._check_size(self.received_bytes // 2)  # halved, because a znode may be fetched twice

    async def _permissions_version(self) -> str | None:
        """Return the replica's counter of permission changes; None if it shows none."""
        abilities = await calls_of(self._zk).find(ABILITIES_PATH)
        words = [] if abilities is None else abilities.data.decode().split()
        return next((word for word in words if word.startswith(PERMISSIONS_VERSION)), None)
