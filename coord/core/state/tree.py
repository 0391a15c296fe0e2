"""A replica's znodes and rows, with their counters and their digest.

Rows are the entries of small tables beside the znodes, such as sessions. Every replica applies the
same operations, so every replica holds the same bytes. Replicas verify that by comparing digests.
The digest is the sum of the checksums of all znodes and rows, updated with each change. The row
(META, "state") holds the counters and is written once for each log entry.

Every change of a znode goes through `DataTree`, which keeps these invariants:

1. Every znode but the root has a parent, whose numChildren and cversion count it.
2. EPHEMERALS lists each ephemeral znode under its owner.
3. REAPABLE lists each childless container and TTL node under the time at which it may be deleted.
   From format level 10 on, a container that `is_kept` gets no row.
   In both tables, a row that was written before format level 9 keeps its `hashed_key`.
4. DESCENDANTS holds, for each znode but the root, the number of descendants below its children.
   There is no row for 0, so a tree of two levels pays nothing. `save` writes these rows once for
   each entry. If the row (META, "depth") exists, znodes below COUNTED_DEPTH get no row: a create
   would otherwise cost a row for each ancestor.
5. `sum` is the digest without the row (META, "state").

Consecutive creates and deletes under one parent update that parent, and quota usage, only once.
Invariants 1, 3, 4 and 5 are true again after `write_deferred`, which must precede any other access.

The operations validate requests. This module checks nothing.
"""

from bisect import bisect_left, bisect_right, insort
from struct import Struct
from typing import Final, NamedTuple

from librt.strings import BytesWriter, read_i64_be, write_i64_be

from coord.core.state import record as znode
from coord.core.state import rows
from coord.core.state.paths import ROOT, child_of, last_slash
from coord.core.state.record import KIND_AT, STAT_SIZE, NodeKind, checksum_of
from coord.core.state.store import Store, Table

STATE_KEY: Final = b"state"
DEPTH_KEY: Final = b"depth"
BY_NAME_KEY: Final = b"by_name"
KEPT_CONTAINERS_KEY: Final = b"tenth"
COUNTED_DEPTH: Final = 16
"""The deepest level whose znodes have a count in DESCENDANTS."""
CONTAINER_IDLE_MS: Final = 300_000
"""The lifetime of a container that never had a child, as in ZooKeeper 3.10."""

_STATE: Final = Struct(">qqqqqqQ")
_COUNT: Final = Struct(">q")
# Plain numbers: reading an enum member costs a dictionary lookup.
_EPHEMERAL: Final = int(NodeKind.EPHEMERAL)
_CONTAINER: Final = int(NodeKind.CONTAINER)
_TTL: Final = int(NodeKind.TTL)


class TreeState(NamedTuple):
    """The counters in the row (META, "state")."""

    zxid: int
    """Number of the last operation; 0 before the first."""
    time_ms: int
    """Time of day of the last entry, as its leader's clock showed it."""
    last_session: int
    """The last session id given; 0 before the first."""
    node_count: int
    """Number of znodes, the root included (ZooKeeper reports one more)."""
    ephemeral_count: int
    data_bytes: int
    """Bytes of all paths and data: ZooKeeper's approximate_data_size."""
    sum: int
    """The digest without this row."""


class UndoLog:
    """The tree's counters before a multi, and what the multi has overwritten, oldest first."""

    def __init__(self, counts: tuple[int, ...], deeper_changes: dict[bytes, int]) -> None:
        self.counts = counts
        self.deeper_changes = deeper_changes
        self.nodes: list[tuple[bytes, bytes | None]] = []
        self.rows: list[tuple[Table, bytes, bytes | None]] = []
        """In both lists, None stands for a znode or a row that did not exist."""
        self.limits: list[bytes] = []
        """The paths that have got or lost a quota."""
        self.replaced: set[bytes] = set()
        """A multi may replace one large record many times, so only the oldest is kept."""
        self.kept_bytes = 0
        """The size of the records that a rollback would restore."""


class DataTree:
    """The state of one replica in a store; its counters are those of `TreeState`."""

    def __init__(self, store: Store) -> None:
        self.store = store
        self._undo: UndoLog | None = None  # during a multi
        # Unsaved changes of DESCENDANTS: grandparent -> grandchildren that this entry added.
        self._deeper_changes: dict[bytes, int] = {}
        # The latest of these changes stays outside the dict: the next usually has its grandparent.
        self._grandparent = b""
        self._grandchildren = 0
        self.acl_changes = 0
        """How often this object has replaced an ACL. It is neither stored nor replicated."""
        self.deferred = 0
        """The number of creates and deletes that their parent's record does not count yet."""
        self._deferred_deletes = 0  # the deletes among them
        self.quotas: set[bytes] = set()
        """The paths that have a quota. `operations.quotas` maintains them through `limit`."""
        self._quota_lengths: list[int] = []  # the lengths of their paths, sorted
        self.usage: dict[bytes, tuple[int, int]] = {}
        """Unwritten quota usage: path of the `zookeeper_stats` znode -> (znodes, bytes)."""
        self._parent_path = self._parent = b""
        self._last_change = 0
        depth = self.row(Table.META, DEPTH_KEY)
        self._counted_depth = 0 if depth is None else depth[0]  # 0: all levels
        self._lists_by_name = self.row(Table.META, BY_NAME_KEY) is not None
        self._keeps_containers = self.row(Table.META, KEPT_CONTAINERS_KEY) is not None
        stored = self.row(Table.META, STATE_KEY)
        state = counts_in(stored or bytes(_STATE.size))
        self.zxid = state.zxid
        self.time_ms = state.time_ms
        self.last_session = state.last_session
        self.node_count = state.node_count
        self.ephemeral_count = state.ephemeral_count
        self.data_bytes = state.data_bytes
        self.sum = state.sum
        self.digest = self.sum + rows.term_of(Table.META, STATE_KEY, self._state())
        """The digest as of the last `save`."""

    def save(self) -> None:
        """Write all that is deferred, then the state row. Every entry ends with this."""
        self.write_deferred()
        self._save_deeper()
        state = self._state()
        term = rows.term_of(Table.META, STATE_KEY, state)
        self.digest = self.sum + term
        self.store.put_row(Table.META, STATE_KEY, rows.sealed(term, state))

    def _state(self) -> bytes:
        packed = BytesWriter()  # the layout of _STATE, 3 times faster
        write_i64_be(packed, self.zxid)
        write_i64_be(packed, self.time_ms)
        write_i64_be(packed, self.last_session)
        write_i64_be(packed, self.node_count)
        write_i64_be(packed, self.ephemeral_count)
        write_i64_be(packed, self.data_bytes)
        write_i64_be(packed, self.sum)
        return packed.getvalue()

    # Znodes.

    def node(self, path: bytes) -> bytes | None:
        """Return a znode's record, or None; the path may be anything a client sends."""
        return self.store.get(path) if path.startswith(ROOT) else None

    def parent(self, path: bytes) -> bytes | None:
        """Return a parent's record for a create or delete, or None.

        The record may lack deferred changes of its children.
        """
        if self.deferred and path == self._parent_path:
            return self._parent
        if self.usage and path in self.usage:  # writing the usage later would outdate the record
            self.write_deferred()
        return self.node(path)

    def child(self, path: bytes) -> bytes | None:
        """Return the record of a znode to delete, or None. Call this before `parent`."""
        if (self.deferred and path == self._parent_path) or (self.usage and path in self.usage):
            self.write_deferred()
        return self.node(path)

    def creates_under(self, path: bytes, record: bytes) -> int:
        """Return how many children a znode has ever had. `record` comes from `parent`."""
        uncounted = self.deferred - self._deferred_deletes if path == self._parent_path else 0
        return znode.creates_of(record) + uncounted

    def create(
        self, path: bytes, parent: tuple[bytes, bytes], head: bytes, data: bytes, owner: int
    ) -> bytes:
        """Create a znode and return its record.

        `parent` is (path, record), `head` comes from `record.new_head`, `data` is a jute buffer,
        and `owner` is a session id or 0.
        """
        record = znode.new_record(path, head, data, self.zxid, self.time_ms, owner)
        self._add(path, record, len(data) - 4)
        self._defer(parent)
        return record

    def place(self, path: bytes, record: bytes) -> None:
        """Add a finished record. Its parent's Stat must already count it."""
        self._add(path, record, znode.data_length_of(record))
        self._count_deeper(path[: last_slash(path)], 1)

    def count_again(self, path: bytes, record: bytes) -> None:
        """Count and index a stored znode, after `mending` has cleared the counts and indexes."""
        self.node_count += 1
        if record[KIND_AT]:
            self._list(path, record)

    def _add(self, path: bytes, record: bytes, data_length: int) -> None:
        if self._undo is not None:
            self._undo.nodes.append((path, None))
        self.store.add(path, record)
        self.node_count += 1
        self.data_bytes += len(path) + data_length
        self.sum += checksum_of(record)
        if record[KIND_AT]:
            self._list(path, record)

    def _defer(self, parent: tuple[bytes, bytes]) -> None:
        """Count one more create or delete that the parent's record lacks."""
        path, record = parent
        if not self.deferred or path != self._parent_path:
            self.write_deferred()
            self._parent_path = path
            self._parent = record
            if record[KIND_AT] > _EPHEMERAL:
                self._unlist(path, record)
        self.deferred += 1
        self._last_change = self.zxid

    def write_deferred(self) -> None:
        """Write the deferred update of the parent, and the quota usage."""
        if self.deferred:
            path = self._parent_path
            old = self._parent
            deletes = self._deferred_deletes
            creates = self.deferred - deletes
            self.deferred = self._deferred_deletes = 0
            new = znode.with_children(old, path, self._last_change, creates, deletes)
            if deletes and new[KIND_AT] > _EPHEMERAL:
                self._list(path, new)
            self.replace(path, old, new)
            self._count_deeper(path, creates - deletes)
        if self.usage:
            self._save_usage()

    def _save_usage(self) -> None:
        for path, (nodes, size) in self.usage.items():
            old = self.store.get(path)
            if old is not None:
                new = znode.with_text(old, path, b"count=%d,bytes=%d" % (nodes, size))
                self.replace(path, old, new)
                self.data_bytes += len(new) - len(old)
        self.usage = {}

    def delete(self, path: bytes, record: bytes, parent: tuple[bytes, bytes]) -> None:
        """Delete a childless znode. The records come from `child` and `parent`."""
        self._defer(parent)
        self._deferred_deletes += 1
        if self._undo is not None:
            self._undo.kept_bytes += len(record)
            self._undo.nodes.append((path, record))
        self.store.delete(path)
        self.node_count -= 1
        self.data_bytes -= len(path) + znode.data_length_of(record)
        self.sum -= checksum_of(record)
        if record[KIND_AT]:
            self._unlist(path, record)
        if znode.creates_of(record) and not self._is_counted(path):
            # Before format level 8, a znode this deep had a row too.
            self.delete_row(Table.DESCENDANTS, rows.path_key(path))

    def set_data(self, path: bytes, old: bytes, data: bytes) -> tuple[bytes, bytes]:
        """Replace a znode's data; return its new record and its Stat."""
        new, stat = znode.with_data(old, path, data, self.zxid, self.time_ms)
        self.replace(path, old, new)
        # Only the data changed its length.
        self.data_bytes += len(new) - len(old)
        if old[KIND_AT] > _EPHEMERAL:  # its age starts again
            self._unlist(path, old)
            self._list(path, new)
        return new, stat

    def set_acl(self, path: bytes, old: bytes, acl: bytes) -> bytes:
        """Replace a znode's ACL; return its Stat."""
        new = znode.with_acl(old, path, acl)
        self.replace(path, old, new)
        self.acl_changes += 1
        return new[-STAT_SIZE:]

    def make_persistent(self, path: bytes, old: bytes) -> None:
        """Convert a container or TTL node into a persistent znode."""
        if old[KIND_AT]:
            self._unlist(path, old)
            head = znode.charged_head(NodeKind.PERSISTENT, znode.account_of(old), b"")
            head = head[: znode.CREATES_AT - KIND_AT]  # the kind and the time to live
            self.replace(path, old, znode.sealed(path, head + old[znode.CREATES_AT :]))

    def replace(self, path: bytes, old: bytes, new: bytes) -> None:
        """Put a record and update the digest, but none of the counters."""
        undo = self._undo
        if undo is not None and path not in undo.replaced:
            undo.replaced.add(path)
            undo.kept_bytes += len(old)
            undo.nodes.append((path, old))
        self.store.put(path, new)
        self.sum += checksum_of(new) - checksum_of(old)

    def descendants(self, path: bytes, record: bytes) -> int | None:
        """Return the number of descendants; None if the znode is too deep to have a count."""
        if path == ROOT:
            return self.node_count - 1
        children = znode.children_of(record)
        if not self._is_counted(path):
            return None if children else 0
        self._save_deeper()
        return children + self._deeper(rows.path_key(path))

    def count_upper_levels(self) -> None:
        """From now on, count descendants only down to COUNTED_DEPTH (invariant 4)."""
        self._save_deeper()
        self._counted_depth = COUNTED_DEPTH
        self.put_row(Table.META, DEPTH_KEY, bytes([COUNTED_DEPTH]))

    def list_by_name(self) -> None:
        """From now on, give new rows of EPHEMERALS and REAPABLE a `listed_key`."""
        self._lists_by_name = True
        self.put_row(Table.META, BY_NAME_KEY, b"")

    def keep_containers(self) -> None:
        """From now on, keep containers with data. Note which sessions owned znodes before."""
        if not self._keeps_containers:
            self._keeps_containers = True
            newest = _COUNT.pack(self.last_session) if self.ephemeral_count else b""
            self.put_row(Table.META, KEPT_CONTAINERS_KEY, newest)

    def may_have_hashed_keys(self, session_id: int) -> bool:
        """Tell whether a session may be so old that it has a `hashed_key` in EPHEMERALS."""
        newest = self.row(Table.META, KEPT_CONTAINERS_KEY)
        if not newest:
            return newest is None
        # The id of a session that began as a local one does not tell its age.
        return not read_i64_be(newest, 0) < session_id <= self.last_session

    def is_kept(self, record: bytes) -> bool:
        """Tell whether a znode is a container that stays, because it holds data from a setData."""
        is_container = self._keeps_containers and record[KIND_AT] == _CONTAINER
        return is_container and znode.version_of(record) != 0 and znode.data_length_of(record) > 0

    def keep(self, path: bytes, record: bytes) -> None:
        """Remove the row of REAPABLE that a kept container got before format level 10."""
        self._unlist(path, record)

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

    def limit(self, path: bytes, *, is_limited: bool) -> None:
        """Record whether a path has a quota."""
        if (path in self.quotas) == is_limited:
            return
        if is_limited:
            self.quotas.add(path)
            insort(self._quota_lengths, len(path))
        else:
            self.quotas.remove(path)
            del self._quota_lengths[bisect_left(self._quota_lengths, len(path))]
        if self._undo is not None:
            self._undo.limits.append(path)

    def nearest_quota(self, path: bytes) -> bytes | None:
        """Return the deepest path at or above this one that has a quota.

        It checks only ancestors whose length is that of a quota's path, so depth costs nothing.
        """
        lengths = self._quota_lengths
        end = len(path)
        while shorter := bisect_right(lengths, end):
            length = lengths[shorter - 1]
            if length == end:
                if path[:end] in self.quotas:
                    return path[:end]
                length -= 1
            end = path.rfind(b"/", 0, length + 1)
        return None

    # Multi.

    def begin(self) -> UndoLog:
        """Record all changes until `commit` or `roll_back`."""
        assert not self.deferred, (
            "a bug in coord: a multi must begin without deferred changes: its rollback would lose"
            " them"
        )
        assert not self.usage, (
            "a bug in coord: a multi must begin without unsaved quota usage: its rollback would"
            " lose that"
        )
        self._enter_grandchildren()
        counts = (self.node_count, self.ephemeral_count, self.data_bytes, self.sum)
        self._undo = undo = UndoLog(counts, dict(self._deeper_changes))
        return undo

    def commit(self) -> None:
        """Keep the changes since `begin`."""
        self._undo = None

    def roll_back(self, undo: UndoLog) -> None:
        """Undo the changes since `begin`, the last one first."""
        self._undo = None
        for path, record in reversed(undo.nodes):
            self.store.restore(path, record)
        for table, key, value in reversed(undo.rows):
            self.store.restore_row(table, key, value)
        for path in undo.limits:
            self.limit(path, is_limited=path not in self.quotas)
        self._deeper_changes = undo.deeper_changes
        self.usage = {}
        self._grandchildren = self.deferred = self._deferred_deletes = 0
        self.node_count, self.ephemeral_count, self.data_bytes, self.sum = undo.counts

    # Rows.

    def row(self, table: Table, key: bytes) -> bytes | None:
        """Return the value of a row, or None when there is none."""
        stored = self.store.row(table, key)
        return None if stored is None else stored[4:]

    def put_row(self, table: Table, key: bytes, value: bytes) -> None:
        """Create or replace a row."""
        term = rows.term_of(table, key, value)
        old = self.store.row(table, key)
        if self._undo is not None:
            self._undo.rows.append((table, key, old))
        self.store.put_row(table, key, rows.sealed(term, value))
        self.sum += term if old is None else term - checksum_of(old)

    def delete_row(self, table: Table, key: bytes) -> bool:
        """Remove a row, and return whether it was there."""
        old = self.store.row(table, key)
        if old is not None:
            if self._undo is not None:
                self._undo.rows.append((table, key, old))
            self.store.delete_row(table, key)
            self.sum -= checksum_of(old)
        return old is not None

    def _list(self, path: bytes, record: bytes) -> None:
        """Index an ephemeral znode in EPHEMERALS, a childless container or TTL node in REAPABLE."""
        if record[KIND_AT] == _EPHEMERAL:
            self.add_row(Table.EPHEMERALS, self._listed_key(znode.owner_of(record), path), path)
            self.ephemeral_count += 1
        elif not znode.children_of(record) and not self.is_kept(record):
            self.put_row(Table.REAPABLE, self._listed_key(due_of(record), path), path)

    def _unlist(self, path: bytes, record: bytes) -> None:
        if record[KIND_AT] == _EPHEMERAL:
            self._delete_listed(Table.EPHEMERALS, znode.owner_of(record), path)
            self.ephemeral_count -= 1
        elif not znode.children_of(record):
            self._delete_listed(Table.REAPABLE, due_of(record), path)

    def _listed_key(self, number: int, path: bytes) -> bytes:
        if self._lists_by_name:
            return rows.listed_key(number, path)
        return rows.hashed_key(number, path)

    def add_row(self, table: Table, key: bytes, value: bytes) -> None:
        """Create a row that cannot exist yet. That saves a search of the tree's file."""
        term = rows.term_of(table, key, value)
        if self._undo is not None:
            self._undo.rows.append((table, key, None))
        self.store.add_row(table, key, rows.sealed(term, value))
        self.sum += term

    def _delete_listed(self, table: Table, number: int, path: bytes) -> None:
        if not (self._lists_by_name and self.delete_row(table, rows.listed_key(number, path))):
            self.delete_row(table, rows.hashed_key(number, path))

    def _count_deeper(self, parent: bytes, by: int) -> None:
        cut = last_slash(parent)
        if cut <= 0:
            return  # no grandparent, or the root, which has no count
        if cut != len(self._grandparent) or not parent.startswith(self._grandparent):
            self._enter_grandchildren()
            self._grandparent = parent[:cut]
        self._grandchildren += by

    def _enter_grandchildren(self) -> None:
        if self._grandchildren:
            changes = self._deeper_changes
            grandparent = self._counted_part(self._grandparent)
            changes[grandparent] = changes.get(grandparent, 0) + self._grandchildren
            self._grandchildren = 0

    def _save_deeper(self) -> None:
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
        """Add each change to all its ancestors.

        It sums from the bottom up and visits each path once: an entry may create a chain of 1,000
        nested znodes.
        """
        summed = changes.copy()
        for path in changes:
            while (path := path[: last_slash(path)]) and path not in summed:
                summed[path] = 0
        if len(summed) > 1:
            for path in sorted(summed, key=len, reverse=True):
                parent = path[: last_slash(path)]
                if parent:
                    summed[parent] += summed[path]
        return summed

    def _deeper(self, key: bytes) -> int:
        stored = self.row(Table.DESCENDANTS, key)
        return 0 if stored is None else read_i64_be(stored, 0)


def counts_in(row: bytes) -> TreeState:
    """Decode the value of (META, "state")."""
    return TreeState(*_STATE.unpack(row))


def due_of(record: bytes) -> int:
    """Return the time from which a childless container or TTL node is due."""
    if record[KIND_AT] == _TTL:
        return znode.stat_of(record).mtime + znode.ttl_of(record)
    # A container that had children is due at once. A new one waits for its first child.
    return 0 if znode.creates_of(record) else znode.stat_of(record).mtime + CONTAINER_IDLE_MS


def recompute_digest(store: Store) -> int:
    """Compute the digest by reading the whole store: for checks and tests."""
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
