"""Decides what to read so that a copy of a subtree always shows one moment. It does no I/O.

A watch event names a changed znode but not its new content, so the client must read the znode.
Meanwhile other znodes change. The mirror *publishes* a state, that is, shows it to the program,
only if the servers' tree once was exactly so. It relies on the order on the wire: a server sends
the event of a change before any reply that shows this change or a later one. Hence:

1. What a reply says of a znode stays true until an event names the znode.
2. The reply to a read includes the change of every event that arrived while the read was in flight.
3. After a reply that leaves nothing to read, the copy equals the server's tree at that reply. This
   is not so after an event, which may be one of several from a transaction.

The mirror reads in passes: a pass reads everything that was needed when it began. If changes come
faster than passes, case 3 never occurs. So the mirror keeps a *cut*: the state at the end of a
pass, which is known except for the znodes that changed during the pass.

4. The next pass reads those znodes, and the completed cut is published. But if one of them changes
   again before it is read, its state in the cut is lost: the cut is *spoiled*. An event tells of
   that. A one-time watch that has fired sends none, so there the zxids in the Stat tell.
5. A znode that has spoiled a cut is *hot*. Every pass reads it last, for as long as it keeps
   changing, so that the next cut does not lack it.
6. That does not help with new names, such as the contenders of a busy lock, which may be gone
   before any read arrives. So once two passes in a row have published nothing, a cut *omits* a new
   znode that changes again before it is read, with all below it. It does so only if the omission
   splits no transaction that sets or deletes znodes, or if the name is sequential.
7. Otherwise the mirror prefers an old state to a mixed one, and `starved` says so.

After a lost connection the mirror *visits* all znodes: it reads them again from the root down. It
reads a znode's data again only if the Stat shows that they have changed.
"""

import enum
from collections.abc import Callable, Collection, Sequence
from typing import NamedTuple

from coord.base.frozen import define
from coord.base.lazy import lazy_pattern
from coord.base.wire.numbers import EventType
from coord.client._base.znodes import (
    Nodes,
    Stat,
    Tree,
    Znode,
    child_of,
    is_mark,
    parent_of,
    writing,
)
from coord.client._watches.census import Census

NEEDS_MAX = 10_000
"""If the waiting reads outnumber the znodes by more than this, a new visit replaces them."""

PATIENCE = 2
"""The passes without a state after which a cut may omit new znodes (rule 6)."""

FEW_FOLDERS = 32
"""With at most this many folders, the mirror lists them all after a change to find unreadable
znodes. With more, it first compares the server's count of znodes with its own."""

_SEQUENTIAL = lazy_pattern(r"0\d{9}$")


def is_sequential(path: str) -> bool:
    """Whether a name ends in a sequence number, as those of contenders and entries of queues do."""
    return _SEQUENTIAL.search(path) is not None


class Sight(NamedTuple):
    """What a mirror leaves out."""

    hides: Callable[[str], bool] = is_mark
    """Selects the paths that no state has."""
    may_omit: Callable[[str, bool], bool] = lambda path, is_alone: is_alone or is_sequential(path)
    """Selects new znodes for rule 6, by path and by whether their transaction only created."""
    relists: bool = False
    """Whether to look for new unreadable znodes after a change, because no event names them."""


USUAL = Sight()
EVERYTHING = Sight(lambda _path: False, lambda _path, _is_alone: False)


class Need(enum.IntEnum):
    """What must be read of a znode."""

    STAT = 1
    DATA = 2
    """Its data and its Stat."""
    NAMES = 3
    """The names of its children, and its Stat."""
    COUNT = 4
    """The number of the znode's descendants: see `census`."""


class ZnodeRead(NamedTuple):
    """One read that the mirror needs."""

    need: Need
    path: str


@define
class Cut:
    """The state at the end of a pass, as far as it is known."""

    zxid: int
    news: dict[str, Znode | None]
    """The differences from the published state; None for a missing znode."""
    is_whole: bool
    """Whether `news` is the whole state, and not just the differences."""
    heard: int
    omissible: set[str]
    """The new znodes that it may omit."""
    omitted: set[str]


class Mirror:
    """A copy of a subtree. The caller sends its reads, and reports replies and events in order."""

    def __init__(
        self, *, is_deep: bool, has_data: bool, hidden: str | None = None, sight: Sight = USUAL
    ) -> None:
        self.published = 0
        """The number of published states that differ from the one before; 0 before the first."""
        self.zxid = 0
        """The zxid up to which the published state has all changes."""
        self.heard = 0
        """How many events have arrived."""
        self.included = 0
        """How many of these events the published state includes."""
        self.changed: set[str] | None = None
        """A caller puts a set here to collect the paths in which the published states differ."""
        self.is_piecemeal = False
        """Whether each read sets a one-time watch, because the server has no recursive ones."""
        self.era = 0
        """Counts the restarts. Replies to reads of an earlier era are ignored."""
        self.unreadable: set[str] = set()
        """The caller's record of the znodes below the root that the client may not read."""
        self.passes = 0
        """How many passes have ended."""
        self.relists = sight.relists
        """Whether to search for new unreadable znodes after each change. A caller turns this off
        once it has another way to detect them."""
        self._sight = sight
        self._generation = 0  # a seqlock: odd while the published state is being changed
        self._is_deep = is_deep
        self._has_data = has_data
        self._hidden = hidden
        self.nodes = Nodes()
        """The znodes of the published state. They change with each publication."""
        self.rest()

    def rest(self) -> None:
        """Forget all reads, because the watch is lost. The published state stays."""
        self.era += 1
        self._is_watching = False
        self._is_visiting = False
        self.is_visited = False
        """Whether a state was published since `begin`."""
        self._needs: dict[ZnodeRead, None] = {}  # the next pass, in order
        self._due: dict[ZnodeRead, None] = {}  # this pass; the next read is last
        self._flying: set[ZnodeRead] = set()  # sent and not answered
        self._news: dict[str, Znode | None] = {}
        self._is_whole = False
        self._visited: set[str] = set()
        self._unexplored: set[str] = set()  # found by a listing, so no event names their children
        self._cut: Cut | None = None
        self._open: set[ZnodeRead] = set()  # the reads that the cut lacks
        self._hot: set[ZnodeRead] = set()
        self._named: set[ZnodeRead] = set()  # the hot reads that events named in this pass
        self._omissible: set[str] = set()  # of the next cut
        self._transaction = -1  # the zxid of the last event
        self._created: list[str] | None = None  # by that transaction; None: it did more than that
        self._is_relisted = False  # since the last reply
        self._census = Census() if self._sight.relists else None
        # Whether this pass has requested all listings since the last count.
        self._is_listing_all = False
        self.starved = 0
        """How many passes in a row have published nothing."""

    def begin(self) -> None:
        """Visit all znodes. From now on the caller reports every change."""
        self.rest()
        self.unreadable.clear()
        self._is_watching = self._is_visiting = self._is_whole = True
        self._visit("/")

    @property
    def is_current(self) -> bool:
        """Whether the published state has every change that was reported."""
        return self._is_watching and not (self._needs or self._due or self._flying)

    @property
    def has_reads(self) -> bool:
        """Whether a read can be sent now."""
        return bool(self._due) or (bool(self._needs) and not self._flying)

    @property
    def flying(self) -> int:
        """How many reads are in flight."""
        return len(self._flying)

    def tree(self) -> Tree:
        """Return the published state."""
        return Tree(self.nodes, self.zxid)

    def glance(self) -> tuple[Tree, int] | None:
        """Return the published state and its number in any thread; None while it changes."""
        generation = self._generation
        published = self.published
        tree = self.tree()
        return (tree, published) if generation == self._generation and generation % 2 == 0 else None

    def contradicts(self, path: str, stat: Stat | None) -> bool:
        """Whether a reply shows a change of a znode that no event has told of."""
        if not self.is_visited or self._is_asked(path):
            return False
        known = self._known(path)
        return stat != (None if known is None else known.stat)

    def lacks_children(self, path: str, stat: Stat) -> bool:
        """Whether a znode has children that neither an event nor a listing has named."""
        if not self._is_deep or not self.is_visited or self._census is not None:
            return False
        unknown = stat.num_children - len(self.nodes.names.get(path, ()))
        if unknown <= 0:
            return False
        named = {*self.unreadable, *self._news, *(self._cut.news if self._cut else ())}
        named.update(read.path for read in (*self._needs, *self._due, *self._flying))
        named.add(self._hidden or "/")
        return unknown > sum(each != "/" and parent_of(each) == path for each in named)

    def explore(self, path: str) -> None:
        """List a znode, and read its unknown children with all that is below them."""
        self._ask(Need.NAMES, path)

    def next_read(self) -> ZnodeRead | None:
        """Return the next read, or None for now. Send the reads in order, on one connection."""
        if not self._due and not self._flying and self._needs:
            # Hot reads come last, so that little can change before the pass ends.
            hot = self._hot if self._cut is not None else ()
            self._due = {**dict.fromkeys(sorted(hot)), **self._needs}
            self._needs.clear()
        if not self._due:
            return None
        read, _ = self._due.popitem()
        self._flying.add(read)
        return read

    # Replies.

    def found(
        self,
        read: ZnodeRead,
        zxid: int,
        stat: Stat,
        data: bytes | None,
        names: Sequence[str] | None,
    ) -> None:
        """Take a reply for an existing znode. Parts that the read did not ask for are None."""
        known = self._known(read.path)
        znode = self._znode(read.path, stat, data)
        if znode is None:
            self._hear(read.path, Need.DATA)
        else:
            self._put(read, znode)
        if self._census is not None:
            self._compare(self._census, read.path, stat, names)
        if names is not None:
            self._find_children(read.path, names)
        elif self.is_piecemeal:
            if known is None or known.stat.czxid != stat.czxid:
                self._ask(Need.NAMES, read.path)  # a new znode has no child watch yet
        elif self._is_visiting and self._is_deep and stat.num_children:
            self._visit_with(Need.NAMES, read.path)
        elif read.path in self._unexplored and stat.num_children:
            self._spoil()  # the cut lacks its children
            self.explore(read.path)
        self._unexplored.discard(read.path)
        self._answered(read, zxid)

    def missing(self, read: ZnodeRead, zxid: int) -> None:
        """Take a reply for a znode that is missing, or that the client may not read."""
        self._put(read, None)
        self._unexplored.discard(read.path)
        census = self._census
        if census is not None and read.path not in self.unreadable and census.remove(read.path):
            self._list_all(census)
        if self.is_piecemeal and read.path == "/" and read.need != Need.STAT:
            self._ask(Need.STAT, "/")  # only `exists` sets a watch on a missing znode
        self._answered(read, zxid)

    def refused(self, read: ZnodeRead, zxid: int) -> None:
        """Take the reply of a server that was too busy to answer."""
        self._flying.discard(read)
        self._spoil()
        self._hear(read.path, read.need)
        self._answered(read, zxid)

    def counted(self, read: ZnodeRead, zxid: int, total: int) -> None:
        """Handle the server's count of znodes: list the folders that may have changed unnoticed."""
        census = self._census
        assert census is not None, "only a mirror with a census asks for a count"
        self._open.discard(read)
        self._is_listing_all = False
        if total == census.total:
            self._list_now({parent_of(path) for path in (*self.unreadable, *census.hidden)})
        else:
            self._list_all(census)
        self._answered(read, zxid)

    def _compare(self, census: Census, path: str, stat: Stat, names: Sequence[str] | None) -> None:
        if not stat.data_length and not stat.ephemeral_owner:
            census.folders.setdefault(path, set())
        if names is not None:
            if census.take_listing(path, names):
                self._list_all(census)
        elif not self._is_visiting and stat.num_children != len(census.folders.get(path, ())):
            self._list_now([path])  # it has children that we do not know, or has lost some

    def _list_all(self, census: Census) -> None:
        if not (self._is_listing_all or self._is_visiting or self.is_piecemeal):
            self._is_listing_all = True
            self._list_now(census.folders)

    def _list_now(self, folders: Collection[str]) -> None:
        """Request listings of these folders, which must arrive before a state is published."""
        for folder in sorted(folders):
            read = ZnodeRead(Need.NAMES, folder)
            if read not in self._flying and self._known(folder) is not None:
                self._due[read] = None

    def _znode(self, path: str, stat: Stat, data: bytes | None) -> Znode | None:
        if not self._has_data:
            return Znode(b"", stat)
        if data is not None:
            return Znode(data, stat)
        held = self._known(path)
        if held is None and self._is_visiting:
            held = self.nodes.znodes.get(path)
        if held is None or writing(held.stat) != writing(stat):
            return None
        return Znode(held.data, stat)

    def _known(self, path: str) -> Znode | None:
        if path in self._news:
            return self._news[path]
        if self._cut is not None and path in self._cut.news:
            return self._cut.news[path]
        if self._is_whole or (self._cut is not None and self._cut.is_whole):
            return None
        return self.nodes.znodes.get(path)

    def _put(self, read: ZnodeRead, znode: Znode | None) -> None:
        if self._cut is not None and self.is_piecemeal and read in self._open:
            stat = None if znode is None else znode.stat
            if stat is None or max(stat.czxid, stat.mzxid, stat.pzxid) > self._cut.zxid:
                self._spoil()
        if self._cut is not None and read in self._open:
            self._open.discard(read)
            self._cut.news[read.path] = znode
        else:
            self._news[read.path] = znode

    def _find_children(self, parent: str, names: Sequence[str]) -> None:
        for name in sorted(names):
            path = child_of(parent, name)
            if self._is_hidden(path):
                if self._census is not None:
                    self._census.hidden.add(path)
                continue
            if self._is_visiting:
                if path not in self._visited:
                    self._visit(path)
            elif path in self.unreadable:
                continue
            elif self._known(path) is None and not self._is_asked(path):
                self._spoil()  # the cut lacks this child
                if self._census is None:  # which lists every folder by itself
                    self._unexplored.add(path)
                self._visit(path)

    def _visit(self, path: str) -> None:
        self._visited.add(path)
        if not self._is_deep:
            self._visit_with(Need.DATA if self._has_data else Need.STAT, path)
            return
        is_held = not self._has_data or (self._is_visiting and path in self.nodes.znodes)
        if self.is_piecemeal:
            self._visit_with(Need.STAT if is_held else Need.DATA, path)
            self._visit_with(Need.NAMES, path)
        elif is_held:
            self._visit_with(Need.NAMES, path)
        else:
            self._visit_with(Need.DATA, path)  # the Stat in the reply tells whether it has children

    def _visit_with(self, need: Need, path: str) -> None:
        if self._is_visiting:
            self._due[ZnodeRead(need, path)] = None
        else:
            self._ask(need, path)

    def _answered(self, read: ZnodeRead, zxid: int) -> None:
        self._flying.discard(read)
        self._is_relisted = False
        if self._flying or self._due:
            return
        self.passes += 1
        self.starved += 1
        if not self._needs:
            self._spoil()  # the newer state replaces the cut
            self._publish(Cut(zxid, self._news, self._is_whole, self.heard, set(), set()))
            self._hot.clear()
        else:
            if self._cut is not None:
                assert not self._open, (
                    "the mirror of a subtree still lacks znodes after a pass that no change"
                    " disturbed (rule 4): report this bug in coord"
                )
                self._publish(self._cut)
            omissible = self._omissible if self.starved >= PATIENCE else set()
            self._cut = Cut(zxid, self._news, self._is_whole, self.heard, omissible, set())
            self._open = set(self._needs)
            self._hot &= self._named
        self._news = {}
        self._is_whole = False
        self._omissible = set()
        self._is_visiting = self._is_listing_all = False
        self._visited.clear()
        self._named.clear()

    # Events.

    def change(self, kind: EventType, path: str, zxid: int = -1) -> None:
        """Take the event of a change. `zxid` is -1 if the server does not tell it."""
        self.heard += 1
        if not self._is_watching:
            return
        self._count(kind, path)
        if self._is_hidden(path):
            if kind != EventType.NODE_DATA_CHANGED and not self._is_hidden(parent_of(path)):
                self._hear(parent_of(path), Need.STAT)  # which counts its children
            return
        self.unreadable.discard(path)
        self._find_omissible(kind, path, zxid)
        self._relist(path)
        if not self._is_deep:
            self._hear(path, Need.DATA)
        elif kind == EventType.NODE_CHILDREN_CHANGED:
            self._hear(path, Need.NAMES)
        elif kind == EventType.NODE_DELETED and path != "/":
            self._hear_of_deletion(path)
        else:
            self._hear(path, Need.DATA)
            if kind == EventType.NODE_CREATED:
                self._hear_of_creation(path)
        if len(self._needs) > NEEDS_MAX + len(self.nodes.znodes):
            self.begin()

    def _relist(self, changed: str) -> None:
        if self._census is None or not self.relists or self._is_relisted or is_sequential(changed):
            return
        self._is_relisted = True
        if len(self._census.folders) <= FEW_FOLDERS:
            for folder in self._census.folders:
                if self._known(folder) is not None:
                    self._ask(Need.NAMES, folder)
        elif not self.is_piecemeal:  # one-time child watches already fire for unreadable children
            self._ask(Need.COUNT, "/")

    def _count(self, kind: EventType, path: str) -> None:
        if self._census is not None and kind == EventType.NODE_DELETED:
            self._census.remove(path)
        elif self._census is not None and kind == EventType.NODE_CREATED:
            self._census.add(path)
            if self._is_hidden(path):
                self._census.hidden.add(path)

    def _find_omissible(self, kind: EventType, path: str, zxid: int) -> None:
        if zxid != self._transaction:
            self._transaction = zxid
            self._created = [] if zxid > 0 else None
        if kind != EventType.NODE_CREATED:
            self._omissible.difference_update(self._created or ())
            self._created = None
            if kind == EventType.NODE_DELETED:
                self._omissible.discard(path)
        elif path != "/" and path not in self.nodes.znodes:
            if self._sight.may_omit(path, False):  # noqa: FBT003
                self._omissible.add(path)
            elif self._created is not None and self._sight.may_omit(path, True):  # noqa: FBT003
                self._omissible.add(path)
                self._created.append(path)

    def _hear_of_creation(self, path: str) -> None:
        if self.is_piecemeal:
            self._ask(Need.NAMES, path)
        elif path != "/":
            self._hear(parent_of(path), Need.STAT)

    def _hear_of_deletion(self, path: str) -> None:
        self._hear(path)
        for need in Need:
            self._needs.pop(ZnodeRead(need, path), None)
        if self._known(path) is not None:
            self._news[path] = None
        # The parent's Stat has changed too. Reading it makes a pass, which publishes the deletion.
        self._hear(parent_of(path), Need.NAMES if self.is_piecemeal else Need.STAT)

    def _hear(self, path: str, *needs: Need) -> None:
        """Record that a znode has changed: spoil a cut that lacks it, and queue these reads."""
        if self._open or self._hot:
            reads = {ZnodeRead(need, path) for need in Need}
            lost = reads & self._open
            if lost and self._cut is not None and path in self._cut.omissible:
                self._cut.omitted.add(path)
                self._open -= lost
                lost.clear()
            self._hot |= lost
            self._named |= reads & self._hot
            if lost:
                self._spoil()
        for need in needs:
            self._ask(need, path)

    def _ask(self, need: Need, path: str) -> None:
        """Add a read to the next pass, unless it is unsent or in flight in this pass (rule 2)."""
        if need == Need.DATA and not self._has_data:
            need = Need.STAT
        read = ZnodeRead(need, path)
        if read not in self._flying and read not in self._due:
            self._needs[read] = None

    def _spoil(self) -> None:
        """Give up the cut. What it knows becomes part of the next state."""
        if self._cut is not None:
            self._news = {**self._cut.news, **self._news}
            self._is_whole = self._cut.is_whole
            self._cut = None
            self._open.clear()

    def _is_asked(self, path: str) -> bool:
        return any(
            read in self._needs or read in self._flying or read in self._due
            for read in (ZnodeRead(need, path) for need in Need)
        )

    def _is_hidden(self, path: str) -> bool:
        hidden = self._hidden
        if hidden is not None and (path == hidden or path.startswith(hidden + "/")):
            return True
        return self._sight.hides(path)

    # Publishing.

    def _postpone(self, cut: Cut) -> None:
        """Move what is known at and below the omitted znodes from a cut to the next state."""
        below = tuple(f"{path}/" for path in cut.omitted)
        for path in [path for path in cut.news if f"{path}/".startswith(below)]:
            self._news.setdefault(path, cut.news.pop(path))

    def _publish(self, cut: Cut) -> None:
        if cut.omitted:
            self._postpone(cut)
        self._generation += 1  # before `nodes` changes, so that a concurrent `glance` fails
        news = cut.news
        old = self.nodes.znodes
        if cut.is_whole:
            news.update((path, None) for path in old.keys() - news.keys())
        differs = {path: znode for path, znode in news.items() if old.get(path) != znode}
        if differs:
            self.nodes = self.nodes.updated(differs)
        self.zxid = cut.zxid
        self.included = cut.heard
        self.is_visited = True
        self.starved = 0
        if differs or not self.published:
            self.published += 1
        self._generation += 1
        if self.changed is not None:
            self.changed.update(differs)
