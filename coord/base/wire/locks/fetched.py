"""The znodes from which `states` decides who holds a lock."""

from typing import NamedTuple, Protocol


class LockZnode(NamedTuple):
    """What the rules for locks need to know of one znode."""

    data: bytes
    owner: int
    czxid: int
    mtime_ms: int


class Znodes(Protocol):
    """A view of the tree: a replica's store, or the replies that a client has received."""

    def children(self, path: str) -> list[str] | None:
        """Return the names of a znode's children; None if it is missing or unreadable."""

    def znode(self, path: str) -> LockZnode | None:
        """Return a znode; None if it is missing or unreadable."""

    def awaits_grant(self, path: str) -> bool:
        """Whether a znode belongs to a reservation that has not been granted the lock yet."""

    def has_advanced(self, door: str, number: int, zxid: int) -> bool:
        """Whether a contender up to this number is known to have left a queue after this zxid."""


class Fetched:
    """The replies that a client has received, and the requests that it has yet to send.

    A path that has not been fetched counts as unreadable, and is noted. The client fetches the
    noted paths and evaluates the rules again, until they note nothing. It therefore needs no
    knowledge of which znodes a recipe uses.
    """

    def __init__(self) -> None:
        self.listings: dict[str, dict[str, None] | None] = {}
        """The names of each znode's children, as an ordered set."""
        self.znodes: dict[str, LockZnode | None] = {}
        self.ungranted: set[str] = set()
        self._unlisted: dict[str, None] = {}
        self._unread: dict[str, None] = {}

    def children(self, path: str) -> list[str] | None:
        """Return the names of a znode's children, or note that they are needed."""
        if path not in self.listings:
            parent, _, name = path.rpartition("/")
            siblings = self.listings.get(parent or "/")
            if siblings is None or name in siblings:
                self._unlisted[path] = None
        names = self.listings.get(path)
        return None if names is None else [*names]

    def znode(self, path: str) -> LockZnode | None:
        """Return a znode, or note that it is needed."""
        if path not in self.znodes:
            self._unread[path] = None
        return self.znodes.get(path)

    def awaits_grant(self, path: str) -> bool:
        """Whether the servers have said that this reservation still waits."""
        return path in self.ungranted

    def has_advanced(self, door: str, number: int, zxid: int) -> bool:  # noqa: ARG002
        """Return False: a client sees no past."""
        return False

    def take_wanted(self) -> tuple[list[str], list[str]]:
        """Return the paths to list and to read. Each is unreadable until its reply is stored."""
        wanted = [*self._unlisted], [*self._unread]
        self.listings |= self._unlisted
        self.znodes |= self._unread
        self._unlisted, self._unread = {}, {}
        return wanted

    def forget(self, path: str) -> None:
        """Remove a znode that has been deleted since its parent was listed."""
        parent, _, name = path.rpartition("/")
        self.znodes[path] = None
        (self.listings.get(parent or "/") or {}).pop(name, None)


def child(parent: str, name: str) -> str:
    """Return the path of a child."""
    return f"{parent.rstrip('/')}/{name}"
