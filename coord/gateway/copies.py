"""A copy of a subtree, which saves reading the unchanged znodes again.

A watch does not report a changed ACL or grant, nor a new or deleted znode that the login may not
read. The replica counts these changes in its *permissions version*. So a copy is valid only if:

1. its watch was set before the version was first read, and the znodes were read after that;
2. the watch was never lost, because versions of two connections cannot be compared;
3. the replica still reports the same version after the copy's latest read.
"""

from collections.abc import Callable
from typing import Final

from coord.client import Client, Znode
from coord.client.releases import is_report
from coord.client.znodes import is_mark, parent_of
from coord.gateway.client_internals import (
    RESERVED,
    Change,
    CountingFeed,
    Sight,
    calls_of,
    is_sequential,
)
from coord.wire.numbers import ABILITIES_PATH, PERMISSIONS_VERSION, EventType

SIGHT: Final = Sight(
    hides=lambda below: is_mark(below) or is_report(below),
    may_omit=lambda below, _is_alone: is_sequential(below),
    relists=True,
)
SPARE_CREATES: Final = 100
"""A copy is given up when its unread creates outnumber its znodes by more than this. That bounds
its memory between two reads, and reading everything then costs little more than an update."""


class TreeCopy(CountingFeed):
    """The znodes that one login sees below a path. After an error, call `leave` and drop it."""

    def __init__(self, zk: Client, path: str, check_size: Callable[[int], None]) -> None:
        """check_size: gets the bytes that a read has fetched so far, and raises to stop it."""
        super().__init__(zk, path, SIGHT)
        self._zk = zk
        self._check_size = check_size
        self._version: str | None = None
        self._era = 0
        self._unread_creates = 0
        self._is_filled = False

    @property
    def is_reusable(self) -> bool:
        """Whether `update` may succeed."""
        changes_silently = f"{self.path}/".startswith(f"{RESERVED}/")
        return self._version is not None and self.mirror.era == self._era and not changes_silently

    async def fill(self) -> None:
        """Read all znodes."""
        while not self.has_watch:
            await self.work()
        self._era = self.mirror.era
        self._version = await self._permissions_version()
        while not self.mirror.is_visited:
            await self._read_more()
        self._is_filled = True
        self.mirror.relists = False  # from now on, the version tells of unreadable znodes

    async def update(self) -> bool:
        """Read the changed znodes; return whether the copy is valid. The caller syncs first."""
        mirror = self.mirror
        heard = mirror.heard
        self.received_bytes = 0
        self._unread_creates = 0
        while self.is_reusable and not mirror.is_current and mirror.included < heard:
            await self._read_more()
        return await self._permissions_version() == self._version and self.is_reusable

    def push(self, change: Change) -> None:
        """Note an event for the next `update`."""
        super().push(change)
        if self._is_filled and change.kind == EventType.NODE_CREATED:
            self._unread_creates += 1
            if self._unread_creates > len(self.mirror.nodes.znodes) + SPARE_CREATES:
                self.mirror.rest()

    def visible(self) -> tuple[dict[str, Znode], list[str]]:
        """Return the znodes and the unreadable paths that a walk from the root finds.

        Events also name znodes below an unreadable one. An answer must not depend on those.
        """
        znodes: dict[str, Znode] = {}
        for path, znode in sorted(self.mirror.nodes.znodes.items()):
            if path == "/" or parent_of(path) in znodes:
                znodes[path] = znode
        return znodes, sorted(path for path in self.unreadable if parent_of(path) in znodes)

    async def _read_more(self) -> None:
        await self.work()
        self._check_size(self.received_bytes // 2)  # it may read a znode again

    async def _permissions_version(self) -> str | None:
        """Return None if the server has no such version, as ZooKeeper and coord 0.5."""
        abilities = await calls_of(self._zk).find(ABILITIES_PATH)
        words = [] if abilities is None else abilities.data.decode().split()
        return next((word for word in words if word.startswith(PERMISSIONS_VERSION)), None)
