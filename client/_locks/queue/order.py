"""Who waits for whom among the contenders of a queue. Nothing here sends a request.

The lowest number is first. A writer waits for all contenders ahead of it, and a reader only for the
writers. Those are its *blockers*.
"""

from bisect import bisect_left
from collections.abc import Collection, Iterator, Sequence

from coord.base.wire.locks.names import Contender, sort_names
from coord.client._base.errors import WouldDeadlock

_ZOOKEEPERS_LAST = (1 << 31) - 1
"""Once ZooKeeper's counter gets here, it repeats this number and hands out negative ones."""


class Listing:
    """The children of a queue's znode at one moment."""

    def __init__(self, names: Sequence[str]) -> None:
        self.names = frozenset(names)
        self.queue, self.foreign, self.others = sort_names(names) if names else ([], [], set())
        """The contenders in their order, those of them that are not in our own layout, and the
        names that belong to no contender."""
        self.zxid = 1 << 63
        """That of the last change that it shows; above every zxid if unknown."""
        self._writers: list[Contender] | None = None
        self._sorted: list[str] | None = None

    @property
    def is_all_ours(self) -> bool:
        """Whether all names are in our own layout."""
        return not (self.foreign or self.others)

    def has_all(self, parent: str, path: str, twins: tuple[str, ...]) -> bool:
        """Whether it shows a child of `parent` and all its twins."""
        skip = len(parent) + 1
        return path[skip:] in self.names and all(each[skip:] in self.names for each in twins)

    def marked(self, marker: str) -> Iterator[str]:
        """Yield the names with this marker. Many contenders may search one listing."""
        names = self._sorted = self._sorted or sorted(self.names)
        for prefix in (marker, f"_c_{marker}"):
            yield from names[bisect_left(names, prefix) : bisect_left(names, f"{prefix}~")]

    def has_only(self, markers: set[str]) -> bool:
        """Whether each contender has one of these markers, which have 32 or 36 characters."""
        for each in self.queue:
            name = each.name.removeprefix("_c_")
            if name[:32] not in markers and name[:36] not in markers:
                return False
        return True

    def leave_out(self, names: Collection[str]) -> None:
        """Drop the names that have turned out to be no contenders."""
        self.queue = [each for each in self.queue if each.name not in names]
        self.foreign = [each for each in self.foreign if each.name not in names]
        self._writers = None

    @property
    def has_order(self) -> bool:
        """Whether the numbers still say which contender came first."""
        queue = self.queue
        if len(queue) < 2:
            return True
        return queue[0].number >= 0 and not queue[-2].number == queue[-1].number == _ZOOKEEPERS_LAST

    def blockers(self, own: Contender, base: str | None = None) -> list[Contender]:
        """Return the contenders that `own` waits for, in their order.

        base: the name of the znode that an upgrading reader has already.
        """
        if own.kind == "read":
            if self._writers is None:  # many readers may share this listing
                self._writers = [each for each in self.queue if each.kind != "read"]
            return self._writers[: bisect_left(self._writers, own)]
        ahead = self.queue[: bisect_left(self.queue, own)]
        if own.kind == "write":
            return ahead
        if any(each.kind != "read" for each in ahead):
            raise WouldDeadlock(
                "upgrade() would deadlock, because a writer or another upgrade already waits for"
                " this reader: leave the read lock, then take zk.write_lock()"
            )
        return [each for each in ahead if each.name != base]


def nearest_groups(blockers: Sequence[Contender]) -> list[list[Contender]]:
    """Return the last two groups of the blockers. A group is one writer, or a run of readers."""
    groups: list[list[Contender]] = []
    for each in reversed(blockers):
        if groups and each.kind == groups[-1][-1].kind == "read":
            groups[-1].append(each)
        elif len(groups) < 2:
            groups.append([each])
        else:
            break
    return groups
