"""Counts the znodes that a mirror knows, to detect those created without a watch event.

A server sends no event for a znode that the client may not read. Listing every folder finds such a
znode, but costs a request for each folder. One request tells the number of all znodes instead.

1. The census has every name that a listing or an event has shown. Events precede later replies, so
   its total equals the server's, unless a znode was created or deleted without an event.
2. An unnoticed deletion could cancel out an unnoticed creation. Only unreadable znodes are deleted
   without an event. So if the totals are equal, the mirror still lists the parents of those znodes.
3. The client cannot list an unreadable folder. While that folder has children, the totals differ.
"""

from collections.abc import Collection

from coord.client._base.znodes import parent_of


class Census:
    """The names below a root, whether or not the client may read their znodes."""

    def __init__(self) -> None:
        self.folders: dict[str, set[str]] = {}
        """The children's names by folder. A folder has or had children, or has no data."""
        self.hidden: set[str] = set()
        """The paths that the mirror never reads. So it cannot know whether they are readable."""

    @property
    def total(self) -> int:
        """How many znodes are below the root."""
        return sum(map(len, self.folders.values()))

    def add(self, path: str) -> None:
        """Count a new znode."""
        if path != "/":
            self.folders.setdefault(parent_of(path), set()).add(path.rpartition("/")[2])

    def remove(self, path: str) -> bool:
        """Forget a deleted znode; return whether it was counted."""
        self.folders.pop(path, None)
        self.hidden.discard(path)
        names = self.folders.get(parent_of(path), set())
        name = path.rpartition("/")[2]
        was_counted = name in names
        names.discard(name)
        return was_counted

    def take_listing(self, folder: str, names: Collection[str]) -> bool:
        """Record a folder's children; return whether a child was deleted without a watch event."""
        gone = self.folders.get(folder, set()).difference(names)
        for name in gone:
            self.remove(f"{folder.rstrip('/')}/{name}")
        if names:
            self.folders[folder] = set(names)
        return bool(gone)
