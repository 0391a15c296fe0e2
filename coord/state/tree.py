"""The znodes and rows of a replica, with the counts and the digest that are kept beside them.

Theory. Every replica applies the same operations, so every replica holds the same bytes. The digest
shows it: the sum of the checksums of all nodes and rows, kept as they change. Counters, the last
zxid and that sum lie in one row, (META, "state"), written once for each entry of the log; the
digest is the sum plus the checksum of this row.

Whatever changes a node goes through here, so that these hold between two operations:

1. Every node but the root has a parent; numChildren and cversion of the parent say so.
2. EPHEMERALS lists each node with an owner, under its owner.
3. REAPABLE lists each container and TTL node without children, under the time it may go.
4. DESCENDANTS has, for each node but the root, how many descendants lie deeper than its children,
   and no row where it is none: a tree of two levels has no rows and pays nothing. (These rows are
   written by `save`, once for all operations of an entry.) Where the row (META, "depth") names a
   depth, that holds down to there alone: else a create would cost a row for each of its ancestors.
5. `sum` is the sum of the checksums of all nodes and of all rows but (META, "state").

While children are created and deleted one after the other below one parent, 1, 3, 4 and 5 wait: its
record is written once for all of them, by `settle`, and so is what quotas count. Before anything
else is read or changed, `settle` is called.

Nothing is checked here: the operations did.
"""

from bisect import bisect_left, bisect_right, insort
from struct import Struct
from typing import Final, NamedTuple

from librt.strings import BytesWriter, write_i64_be

from coord.state import record as znode
from coord.state import rows
from coord.state.paths import ROOT, child_of, last_slash
from coord.state.record import KIND_AT, STAT_SIZE, NodeKind, checksum_of, crc32
from coord.state.store import Store, Table, UndoLog

STATE_KEY: Final = b"state"
DEPTH_KEY: Final = b"depth"
COUNTED_DEPTH: Final = 16
"""Down to this level the descendants of a node are counted as they come and go."""
CONTAINER_IDLE_MS: Final = 300_000
"""How long a container without any child so far may live, as in ZooKeeper 3.10."""

_STATE: Final = Struct(">qqqqqqQ")
_COUNT: Final = Struct(">q")
# Plain numbers: an attribute of an enumeration takes as long as a look into a dictionary.
_EPHEMERAL: Final = int(NodeKind.EPHEMERAL)
_TTL: Final = int(NodeKind.TTL)


class TreeState(NamedTuple):
    """What (META, "state") holds."""

    zxid: int
    """Number of the last operation; 0 before the first."""
    time_ms: int
    """Time of day of the last entry, as its leader's clock showed it."""
    last_session: int
    """The last session id given; 0 before the first."""
    node_count: int
    """Number of znodes, the root included (ZooKeeper reports one more)."""
    ephemeral_count: int
    """Number of ephemeral znodes."""
    data_bytes: int
    """Bytes of all paths and data: ZooKeeper's approximate_data_size."""
    sum: int
    """The digest without this row."""


Savepoint = tuple[Store, UndoLog, tuple[int, ...], dict[bytes, int]]
"""What undoes a multi: the store, the undo log over it, the counts, the changes of DESCENDANTS."""


class DataTree:
    """The state of one replica in a store."""

    __slots__ = (
        "_counted_depth",
        "_deaths",
        "_deeper_changes",
        "_grandchildren",
        "_grandparent",
        "_last_change",
        "_parent",
        "_parent_path",
        "_quota_lengths",
        "data_bytes",
        "digest",
        "ephemeral_count",
        "last_session",
        "node_count",
        "quotas",
        "store",
        "sum",
        "time_ms",
        "unsettled",
        "usage",
        "zxid",
    )

    zxid: int
    time_ms: int
    last_session: int
    node_count: int
    ephemeral_count: int
    data_bytes: int
    sum: int
    # As in `TreeState`.
    digest: int
    """As of the last `save`: what two replicas that have applied the same entries must agree on."""
    unsettled: int
    """Births and deaths that the record of their parent does not count yet."""
    quotas: set[bytes]
    """The paths that have a quota; `coord.operations.quotas` keeps them, by `limit`."""
    usage: dict[bytes, tuple[int, int]]
    """Znodes and bytes that a quota knows of, by the znode that does not say so yet."""

    def __init__(self, store: Store) -> None:
        self.store = store
        # By grandparent: how many grandchildren this entry added to it. What that adds to the rows
        # of it and its ancestors is written once for all operations of the entry, or before one
        # is read.
        self._deeper_changes: dict[bytes, int] = {}
        # How many more were added to the last of them: most often the next one is the same.
        self._grandparent = b""
        self._grandchildren = 0
        self.unsettled = 0
        self._deaths = 0  # of those
        self.quotas = set()
        self._quota_lengths: list[int] = []  # of their paths, sorted
        self.usage = {}
        self._parent_path = b""
        self._parent = b""
        self._last_change = 0
        depth = self.row(Table.META, DEPTH_KEY)
        self._counted_depth = 0 if depth is None else depth[0]  # 0: all levels
        stored = self.row(Table.META, STATE_KEY)
        (
            self.zxid,
            self.time_ms,
            self.last_session,
            self.node_count,
            self.ephemeral_count,
            self.data_bytes,
            self.sum,
        ) = (0, 0, 0, 0, 0, 0, 0) if stored is None else _STATE.unpack(stored)
        self.digest = self.sum + rows.term_of(Table.META, STATE_KEY, self._state())

    def save(self) -> None:
        """Write the state row: the last change of every entry."""
        self.settle()
        self._save_deeper()
        state = self._state()
        term = rows.term_of(Table.META, STATE_KEY, state)
        self.digest = self.sum + term
        self.store.put_row(Table.META, STATE_KEY, term.to_bytes(4, "big") + state)

    def _state(self) -> bytes:
        packed = BytesWriter()  # as _STATE says, in a third of its time
        write_i64_be(packed, self.zxid)
        write_i64_be(packed, self.time_ms)
        write_i64_be(packed, self.last_session)
        write_i64_be(packed, self.node_count)
        write_i64_be(packed, self.ephemeral_count)
        write_i64_be(packed, self.data_bytes)
        write_i64_be(packed, self.sum)
        return packed.getvalue()

    # Nodes.

    def node(self, path: bytes) -> bytes | None:
        """Return the record of a node, or None; the path may be anything a client sends."""
        return self.store.get(path) if path.startswith(ROOT) else None

    def parent(self, path: bytes) -> bytes | None:
        """Return the record of a node below which another is to be created or deleted, or None.

        It may not count the newest changes of its children yet.
        """
        if self.unsettled and path == self._parent_path:
            return self._parent
        if self.usage and path in self.usage:  # else it would change under the caller's hands
            self.settle()
        return self.node(path)

    def child(self, path: bytes) -> bytes | None:
        """Return the record of a node that is to be deleted, or None; before `parent` is asked."""
        if (self.unsettled and path == self._parent_path) or (self.usage and path in self.usage):
            self.settle()
        return self.node(path)

    def births(self, path: bytes, record: bytes) -> int:
        """Return how many children were ever created below a node, whose record `parent` gave."""
        uncounted = self.unsettled - self._deaths if path == self._parent_path else 0
        return znode.creates_of(record) + uncounted

    def create(
        self, path: bytes, parent: tuple[bytes, bytes], head: bytes, data: bytes, owner: int
    ) -> bytes:
        """Create a node below `parent`, its path and record; return the new node's record.

        `head` is made by `record.new_head`, `data` is a jute buffer, `owner` a session or 0.
        """
        zxid = self.zxid
        record = znode.new_record(path, head, data, zxid, self.time_ms, owner)
        self.store.add(path, record)
        self.node_count += 1
        self.data_bytes += len(path) + len(data) - 4
        self.sum += checksum_of(record)
        if head[0]:
            self._list(path, record)
        parent_path, old = parent
        if not self.unsettled or parent_path != self._parent_path:
            self._turn_to(parent_path, old)
        self.unsettled += 1
        self._last_change = zxid
        return record

    def _turn_to(self, path: bytes, record: bytes) -> None:
        """Begin to gather the changes of the children of another parent."""
        self.settle()
        self._parent_path, self._parent = path, record
        if record[KIND_AT] > _EPHEMERAL:
            self._unlist(path, record)

    def place(self, path: bytes, record: bytes) -> None:
        """Create a node as it was elsewhere; the record of its parent counts it already."""
        self.store.add(path, record)
        self.node_count += 1
        self.data_bytes += len(path) + znode.data_length_of(record)
        self.sum += checksum_of(record)
        if record[KIND_AT]:
            self._list(path, record)
        self._count_deeper(path[: last_slash(path)], 1)

    def settle(self) -> None:
        """Write what waits: what births and deaths change in their parent, what quotas count."""
        if self.unsettled:
            path, new, deaths = self._parent_path, self._parent, self._deaths
            births = self.unsettled - deaths
            self.unsettled = self._deaths = 0
            if births:
                new, moved = znode.with_children_created(new, path, self._last_change, births)
                self.sum += moved
            if deaths:
                new, moved = znode.with_children_deleted(new, path, self._last_change, deaths)
                self.sum += moved
                if new[KIND_AT] > _EPHEMERAL:
                    self._list(path, new)
            self.store.put(path, new)
            self._count_deeper(path, births - deaths)
        if self.usage:
            self._save_usage()

    def _save_usage(self) -> None:
        """Let the znodes of quotas say what is used; nothing but their length tells of it."""
        for path, (nodes, size) in self.usage.items():
            old = self.store.get(path)
            if old is not None:
                new = znode.with_text(old, path, b"count=%d,bytes=%d" % (nodes, size))
                self.replace(path, old, new)
                self.data_bytes += len(new) - len(old)
        self.usage = {}

    def delete(self, path: bytes, record: bytes, parent: tuple[bytes, bytes]) -> None:
        """Delete a node without children; `child` gave its record, and `parent` its parent's."""
        parent_path, old = parent
        if not self.unsettled or parent_path != self._parent_path:
            self._turn_to(parent_path, old)
        self.unsettled += 1
        self._deaths += 1
        self._last_change = self.zxid
        self.store.delete(path)
        self.node_count -= 1
        self.data_bytes -= len(path) + znode.data_length_of(record)
        self.sum -= checksum_of(record)
        if record[KIND_AT]:
            self._unlist(path, record)
        if znode.creates_of(record) and not self._is_counted(path):
            self.delete_row(Table.DESCENDANTS, rows.path_key(path))  # of when all levels had one

    def set_data(self, path: bytes, old: bytes, data: bytes) -> bytes:
        """Replace the data of a node; return its Stat."""
        new, stat = znode.with_data(old, path, data, self.zxid, self.time_ms)
        self.store.put(path, new)
        self.sum += checksum_of(new) - checksum_of(old)
        # Nothing but the data changed its length.
        self.data_bytes += len(new) - len(old)
        if old[KIND_AT] > _EPHEMERAL:  # its age counts from now on
            self._unlist(path, old)
            self._list(path, new)
        return stat

    def set_acl(self, path: bytes, old: bytes, acl: bytes) -> bytes:
        """Replace the ACL of a node; return its Stat."""
        new = znode.with_acl(old, path, acl)
        self.replace(path, old, new)
        return new[-STAT_SIZE:]

    def replace(self, path: bytes, old: bytes | None, new: bytes) -> None:
        """Put a record where another was, or none: for what leaves all counts as they are."""
        self.store.put(path, new)
        self.sum += checksum_of(new) - (0 if old is None else checksum_of(old))

    def descendants(self, path: bytes, record: bytes) -> int | None:
        """Return how many nodes lie below this one; None where it is too deep to keep count."""
        if path == ROOT:
            return self.node_count - 1
        children = znode.children_of(record)
        if not self._is_counted(path):
            return None if children else 0
        self._save_deeper()
        return children + self._deeper(rows.path_key(path))

    def count_upper_levels(self) -> None:
        """Keep the numbers of descendants down to COUNTED_DEPTH alone, from now on (rule 4)."""
        self._save_deeper()
        self._counted_depth = COUNTED_DEPTH
        self.put_row(Table.META, DEPTH_KEY, bytes([COUNTED_DEPTH]))

    def _is_counted(self, path: bytes) -> bool:
        return self._counted_part(path) == path

    def _counted_part(self, path: bytes) -> bytes:
        """Return the deepest path at or above this one whose descendants are counted."""
        depth = self._counted_depth
        if not depth or len(path) <= 2 * depth:
            return path
        parts = path.split(b"/", depth + 1)
        return path if len(parts) <= depth + 1 else path[: -len(parts[-1]) - 1]

    # Quotas.

    def limit(self, path: bytes, is_limited: bool) -> None:  # noqa: FBT001 - an undo log calls it
        """Note that a path has a quota, or has none any more."""
        if (path in self.quotas) == is_limited:
            return
        if is_limited:
            self.quotas.add(path)
            insort(self._quota_lengths, len(path))
        else:
            self.quotas.remove(path)
            del self._quota_lengths[bisect_left(self._quota_lengths, len(path))]
        store = self.store
        if isinstance(store, UndoLog):
            store.keep(self.limit, path, not is_limited)

    def nearest_quota(self, path: bytes) -> bytes | None:
        """Return the deepest path at or above this one that has a quota.

        Only ancestors of the length of such a path are looked at, so depth costs nothing.
        """
        lengths, end = self._quota_lengths, len(path)
        while shorter := bisect_right(lengths, end):
            length = lengths[shorter - 1]
            if length == end:
                if path[:end] in self.quotas:
                    return path[:end]
                length -= 1
            end = path.rfind(b"/", 0, length + 1)
        return None

    # What a multi needs.

    def begin(self) -> Savepoint:
        """Make all changes from now on revocable; the result is for `commit` or `roll_back`."""
        assert not self.unsettled, "what was before a multi is not revoked"
        assert not self.usage, "the same"
        self._enter_grandchildren()
        store = self.store
        log = UndoLog(store)
        self.store = log
        counts = (self.node_count, self.ephemeral_count, self.data_bytes, self.sum)
        return store, log, counts, dict(self._deeper_changes)

    def commit(self, savepoint: Savepoint) -> None:
        """Let the changes since `begin` stand."""
        self.store = savepoint[0]

    def roll_back(self, savepoint: Savepoint) -> None:
        """Undo the changes since `begin`."""
        self.store, log, counts, self._deeper_changes = savepoint
        log.roll_back()
        self.usage = {}
        self._grandchildren = self.unsettled = self._deaths = 0
        self.node_count, self.ephemeral_count, self.data_bytes, self.sum = counts

    # Rows.

    def row(self, table: Table, key: bytes) -> bytes | None:
        """Return the value of a row, or None when there is none."""
        stored = self.store.row(table, key)
        return None if stored is None else stored[4:]

    def put_row(self, table: Table, key: bytes, value: bytes) -> None:
        """Create or replace a row."""
        term = crc32(value, crc32(key, table))
        old = self.store.row(table, key)
        self.store.put_row(table, key, term.to_bytes(4, "big") + value)
        self.sum += term if old is None else term - checksum_of(old)

    def delete_row(self, table: Table, key: bytes) -> None:
        """Remove a row, if it is there."""
        old = self.store.row(table, key)
        if old is not None:
            self.store.delete_row(table, key)
            self.sum -= checksum_of(old)

    def _list(self, path: bytes, record: bytes) -> None:
        """Enter a node that something may end: its owner's session or its age."""
        if record[KIND_AT] == _EPHEMERAL:
            self.put_row(Table.EPHEMERALS, rows.ephemeral_key(znode.owner_of(record), path), path)
            self.ephemeral_count += 1
        elif not znode.children_of(record):
            self.put_row(Table.REAPABLE, rows.reapable_key(due_of(record), path), path)

    def _unlist(self, path: bytes, record: bytes) -> None:
        """Strike out what `_list` entered for this record, if it did."""
        if record[KIND_AT] == _EPHEMERAL:
            self.delete_row(Table.EPHEMERALS, rows.ephemeral_key(znode.owner_of(record), path))
            self.ephemeral_count -= 1
        elif not znode.children_of(record):
            self.delete_row(Table.REAPABLE, rows.reapable_key(due_of(record), path))

    def _count_deeper(self, parent: bytes, by: int) -> None:
        """Note that a node below this parent came or went."""
        cut = last_slash(parent)
        if cut <= 0:
            return  # the root is the grandparent, which is not counted, or there is none
        if cut != len(self._grandparent) or not parent.startswith(self._grandparent):
            self._enter_grandchildren()
            self._grandparent = parent[:cut]
        self._grandchildren += by

    def _enter_grandchildren(self) -> None:
        if self._grandchildren:
            changes, grandparent = self._deeper_changes, self._counted_part(self._grandparent)
            changes[grandparent] = changes.get(grandparent, 0) + self._grandchildren
            self._grandchildren = 0

    def _save_deeper(self) -> None:
        """Write what the entry added so far to the counts of far descendants."""
        self._enter_grandchildren()
        if not self._deeper_changes:
            return
        for ancestor, by in self._with_ancestors(self._deeper_changes).items():
            key = rows.path_key(ancestor)
            count = self._deeper(key) + by
            if count:
                self.put_row(Table.DESCENDANTS, key, _COUNT.pack(count))
            else:
                self.delete_row(Table.DESCENDANTS, key)
        self._deeper_changes = {}

    def _with_ancestors(self, changes: dict[bytes, int]) -> dict[bytes, int]:
        """Add to each change what came and went deeper: from below up, so each is added once.

        For one entry may have a thousand new znodes, each in the one before.
        """
        summed = dict(changes)
        for path in changes:
            while (path := path[: path.rfind(b"/")]) and path not in summed:
                summed[path] = 0
        if len(summed) > 1:
            for path in sorted(summed, key=len, reverse=True):
                parent = path[: path.rfind(b"/")]
                if parent:
                    summed[parent] += summed[path]
        return summed

    def _deeper(self, key: bytes) -> int:
        """Return the count in DESCENDANTS under this key."""
        stored = self.row(Table.DESCENDANTS, key)
        count: int = 0 if stored is None else _COUNT.unpack(stored)[0]
        return count


def counts_in(row: bytes) -> TreeState:
    """Read the value of (META, "state")."""
    return TreeState(*_STATE.unpack(row))


def due_of(record: bytes) -> int:
    """Return from when on a container or TTL node without children may go."""
    if record[KIND_AT] == _TTL:
        return znode.stat_of(record).mtime + znode.ttl_of(record)
    # A container that had children may go at once, one that never had waits for its first.
    return 0 if znode.creates_of(record) else znode.stat_of(record).mtime + CONTAINER_IDLE_MS


def recompute_digest(store: Store) -> int:
    """Return the digest of all that is in a store, the slow way: for checks and tests."""
    total = 0
    paths = [ROOT] if store.get(ROOT) is not None else []
    while paths:
        path = paths.pop()
        record = store.get(path)
        assert record is not None, path
        total += checksum_of(record)
        paths += [child_of(path, name) for name in store.children(path)]
    for table in Table:
        total += sum(checksum_of(value) for _, value in store.rows(table))
    return total
