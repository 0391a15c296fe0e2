"""Layouts: how coord and other client libraries name the znodes that queue for a lock.

Such a znode is a *contender*. Its name has a *marker*, a random id by which its client finds it
again, and ends with a sequence number. Programs that use the same layout, recipe and path contend
with each other, whatever their library:

| layout | lock | read/write lock | semaphore | election |
| --- | --- | --- | --- | --- |
| kazoo | Lock | ReadLock, WriteLock | Semaphore | Election |
| curator | InterProcessMutex | InterProcessReadWriteLock | InterProcessSemaphoreV2 | LeaderLatch |
| zk (go-zookeeper) | Lock | - | - | - |

In our own layout a contender has one znode for coord's clients, and a twin znode for each other
library. In an election it has two twins for Curator: for LeaderLatch, and for LeaderSelector,
which is a lock. One multi creates them all, so every library sees the same order. Those libraries
and we therefore exclude each other without any setting, except in semaphores. In every layout, we
wait for the contenders of all libraries.

The twins must exist before a client of another library arrives. Such a client creates its znode
and enters if it sees no name that it knows ahead, so a twin created later would be too late.
Nothing keeps other libraries away from a path, so every contender needs twins. One name cannot
serve all: before the number, coord expects the session and a dash, kazoo `__lock__`, and Curator
`lock-`.

Each of Curator's recipes sorts the names by what follows its own *tag*, such as `lock-`. Our twin
ends with one tag and the number. It has the tags of the other recipes further left, each followed
by a dash, which sorts before every number. So those recipes take the twin for the first of the
queue. That is right for all their contenders that come later. If one of them is ahead, we join
again with an *exact* twin for each recipe.

kazoo skips names that it does not know, and Curator sorts them by the whole name. The Lock of
go-zookeeper returns an error on them, and leaves its znode until its session ends.
"""

import re
from collections.abc import Iterable, Mapping
from functools import partial
from types import MappingProxyType
from typing import Final, Literal, NamedTuple

from coord.base.lazy import lazy_pattern
from coord.base.wire.locks.names import (
    CURATOR_TAGS,
    LOCK_SIGN,
    NUMBER,
    OURS,
    Contender,
    Kind,
    may_be_go,
    sort_names,
)
from coord.client._process.lineage import new_hold_marker

LayoutName = Literal["coord", "kazoo", "curator", "zk"]
"""How contenders name their znodes, and so with which libraries they contend: see `Client.lock`.

    async with zk.lock("/locks/nightly", layout="curator") as held:
        await work(held.token)
"""

_SESSION_BITS: Final = (1 << 64) - 1

_PLAIN = "c002d001"
"""Begins our markers in the layouts of kazoo and Curator."""


class Layout(NamedTuple):
    """How the contenders of one library are named."""

    prefixes: Mapping[Kind, str]
    """The name before the sequence number; {marker} and {session} are filled in."""
    pattern: re.Pattern[str]
    """Captures the tag, which is the part of a name that tells the kind, and the number."""
    tags: Mapping[str, Kind]
    dashes: bool
    container: bool
    """Whether the servers delete the parent once the last contender has gone."""
    twins: Mapping[Kind, tuple[str, ...]] = MappingProxyType({})
    """What follows marker and session in each twin. Other libraries see the contender by these."""
    sign: str = ""
    """The hexadecimal digits with which its markers begin."""

    def contenders(self, names: Iterable[str]) -> list[Contender]:
        """Return the contenders that this layout's library sees, in their order."""
        if self.twins:
            return sort_names(names)[0]
        found = ((self.pattern.search(name), name) for name in names)
        return sorted(Contender(int(it[2]), name, self.tags[it[1]]) for it, name in found if it)

    def paths(self, parent: str, kind: Kind, marker: str, session_id: int) -> list[str]:
        """Return the prefixes of the paths of a contender's znode and of its twins."""
        before, _, after = self.prefixes[kind].partition("{marker}")
        stem = f"{parent}/{before}{marker}"
        if not after.startswith("-{session}"):
            return [stem + after]
        stem = f"{stem}-{(session_id & _SESSION_BITS).to_bytes(8).hex()}"
        return [stem + each for each in (after[len("-{session}") :], *self.twins.get(kind, ()))]

    def marker(self) -> str:
        """Return a new unique marker."""
        return self.sign + new_hold_marker(dashes=self.dashes)[len(self.sign) :]

    def misleads(self, kind: Kind, ahead: Iterable[Contender]) -> bool:
        """Whether one of these contenders would take a twin of ours for the first of all."""
        twins = self.twins.get(kind, ())
        first = [tag for tag in _SORTED_BY if any(f"{tag}-" in twin for twin in twins)]
        tags = tuple(tag for each in first for tag in _SORTED_BY[each])
        names = (each.name for each in ahead if not may_be_go(each.name))
        return any(name.rstrip("0123456789").endswith(tags) for name in names)

    def exact(self) -> Layout:
        """Return the layout with a separate twin for each of Curator's recipes."""
        return self._replace(twins=_EXACT.twins)


_SORTED_BY = {"lock-": ("lock-",), "latch-": ("latch-",), "__WRIT__": ("__WRIT__", "__READ__")}
"""A tag in a twin -> the tags of Curator's contenders that sort the twin by it."""

_LEAVES_NOTHING = lazy_pattern(f"{OURS}|(_c_)?({LOCK_SIGN}|{_PLAIN})")


def leaves_nothing(contender: Contender) -> bool:
    """Whether a contender is this library's, whose deletion leaves nothing that holds the lock."""
    return _LEAVES_NOTHING.match(contender.name) is not None


_COORD = Layout(
    {
        "write": "{marker}-{session}-",
        "read": "{marker}-{session}-read-",
        "upgrade": "{marker}-{session}-upgrade-",
    },
    lazy_pattern(f"^{OURS}-(|read-|upgrade-)" + NUMBER),
    {"": "write", "read-": "read", "upgrade-": "upgrade"},
    dashes=False,
    container=True,
)


def _known_as(endings: Mapping[Kind, tuple[str, ...]]) -> Layout:
    """Return our own layout with twins, which end as the names of kazoo and of Curator do."""
    # Curator sorts a name that it does not know against the bare numbers of its own contenders. Our
    # twins must come last there, so they begin with a letter. A name such as "00a..." would come
    # before 0100000000, and two clients would wait for each other.
    return _COORD._replace(twins=endings, sign=LOCK_SIGN)


def _theirs(prefix: str, tags: Mapping[str, Kind], *, is_curator: bool = False) -> Layout:
    """Return the layout of another library: a name is the prefix, a tag and the number.

    If several tags mean one kind, we write the first. Only Curator's parents are containers: kazoo
    creates the parent once and then relies on it.
    """
    prefixes = {kind: prefix + tag for tag, kind in reversed([*tags.items()])}
    pattern = lazy_pattern(f"({'|'.join(tags)}){NUMBER}")
    return Layout(prefixes, pattern, tags, dashes=is_curator, container=is_curator, sign=_PLAIN)


_curators = partial(_theirs, "_c_{marker}-", is_curator=True)

LOCKS: dict[LayoutName, Layout] = {
    "coord": _known_as({"write": ("__lock__", "-__WRIT__-latch--lock-")}),
    "kazoo": _theirs("{marker}", {"__lock__": "write"}),
    "curator": _curators({"lock-": "write"}),
    # go-zookeeper takes Curator's and kazoo's names for contenders too.
    "zk": _theirs("_c_{marker}-", {"lock-": "write", "__": "write"})._replace(sign=LOCK_SIGN),
}

LEASE_DOOR = LOCKS["kazoo"]._replace(sign="c002d002")
"""The lock under which a lease begins, here as in kazoo. It leaves the lease behind."""

_WRITER = ("__lock__", "-latch--lock--__WRIT__")
_READER = ("__rlock__", "-latch--lock--__READ__")
_EXACT_WRITER = ("__lock__", "-latch-", "-lock-", "-__WRIT__")
_EXACT_READER = ("__rlock__", "-latch-", "-lock-", "-__READ__")
_EXACT = _known_as({"write": _EXACT_WRITER, "read": _EXACT_READER, "upgrade": _EXACT_WRITER})

SHARED: dict[LayoutName, Layout] = {
    "coord": _known_as({"write": _WRITER, "read": _READER, "upgrade": _WRITER}),
    "kazoo": _theirs(
        "{marker}", {"__lock__": "write", "__rlock__": "read", "-up__lock__": "upgrade"}
    ),
    "curator": _curators({"__WRIT__": "write", "__READ__": "read", "up-__WRIT__": "upgrade"}),
}
ELECTIONS: dict[LayoutName, Layout] = {
    "coord": _known_as({"write": ("__lock__", "-latch-", "-__WRIT__-lock-")}),
    "kazoo": LOCKS["kazoo"],
    "curator": _curators({"latch-": "write"}),
}

SEEN: dict[LayoutName, Layout] = {
    **LOCKS,
    "kazoo": SHARED["kazoo"],
    "curator": _curators(CURATOR_TAGS),
}
"""The layouts by which `describe_lock` parses contenders of every kind."""


class SemaphoreLayout(NamedTuple):
    """The paths of a semaphore in one library; {path} is filled in."""

    library: LayoutName
    door: str
    """The lock that admits clients to the permits one by one."""
    door_layout: Layout
    permits: str
    prefix: str
    """The name of a permit; {marker} and {session} are filled in."""
    sequential: bool
    stores_limit: bool
    """Whether the data at the path are the limit. Otherwise each client passes its own."""
    twin: str | None = None
    """A child of the path for each permit; {name} is filled in. kazoo's semaphore counts it, and
    the locks of kazoo and Curator take it for the first of their queue."""

    def name(self, marker: str, session_id: int) -> str:
        """Return the name of a permit, without the number that the servers may append."""
        return self.prefix.format(marker=marker, session=session_id & _SESSION_BITS)


SEMAPHORES: dict[LayoutName, SemaphoreLayout] = {
    "coord": SemaphoreLayout(
        library="coord",
        door="{path}/door",
        door_layout=_COORD,
        permits="{path}/permits",
        prefix="{marker}-{session:016x}-",
        sequential=True,
        stores_limit=True,
        twin="{name}permit-__WRIT__-latch--lock--__lock__0000000000",
    ),
    "kazoo": SemaphoreLayout(
        library="kazoo",
        door="{path}-__lock__",
        door_layout=LOCKS["kazoo"],
        permits="{path}",
        prefix="{marker}",
        sequential=False,
        stores_limit=True,
    ),
    "curator": SemaphoreLayout(
        library="curator",
        door="{path}/locks",
        door_layout=LOCKS["curator"],
        permits="{path}/leases",
        prefix="_c_{marker}-lease-",
        sequential=True,
        stores_limit=False,
    ),
}


def layout_of[AnyLayout: (Layout, SemaphoreLayout)](
    table: Mapping[LayoutName, AnyLayout], name: LayoutName, what: str
) -> AnyLayout:
    """Return a layout; raise ValueError if that library has no such recipe."""
    if name not in table:
        raise ValueError(
            f"layout must be one of {', '.join(sorted(table))} for this {what}, not {name!r}"
        )
    return table[name]
