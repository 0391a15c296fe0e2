"""The results of reads: a Stat, a znode, and a subtree at one moment."""

import datetime
import os
import struct
import weakref
from collections.abc import Iterable, Iterator, Mapping
from itertools import filterfalse
from operator import attrgetter, methodcaller
from typing import NamedTuple, Self

from coord.base.jute import DecodeError
from coord.base.lazy import lazy_pattern
from coord.base.wire import records

_STAT = struct.Struct(">qqqqiiiqiiq")
_STAT_BYTES = _STAT.size
_unpack_stat = _STAT.unpack_from
_unpack_length = struct.Struct(">i").unpack_from

_MARK_NAME = lazy_pattern("op-once-[0-9a-f]{32}")

_EPOCH = datetime.datetime(1970, 1, 1, tzinfo=datetime.UTC)


class Stat(NamedTuple):
    """A znode's metadata.

    stat = await zk.exists("/a")
    print(stat.version, stat.mtime.isoformat(), stat.mtime - stat.ctime)
    """

    czxid: int
    """zxid of its creation."""
    mzxid: int
    """zxid of the last change of its data."""
    ctime_ms: int
    """Time of its creation: milliseconds since 1970."""
    mtime_ms: int
    """Time of the last change of its data: milliseconds since 1970."""
    version: int
    """Number of changes of its data."""
    cversion: int
    """Number of children created and deleted."""
    aversion: int
    """Number of changes of its ACL."""
    ephemeral_owner: int
    """Session that owns an ephemeral znode; 0 for all others."""
    data_length: int
    """Length of its data in bytes."""
    num_children: int
    """Number of its children."""
    pzxid: int
    """zxid of the last creation or deletion of a child."""

    @property
    def ctime(self) -> datetime.datetime:
        """Time of its creation, by the leader's clock."""
        return _EPOCH + datetime.timedelta(milliseconds=self.ctime_ms)

    @property
    def mtime(self) -> datetime.datetime:
        """Time of the last change of its data, by the leader's clock."""
        return _EPOCH + datetime.timedelta(milliseconds=self.mtime_ms)


_fields_of = attrgetter(*(name.removesuffix("_ms") for name in Stat._fields))
"""Reads the fields of the wire's record, whose names for the times lack the "_ms"."""


def writing(stat: Stat) -> tuple[int, int, int]:
    """Return a key that changes with each write of the data.

    Versions restart in a znode that was created again, and zxids restart in a new ensemble.
    """
    return stat.czxid, stat.mzxid, stat.mtime_ms


class Znode(NamedTuple):
    """A znode as it was at one moment.

    data, stat = await zk.get("/a")
    print(data, stat.version)
    """

    data: bytes
    """Its data; b"" also where the znode holds null."""
    stat: Stat
    """Its metadata."""


def stat_of(stat: records.StatRecord) -> Stat:
    """Convert the wire's record."""
    return Stat._make(_fields_of(stat))


def read_stat(body: bytes) -> Stat:
    """Return the Stat that is the body of a reply. Raises DecodeError for other bytes."""
    try:
        return Stat._make(_unpack_stat(body))
    except struct.error as error:
        raise DecodeError(
            f"the server sent a Stat of {len(body)} bytes instead of {_STAT_BYTES}: check that it"
            " is a ZooKeeper or coord server, and report this bug if it is"
        ) from error


def read_znode(body: bytes) -> Znode:
    """Return the znode that is the body of a reply. Raises DecodeError for other bytes."""
    end = len(body) - _STAT_BYTES
    if end >= 4:
        (length,) = _unpack_length(body)
        if length == end - 4 or (length, end) == (-1, 4):  # -1: null
            return Znode(body[4:end], Stat._make(_unpack_stat(body, end)))
    raise DecodeError(
        f"the server's reply of {len(body)} bytes is not a znode's data and Stat: check that it is"
        " a ZooKeeper or coord server, and report this bug if it is"
    )


def stat_ending(body: bytes) -> Stat:
    """Return the Stat at the end of a reply, such as a listing, without decoding the rest."""
    return read_stat(body[-_STAT_BYTES:])


# Subtrees. Their paths are relative to the subtree's root, which is "/", as with a chroot.


def parent_of(path: str) -> str:
    """Return the path of the parent; "/" for the root itself."""
    return path.rpartition("/")[0] or "/"


def child_of(path: str, name: str) -> str:
    """Return the path of a child."""
    return f"/{name}" if path == "/" else f"{path}/{name}"


MARK = "op-once-"
"""Begins the name of a *mark*, a short-lived child by which an update is applied exactly once."""


def is_mark(path: str) -> bool:
    """Whether a path or a name is that of a mark, which watches hide."""
    return MARK in path and _MARK_NAME.fullmatch(path.rpartition("/")[2]) is not None


_VARIANT = dict(zip("0123456789abcdef", "89ab" * 4, strict=True))


def new_marker(*, dashes: bool = False) -> str:
    """Return a random UUID as text, for a unique name. The module `uuid` is slow to import."""
    digits = os.urandom(16).hex()
    it = f"{digits[:12]}4{digits[13:16]}{_VARIANT[digits[16]]}{digits[17:]}"
    return f"{it[:8]}-{it[8:12]}-{it[12:16]}-{it[16:20]}-{it[20:]}" if dashes else it


KEPT_STATES_MAX = 100
"""Each change is recorded in every kept state. With more states, a copy is cheaper."""

UNDO_SHARE = 8
"""A copy is also cheaper once the kept states record a change for one in so many znodes."""


class Undo:
    """What later changes have replaced in one state of a `Nodes`.

    Other threads read it without a lock. So it only grows, and gets each entry before the `Nodes`
    changes. A reader looks at the `Nodes` first, and here second.
    """

    __slots__ = ("__weakref__", "names", "znodes")

    def __init__(self) -> None:
        self.znodes: dict[str, Znode | None] = {}
        """Each changed znode as the state had it; None if it was missing."""
        self.names: dict[str, set[str]] = {}
        """For each parent's path, the children that have been created or deleted."""

    def record(self, path: str, old: Znode | None, new: Znode | None) -> None:
        """Take note of a change that is about to be made."""
        self.znodes.setdefault(path, old)
        if (old is None or new is None) and path != "/":
            self.names.setdefault(parent_of(path), set()).add(path.rpartition("/")[2])


class Nodes:
    """The znodes of a subtree and the names of their children, kept together."""

    __slots__ = ("_earlier", "names", "undo", "znodes")

    def __init__(self) -> None:
        self.znodes: dict[str, Znode] = {}
        self.names: dict[str, set[str]] = {}
        """For each parent's path, the names of its children in `znodes`. No set is empty."""
        self.undo = Undo()
        """That of the present state. Each `Tree` refers to that of its own state."""
        self._earlier: list[weakref.ref[Undo]] = []

    def updated(self, changes: Mapping[str, Znode | None]) -> Nodes:
        """Put these znodes, and remove those that are None. No `Tree` changes.

        Returns this object, or a copy if the trees' records would cost more than that.
        """
        earlier = [*self._earlier, weakref.ref(self.undo)]
        self.undo = Undo()
        kept = [undo for each in earlier if (undo := each()) is not None]
        records = sum(len(undo.znodes) + len(changes) for undo in kept)
        nodes = self
        if len(kept) > KEPT_STATES_MAX or records * UNDO_SHARE > len(self.znodes):
            nodes, kept = self.copy(), []
        self._earlier = [*map(weakref.ref, kept)]
        for path, znode in changes.items():
            for undo in kept:
                undo.record(path, self.znodes.get(path), znode)
            if znode is None:
                nodes.remove(path)
            else:
                nodes.put(path, znode)
        return nodes

    def put(self, path: str, znode: Znode) -> None:
        """Add a znode, or replace it."""
        if path not in self.znodes and path != "/":
            self.names.setdefault(parent_of(path), set()).add(path.rpartition("/")[2])
        self.znodes[path] = znode

    def remove(self, path: str) -> None:
        """Remove a znode, if it is here."""
        if self.znodes.pop(path, None) is None or path == "/":
            return
        parent = parent_of(path)
        names = self.names[parent]
        names.discard(path.rpartition("/")[2])
        if not names:
            del self.names[parent]

    def copy(self) -> Nodes:
        """Return another with the same content."""
        other = Nodes()
        other.znodes = self.znodes.copy()
        other.names = {path: names.copy() for path, names in self.names.items()}
        return other


class Tree(Mapping[str, Znode]):
    """The znodes of a subtree as they all were at one moment; empty while there is no root.

    Its root is "/". It is immutable, and shares its unchanged znodes with later states.

        with cache.snapshot() as tree:
            primary = tree["/primary"].data
            others = [tree[f"/replicas/{name}"].data for name in tree.children("/replicas")]
    """

    __slots__ = ("__weakref__", "_length", "_nodes", "_undo", "zxid")

    def __init__(self, nodes: Nodes, zxid: int) -> None:
        self._nodes = nodes
        self._undo = nodes.undo
        self._length = len(nodes.znodes)
        self.zxid = zxid
        """The zxid of the moment: all changes up to this one are in here, and none after it."""

    def __getitem__(self, path: str) -> Znode:
        znode = self._nodes.znodes.get(path)
        if path in self._undo.znodes:
            znode = self._undo.znodes[path]
        if znode is None:
            raise KeyError(path)
        return znode

    def __iter__(self) -> Iterator[str]:
        """Iterate over the paths, sorted: a parent comes before its children."""
        paths = sorted(self._nodes.znodes)
        if self._undo.znodes:
            changed = {*self._undo.znodes}
            paths = _corrected(paths, changed, filter(self._undo.znodes.get, changed))
        return iter(paths)

    def __len__(self) -> int:
        return self._length

    def __reduce__(self) -> tuple[object, ...]:
        """Pickle or copy this state alone, while another thread may change the shared znodes."""
        return methodcaller("_of", dict(self), self.zxid), (Tree,)  # names no inner module

    @classmethod
    def _of(cls, znodes: Mapping[str, Znode], zxid: int) -> Self:
        return cls(Nodes().updated(znodes), zxid)

    def __repr__(self) -> str:
        return f"<Tree of {len(self)} znodes at zxid {self.zxid:#x}>"

    def children(self, path: str = "/") -> list[str]:
        """Return the sorted names of the children of `path`; [] if that znode is missing."""
        names = sorted(self._nodes.names.get(path, ()))
        if path not in self._undo.names:
            return names
        changed = {*self._undo.names[path]}
        had = (name for name in changed if self._undo.znodes[child_of(path, name)])
        return _corrected(names, changed, had)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, exc_type: object, exc: object, traceback: object) -> None:
        """Do nothing: a tree lives as long as it is referenced."""


def _corrected(present: list[str], changed: set[str], had: Iterable[str]) -> list[str]:
    """Return a sorted listing as it was. Of the `changed` entries, it `had` only some."""
    return sorted([*filterfalse(changed.__contains__, present), *had])
