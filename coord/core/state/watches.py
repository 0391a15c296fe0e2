"""The watches of one replica's clients. They are never replicated.

Rules (the first four are ZooKeeper's)

1. A watch belongs to a watcher, which is one connection, and ends with it.
2. One change gives a watcher one event, even if `trigger` returns it in several groups.
3. A trigger consumes data and child watches, whether or not the event is delivered. Other watches
   stay.
4. A delete triggers data and child watches. A recursive watch gets no NodeChildrenChanged.
5. Each watcher has a budget in bytes. `coord.core.replica.clients.memory_budget` limits all
   watchers together.
6. A watcher whose connection is gone is *dropped*, and gets no more events. `sweep` frees its
   watches a few at a time, at least as fast as new watches are added.
"""

from collections import deque
from collections.abc import Hashable, Iterator
from enum import IntFlag
from typing import Final

from coord.base.wire.errors import QuotaExceeded
from coord.base.wire.numbers import EventType, WatcherType
from coord.core.state.paths import ROOT


class WatchKind(IntFlag):
    """The watches that one watcher may have on one path, all at once."""

    DATA = 1  # one event: by exists and getData
    CHILDREN = 2  # one event: by getChildren
    PERSISTENT = 4  # by addWatch
    RECURSIVE = 8  # by addWatch


_ONE_SHOT: Final = int(WatchKind.DATA | WatchKind.CHILDREN)
_LASTING: Final = int(WatchKind.PERSISTENT | WatchKind.RECURSIVE)
_RECURSIVE: Final = int(WatchKind.RECURSIVE)
_CHILDREN_CHANGED: Final = int(EventType.NODE_CHILDREN_CHANGED)
_BELOW: Final = 0
"""A pseudo event type: any event below the path."""

# The kinds of watches that each event triggers on its own path.
TRIGGERED_BY: Final = {
    _BELOW: _RECURSIVE,
    int(EventType.NODE_CREATED): int(WatchKind.DATA) | _LASTING,
    int(EventType.NODE_DELETED): _ONE_SHOT | _LASTING,
    int(EventType.NODE_DATA_CHANGED): int(WatchKind.DATA) | _LASTING,
    _CHILDREN_CHANGED: int(WatchKind.CHILDREN | WatchKind.PERSISTENT),
}

NAMED_BY: Final = {
    WatcherType.CHILDREN: int(WatchKind.CHILDREN),
    WatcherType.DATA: int(WatchKind.DATA),
    WatcherType.ANY: _ONE_SHOT | _LASTING,
    WatcherType.PERSISTENT: int(WatchKind.PERSISTENT),
    WatcherType.PERSISTENT_RECURSIVE: int(WatchKind.RECURSIVE),
}

WATCH_BYTES: Final = 160
"""The cost of a watch besides its path: two dictionary entries and a bytes object."""
BUDGET_BYTES: Final = 64 << 20
"""Room for 250,000 watched paths of 100 bytes."""
SWEEP_BYTES: Final = 256 << 10
"""One `sweep` frees this much of the dropped watches, in 1 to 2 ms."""
_AT_ONCE_BYTES: Final = 4 << 10
"""`drop` sweeps a watcher of up to this size at once."""
FEW_WATCHERS: Final = 8
"""For a path with more watchers, the table caches the groups that events trigger."""
_SHARDS: Final = 1024
"""Paths are spread over so many dictionaries, because resizing a single one blocks for 0.3 s."""
_SLASH: Final = ord("/")


def _compact[Key, Value](entries: dict[Key, Value]) -> dict[Key, Value]:
    """Copy a dictionary that has lost most of its entries, since it never shrinks by itself."""
    count = len(entries)
    if count % 16 == 15 and entries.__sizeof__() > 1000 + 100 * count:  # __sizeof__ is slow
        return dict(entries)
    return entries


class _PathIndex:
    """Path -> the numbers of its watchers, oldest first.

    Most paths have one watcher, stored without a dictionary. Numbers are used because the garbage
    collector skips dictionaries that hold only numbers and bytes.
    """

    def __init__(self) -> None:
        self.shards: list[dict[bytes, int | dict[int, None]]] = [{} for _ in range(_SHARDS)]
        self.path_count = 0

    def add(self, path: bytes, number: int) -> None:
        shard = self.shards[hash(path) % _SHARDS]
        here = shard.get(path)
        if here is None:
            shard[path] = number
            self.path_count += 1
        elif isinstance(here, int):
            shard[path] = {here: None, number: None}
        else:
            here[number] = None

    def remove(self, path: bytes, number: int) -> None:
        place = hash(path) % _SHARDS
        shard = self.shards[place]
        here = shard[path]
        if isinstance(here, int):
            del shard[path]
            self.path_count -= 1
            self.shards[place] = _compact(shard)
        else:
            del here[number]
            shard[path] = next(iter(here)) if len(here) == 1 else _compact(here)


class _Watches:
    def __init__(self, watcher: Hashable, number: int) -> None:
        self.watcher = watcher
        self.number = number
        self.kinds: dict[bytes, int] = {}
        """Path -> the bits of `WatchKind`."""
        self.spent_bytes = 0


class WatcherGroup:
    """The watchers of one path that an event triggers, oldest first."""

    __slots__ = ("is_large", "path", "used_up", "watchers")

    def __init__(self, path: bytes) -> None:
        self.path = path
        self.watchers: list[Hashable] = []
        self.used_up: dict[Hashable, int] = {}
        """The watchers whose one-shot watches the event has consumed, and the watches' kinds."""
        self.is_large = False
        """Whether the path has more watchers than `WatchTable.few_watchers`."""


def _cost(path: bytes, kinds: int) -> int:
    """Return the bytes that watches on one path cost. A recursive watch is in two indexes."""
    return len(path) + (WATCH_BYTES * 3 // 2 if kinds & _RECURSIVE else WATCH_BYTES)


class WatchTable:
    """The watches of all connections of one replica."""

    def __init__(self, budget_bytes: int = BUDGET_BYTES) -> None:
        self.count = 0
        """The number of (path, watcher) pairs; they cost `spent_bytes`."""
        self.spent_bytes = 0
        self.few_watchers = FEW_WATCHERS
        self._budget_bytes = budget_bytes
        self._by_watcher: dict[Hashable, _Watches] = {}
        self._by_number: dict[int, _Watches] = {}
        self._numbered = 0
        self._all = _PathIndex()
        self._recursive = _PathIndex()
        self._recursive_lengths: dict[int, int] = {}
        """How many recursive watches are on paths of each length."""
        self._dropped: deque[_Watches] = deque()
        self._groups: dict[bytes, dict[int, WatcherGroup]] = {}
        """Cached groups, by path and event. A change of a path's watches removes its groups."""

    @property
    def path_count(self) -> int:
        """How many paths are watched; those of dropped watchers count until they are swept."""
        return self._all.path_count

    @property
    def watcher_count(self) -> int:
        """How many connections watch."""
        return len(self._by_watcher)

    @property
    def needs_sweep(self) -> bool:
        """Whether watches of dropped watchers are left."""
        return bool(self._dropped)

    def by_path(self) -> Iterator[tuple[bytes, tuple[Hashable, ...]]]:
        """Yield each watched path with its watchers. The table may change between steps."""
        for place in range(_SHARDS):
            for path in list(self._all.shards[place]):
                here = self._all.shards[place].get(path, 0)
                numbers = [here] if isinstance(here, int) else list(here)
                if living := [self._by_number[n].watcher for n in numbers if n in self._by_number]:
                    yield path, tuple(living)

    def paths_of(self, watcher: Hashable) -> tuple[bytes, ...]:
        """Return the paths that one connection watches."""
        own = self._by_watcher.get(watcher)
        return () if own is None else tuple(own.kinds)

    def kinds_of(self, watcher: Hashable) -> dict[bytes, int]:
        """Return one connection's watches, for reading only: path -> the bits of `WatchKind`."""
        own = self._by_watcher.get(watcher)
        return {} if own is None else own.kinds

    def bytes_of(self, watcher: Hashable) -> int:
        """Return the cost of one connection's watches."""
        own = self._by_watcher.get(watcher)
        return 0 if own is None else own.spent_bytes

    def add(self, watcher: Hashable, path: bytes, watch: int) -> None:
        """Set a watch, unless it exists. Raises QuotaExceeded over the budget."""
        own = self._by_watcher.get(watcher)
        if own is None:
            self._numbered += 1
            own = _Watches(watcher, self._numbered)
        kinds = own.kinds.get(path, 0)
        wanted = kinds | int(watch)
        if wanted == kinds:
            return
        more_bytes = _cost(path, wanted) - (_cost(path, kinds) if kinds else 0)
        if own.spent_bytes + more_bytes > self._budget_bytes:
            raise QuotaExceeded(
                f"the watches of one connection may take at most {self._budget_bytes} bytes: watch"
                " fewer paths, or use a recursive watch"
            )
        if self._dropped:
            self.sweep(more_bytes)
        if not own.kinds:
            self._by_watcher[watcher] = self._by_number[own.number] = own
        if self._groups:
            self._groups.pop(path, None)
        own.kinds[path] = wanted
        own.spent_bytes += more_bytes
        self.spent_bytes += more_bytes
        if not kinds:
            self._all.add(path, own.number)
            self.count += 1
        if wanted & ~kinds & _RECURSIVE:
            self._recursive.add(path, own.number)
            self._recursive_lengths[len(path)] = self._recursive_lengths.get(len(path), 0) + 1

    def contains(self, watcher: Hashable, path: bytes, which: WatcherType) -> bool:
        """Tell whether a watcher has such a watch there."""
        own = self._by_watcher.get(watcher)
        return own is not None and bool(own.kinds.get(path, 0) & NAMED_BY[which])

    def remove(self, watcher: Hashable, path: bytes, which: WatcherType) -> bool:
        """Remove such watches; tell whether there were any."""
        if not self.contains(watcher, path, which):
            return False
        self._take_away(self._by_watcher[watcher], path, NAMED_BY[which])
        return True

    def drop(self, watcher: Hashable) -> None:
        """Remove all watches of a connection that is gone (rule 6)."""
        own = self._by_watcher.pop(watcher, None)
        if own is None:
            return
        del self._by_number[own.number]
        self.count -= len(own.kinds)
        self.spent_bytes -= own.spent_bytes
        own.watcher = None
        self._groups.clear()
        self._dropped.appendleft(own)
        if own.spent_bytes <= _AT_ONCE_BYTES:
            self.sweep(own.spent_bytes)

    def sweep(self, size: int = SWEEP_BYTES) -> None:
        """Free `size` bytes of the dropped watchers' watches."""
        while size > 0 and self._dropped:
            own = self._dropped[0]
            path, kinds = own.kinds.popitem()
            self._unlist(own.number, path, kinds, 0)
            size -= _cost(path, kinds)
            if not own.kinds:
                self._dropped.popleft()

    def trigger(self, event: int, path: bytes) -> list[WatcherGroup]:
        """Return the watchers that get this event, and consume one-shot watches.

        A large group is the same object each time, until a watch on its path changes.
        """
        groups: list[WatcherGroup] = []
        here = self._all.shards[hash(path) % _SHARDS].get(path)
        if here is not None:
            self._hear(event, path, here, groups)
        if self._recursive_lengths and event != _CHILDREN_CHANGED and path != ROOT:
            for length in self._lengths_above(path):
                above = path[:length]
                here = self._recursive.shards[hash(above) % _SHARDS].get(above)
                if here is not None:
                    self._hear(_BELOW, above, here, groups)
        return groups

    def _hear(
        self, event: int, path: bytes, here: int | dict[int, None], groups: list[WatcherGroup]
    ) -> None:
        known = self._groups.get(path) if self._groups else None
        group = None if known is None else known.get(event)
        if group is None:
            numbers = [here] if isinstance(here, int) else list(here)
            group = WatcherGroup(path)
            if len(numbers) > self.few_watchers:
                group.is_large = True
                self._groups.setdefault(path, {})[event] = group  # kept until a watch is consumed
            for number in numbers:
                own = self._by_number.get(number)
                if own is not None and (heard := own.kinds[path] & TRIGGERED_BY[event]):
                    group.watchers.append(own.watcher)
                    if heard & _ONE_SHOT:
                        group.used_up[own.watcher] = heard & _ONE_SHOT
                        self._take_away(own, path, heard & _ONE_SHOT)
        if group.watchers:
            groups.append(group)

    def _lengths_above(self, path: bytes) -> list[int]:
        """Return the lengths of the ancestors that may have a recursive watch, longest first.

        It scans the watched lengths or the ancestors, whichever are fewer.
        """
        watched = self._recursive_lengths
        if len(watched) <= path.count(b"/"):
            size = len(path)
            lengths = [at for at in watched if 1 < at < size and path[at] == _SLASH]
            lengths.sort(reverse=True)
        else:
            lengths = []
            at = path.rfind(b"/")
            while at > 0:
                if at in watched:
                    lengths.append(at)
                at = path.rfind(b"/", 0, at)
        if len(ROOT) in watched:
            lengths.append(len(ROOT))
        return lengths

    def _take_away(self, own: _Watches, path: bytes, named: int) -> None:
        if self._groups:
            self._groups.pop(path, None)
        kinds = own.kinds[path]
        left = kinds & ~named
        freed_bytes = _cost(path, kinds) - (_cost(path, left) if left else 0)
        own.spent_bytes -= freed_bytes
        self.spent_bytes -= freed_bytes
        self._unlist(own.number, path, kinds, left)
        if left:
            own.kinds[path] = left
            return
        self.count -= 1
        del own.kinds[path]
        if own.kinds:
            own.kinds = _compact(own.kinds)
        else:
            del self._by_watcher[own.watcher]
            del self._by_number[own.number]

    def _unlist(self, number: int, path: bytes, kinds: int, left: int) -> None:
        if not left:
            self._all.remove(path, number)
        if kinds & ~left & _RECURSIVE:
            self._recursive.remove(path, number)
            self._recursive_lengths[len(path)] -= 1
            if not self._recursive_lengths[len(path)]:
                del self._recursive_lengths[len(path)]
