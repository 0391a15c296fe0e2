"""ZooKeeper's tree: a snapshot's znodes, brought up to date by transactions.

ZooKeeper writes a snapshot while it serves, so the snapshot is fuzzy: it holds some changes from
after the zxid in its name. All transactions after that zxid are applied again. The znodes are kept
in a temporary SQLite file, so they take no memory beyond its cache.

1. Replay is idempotent, whatever the snapshot already holds: a transaction carries its versions,
   and a parent's counters only rise.
2. Replaying a create or a delete removes the znode's descendants, since it had none then. Those in
   the snapshot come from later transactions, which will create them again.
3. A change of a missing znode is skipped: a later transaction has deleted the znode.
4. A session id begins with its server's id, so those of servers 128 and 255 can look like the mark
   of a TTL. An owner is a session if it is in the table of sessions, or if an ephemeral create has
   named it.

Source: processTxn, createNode and deleteNode in server/DataTree.java; server/EphemeralType.java.
"""

import sqlite3
from collections.abc import Iterator
from contextlib import closing, contextmanager
from functools import lru_cache
from itertools import groupby
from operator import attrgetter
from pathlib import Path
from typing import Final

import attrs

from coord.base import jute
from coord.base.wire.numbers import OpCode, Permission
from coord.base.wire.records import Acl
from coord.core.state.permissions import SUPER, AclList
from coord.core.state.record import OPEN_ACL
from coord.server.storage.lmdb_environment import failure
from coord.server.storage.scratch import scratch_folder
from coord.server.zookeeper.transactions import (
    CloseSession,
    Create,
    CreateContainer,
    CreateTtl,
    Delete,
    Header,
    LoggedTransaction,
    Multi,
    OpenSession,
    SetAcl,
    SetData,
)

CONTAINER_OWNER: Final = -(1 << 63)
TTL_OWNER: Final = -(1 << 56)
"""These two `owner` values mark a container and a TTL znode, whose TTL is in the low 40 bits."""
_TTL_MAX: Final = (1 << 40) - 1
_TTL_TAGS: Final = (TTL_OWNER >> 40, CONTAINER_OWNER >> 40)
SEALED_ACL: Final = jute.encode(AclList((Acl(Permission.ALL, SUPER),)))
"""Replaces a lost ACL: only the super user has access."""
LOST_ACL: Final = b""
"""Marks a lost ACL inside the tree. `SEALED_ACL` cannot, because an export may hold that ACL."""
_FIELDS: Final = "data, acl, czxid, mzxid, ctime, mtime, version, creates, aversion, owner, pzxid"
_SCHEMA: Final = f"""
    PRAGMA journal_mode = OFF;
    PRAGMA synchronous = OFF;
    PRAGMA cache_size = -16384;
    CREATE TABLE znodes (parent, name, session, {_FIELDS}, UNIQUE (parent, name));
    CREATE INDEX ephemerals ON znodes (session) WHERE session IS NOT NULL;
    CREATE TABLE sessions (id INTEGER PRIMARY KEY, timeout_ms);
    CREATE TABLE acls (number INTEGER PRIMARY KEY, acl);
    BEGIN;
"""
"""The cache has 16 MiB. The root's parent and name are empty, so parents sort before children."""
_AT: Final = "WHERE parent = ? AND name = ?"
_PUT: Final = "REPLACE INTO znodes VALUES (?, ?, ?, ?, ?, ?, ?, ?, ?, ?, ?, ?, ?, ?)"
_fields_of: Final = attrgetter(*_FIELDS.split(", "))


@attrs.define(eq=False)
class StoredZnode:
    """A znode as ZooKeeper keeps it."""

    data: bytes | None
    acl: bytes
    """A vector<ACL>."""
    czxid: int
    mzxid: int
    ctime: int
    mtime: int
    version: int
    creates: int
    """How many children were ever created. The `cversion` that clients see derives from it."""
    aversion: int
    owner: int
    """A session id, a value that marks a container or a TTL (`CONTAINER_OWNER`), or 0."""
    pzxid: int
    children: int = 0
    """Counted by `ZnodeTree.znodes`."""
    is_ephemeral: bool = False
    """Whether `owner` is a session. `ZnodeTree.put` also tells that by rule 4."""


class ZnodeTree:
    """All znodes and sessions, by their paths and ids."""

    def __init__(self, database: sqlite3.Connection) -> None:
        self.zxid = 0
        """The zxid of the last transaction applied."""
        self.time_ms = 0
        """That transaction's time, or 0."""
        database.executescript(_SCHEMA)
        self._run = database.execute

    def clear(self) -> None:
        """Remove all znodes, sessions and ACLs."""
        for table in ("znodes", "sessions", "acls"):
            self._run(f"DELETE FROM {table}")

    def begin_as_new_server(self) -> None:
        """Create the znodes that a new server has."""
        for path in (b"/", b"/zookeeper", b"/zookeeper/quota"):
            self.put_empty(path)

    def znodes(self) -> Iterator[tuple[bytes, StoredZnode]]:
        """Yield all paths and znodes, parents first. The root is `/`."""
        rows = self._run(f"""
            SELECT parent, name, {_FIELDS}, (
                SELECT count(*) FROM znodes AS child WHERE child.name > x'' AND child.parent =
                CASE znodes.name WHEN x'' THEN x''
                ELSE CAST(znodes.parent || '/' || znodes.name AS BLOB) END
            ), session IS NOT NULL FROM znodes ORDER BY parent, name
        """)
        for parent, name, data, acl, *fields in rows:
            yield parent + b"/" + name, StoredZnode(data, acl or SEALED_ACL, *fields)

    def acls(self) -> Iterator[bytes]:
        """Yield the znodes' ACLs, perhaps with repeats."""
        rows = self._run("SELECT acl FROM znodes")
        return (acl or SEALED_ACL for (acl,), _same in groupby(rows))

    def without_acl(self) -> Iterator[bytes]:
        """Yield the paths of the znodes whose ACL is lost, except for ephemeral ones."""
        rows = self._run(
            "SELECT parent, name FROM znodes WHERE acl = ? AND session IS NULL", (LOST_ACL,)
        )
        return (parent + b"/" + name for parent, name in rows)

    @property
    def newest_zxid(self) -> int:
        """The newest zxid in any znode. It exceeds `zxid` if transactions are missing."""
        return self._run("SELECT max(max(mzxid, pzxid)) FROM znodes").fetchone()[0] or 0

    @property
    def has_ttl(self) -> bool:
        """Whether any znode has a time to live."""
        marks = self._run("SELECT owner FROM znodes WHERE owner AND session IS NULL")
        return any(ttl_of(owner) for (owner,) in marks)

    def owners(self) -> Iterator[tuple[int, int]]:
        """Yield each session that owns ephemeral znodes, with its timeout in ms or 0."""
        return self._run("""
            SELECT session, coalesce((SELECT timeout_ms FROM sessions WHERE id = session), 0)
            FROM znodes WHERE session IS NOT NULL GROUP BY session ORDER BY session
        """)

    def open_session(self, session: int, timeout_ms: int) -> None:
        """Note a session."""
        self._run("REPLACE INTO sessions VALUES (?, ?)", (session, timeout_ms))

    def number_acl(self, number: int, acl: bytes) -> None:
        """Note the number by which a snapshot names an ACL."""
        self._run("REPLACE INTO acls VALUES (?, ?)", (number, acl))

    def numbered_acl(self, number: int) -> bytes | None:
        """Return the ACL that a snapshot names by a number."""
        found = self._run("SELECT acl FROM acls WHERE number = ?", (number,)).fetchone()
        return None if found is None else bytes(found[0])

    def has(self, path: bytes) -> bool:
        """Whether a znode is there."""
        return self._run(f"SELECT 1 FROM znodes {_AT}", _key(path)).fetchone() is not None

    def apply(self, transaction: LoggedTransaction) -> None:
        """Replay a transaction."""
        header = transaction.header
        self._apply(header, header.kind, transaction.body)
        self.zxid, self.time_ms = header.zxid, header.time_ms

    def put(self, path: bytes, znode: StoredZnode) -> None:
        """Store a znode whose parent exists."""
        session = znode.owner if znode.is_ephemeral or self._is_session(znode.owner) else None
        self._run(_PUT, (*_key(path), session, *_fields_of(znode)))

    def _is_session(self, owner: int) -> bool:
        if owner != CONTAINER_OWNER and not ttl_of(owner):
            return owner != 0
        return self._run("SELECT 1 FROM sessions WHERE id = ?", (owner,)).fetchone() is not None

    def put_empty(self, path: bytes) -> None:
        """Store an empty znode with the open ACL."""
        self.put(path, StoredZnode(b"", OPEN_ACL, 0, 0, 0, 0, 0, 0, 0, 0, 0))

    def _apply(self, header: Header, kind: int, body: bytes) -> None:
        match kind:
            case OpCode.CREATE | OpCode.CREATE2:
                created, _ = jute.decode(Create, body)
                self._create(header, created, header.session if created.is_ephemeral else 0)
            case OpCode.CREATE_CONTAINER:
                self._create(header, jute.decode(CreateContainer, body)[0], CONTAINER_OWNER)
            case OpCode.CREATE_TTL:
                with_ttl, _ = jute.decode(CreateTtl, body)
                self._create(header, with_ttl, TTL_OWNER | with_ttl.ttl_ms)
            case OpCode.DELETE | OpCode.DELETE_CONTAINER:
                self._delete(jute.decode(Delete, body)[0].path, header.zxid)
            case OpCode.SET_DATA | OpCode.RECONFIG:
                new, _ = jute.decode(SetData, body)
                written = new.data, new.version, header.zxid, header.time_ms
                self._update(new.path, "data = ?, version = ?, mzxid = ?, mtime = ?", *written)
            case OpCode.SET_ACL:
                told, _ = jute.decode(SetAcl, body)
                self._update(told.path, "acl = ?, aversion = ?", stored_acl(told.acl), told.version)
            case OpCode.MULTI:
                self._apply_all(header, jute.decode(Multi, body)[0])
            case OpCode.CREATE_SESSION:
                self.open_session(header.session, jute.decode(OpenSession, body)[0].timeout_ms)
            case OpCode.CLOSE_SESSION:
                self._close(header, body)
            case _:  # a check, or a refused request
                pass

    def _apply_all(self, header: Header, multi: Multi) -> None:
        if all(part.kind != OpCode.ERROR for part in multi.parts):
            for part in multi.parts:
                self._apply(header, part.kind, part.data)

    def _create(
        self, header: Header, created: Create | CreateContainer | CreateTtl, owner: int
    ) -> None:
        path, zxid, time_ms = created.path, header.zxid, header.time_ms
        if not self._change_below(path, zxid, created.creates):
            return
        self._remove_descendants(path)
        acl = stored_acl(created.acl)
        born = StoredZnode(created.data, acl, zxid, zxid, time_ms, time_ms, 0, 0, 0, owner, zxid)
        born.is_ephemeral = isinstance(created, Create) and created.is_ephemeral
        self.put(path, born)

    def _delete(self, path: bytes, zxid: int) -> None:
        if self._change_below(path, zxid):
            self._remove_descendants(path)
            self._run(f"DELETE FROM znodes {_AT}", _key(path))

    def _change_below(self, path: bytes, zxid: int, creates: int = -(1 << 31)) -> bool:
        """Record a child's creation or deletion in its parent. Return whether the parent exists."""
        columns = "pzxid = max(pzxid, ?), creates = max(creates, ?)"
        return self._update(_key(path)[0], columns, zxid, creates)

    def _update(self, path: bytes, columns: str, *values: object) -> bool:
        return self._run(f"UPDATE znodes SET {columns} {_AT}", (*values, *_key(path))).rowcount > 0

    def _remove_descendants(self, path: bytes) -> None:
        if self._run("DELETE FROM znodes WHERE parent = ?", (path,)).rowcount:
            deeper = path + b"/", path + b"0"  # the character after the slash
            self._run("DELETE FROM znodes WHERE parent >= ? AND parent < ?", deeper)

    def _close(self, header: Header, body: bytes) -> None:
        """Close a session. The transaction may name znodes whose owner the snapshot lacks."""
        try:
            named = jute.decode(CloseSession, body)[0].paths
        except jute.DecodeError:
            named = ()  # older servers name none
        self._run("DELETE FROM sessions WHERE id = ?", (header.session,))
        owned = self._run("SELECT parent, name FROM znodes WHERE session = ?", (header.session,))
        for path in {*named, *(parent + b"/" + name for parent, name in owned)}:
            self._delete(path, header.zxid)


@contextmanager
def scratch_tree(place: Path) -> Iterator[ZnodeTree]:
    """Make an empty tree in a temporary folder below `place`. Raises StorageError, OSError."""
    with scratch_folder(".import-", place) as folder:
        try:
            with closing(sqlite3.connect(folder / "znodes", isolation_level=None)) as database:
                yield ZnodeTree(database)
        except sqlite3.OperationalError as error:
            raise failure(OSError(str(error)), place) from error


def _key(path: bytes) -> tuple[bytes, bytes]:
    parent, _, name = path.rpartition(b"/")
    return parent, name


@lru_cache(1024)
def stored_acl(acl: tuple[Acl, ...] | None) -> bytes:
    """Encode an ACL as coord stores it. To ZooKeeper, a null ACL is the open one."""
    return OPEN_ACL if acl is None else jute.encode(AclList(acl))


def ttl_of(owner: int) -> int:
    """Return the TTL in ms that an `owner` value that is no session encodes, or 0.

    ZooKeeper 3.5.3 marks it with other high bits than later versions.
    """
    return owner & _TTL_MAX if owner >> 40 in _TTL_TAGS else 0
