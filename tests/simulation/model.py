"""A simple model of the znode tree, without digest or indexes, which keeps all its past states.

The `protocol` runs compare the replies to their clients' reads and writes with it.
`tests.operations` compares it with the replies of a single server.
"""

from collections.abc import Callable
from struct import Struct

import attrs

from coord.base.wire.multi import MultiReply, MultiResult
from coord.base.wire.numbers import CreateFlag, EventType, OpCode, Permission
from coord.base.wire.records import Acl, Id
from coord.base.wire.requests import ErrorReply

BAD_ARGUMENTS = -8
NO_NODE = -101
NO_AUTH = -102
BAD_VERSION = -103
NODE_EXISTS = -110
NOT_EMPTY = -111
NO_CHILDREN_FOR_EPHEMERALS = -108
RUNTIME_INCONSISTENCY = -2
EPHEMERAL_FLAGS = (CreateFlag.EPHEMERAL, CreateFlag.EPHEMERAL_SEQUENTIAL)
SEQUENTIAL_FLAGS = (
    CreateFlag.PERSISTENT_SEQUENTIAL,
    CreateFlag.EPHEMERAL_SEQUENTIAL,
    CreateFlag.PERSISTENT_SEQUENTIAL_WITH_TTL,
)
FOUNDED = {
    "/": frozenset({"zookeeper"}),
    "/zookeeper": frozenset({"quota", "config"}),
    "/zookeeper/quota": frozenset[str](),
    "/zookeeper/config": frozenset[str](),
}
"""The znodes that the first entry creates, with their children.

They cannot be deleted, and do not count in their parents' `cversion`.
"""

ANYONE = Id("world", "anyone")
OPEN = (Acl(Permission.ALL, ANYONE),)

_STAT = Struct(">qqqqiiiqiiq")


def parent_of(path: str) -> str:
    return path.rpartition("/")[0] or "/"


def is_legal(path: str) -> bool:
    """Whether a znode may have this path. Only a trailing slash is checked."""
    return path == "/" or not path.endswith("/")


def permits(acl: tuple[Acl, ...], who: frozenset[Id], permission: Permission) -> bool:
    return any(each.perms & permission and each.id in who | {ANYONE} for each in acl)


Guard = Callable[[OpCode, object], None]
"""Checks one operation of a multi, and raises ModelError if the caller lacks the grant."""


def _unguarded(_opcode: OpCode, _record: object) -> None:
    pass


class ModelError(Exception):
    def __init__(self, code: int) -> None:
        self.code = code


@attrs.define
class ModelZnode:
    data: bytes
    czxid: int
    ctime: int
    mzxid: int
    mtime: int
    pzxid: int
    owner: int = 0
    is_container: bool = False
    ttl_ms: int = 0
    acl: tuple[Acl, ...] = OPEN
    version: int = 0
    aversion: int = 0
    creates: int = 0
    deletes: int = 0
    children: frozenset[str] = frozenset()


@attrs.frozen
class ZnodeState:
    """The state of one path from `zxid` on, until its next change."""

    zxid: int
    data: bytes
    stat: bytes
    """The Stat's 68 bytes, as clients get them; b"" if the znode does not exist."""
    children: frozenset[str]
    mzxid: int
    pzxid: int
    acl: tuple[Acl, ...]

    @property
    def exists(self) -> bool:
        return bool(self.stat)

    @property
    def owner(self) -> int:
        return int(_STAT.unpack(self.stat)[7]) if self.stat else 0


NOTHING = ZnodeState(0, b"", b"", frozenset(), 0, 0, OPEN)


@attrs.frozen
class Trigger:
    """One change of a znode that fires the watches on its path."""

    zxid: int
    event: int
    acl: tuple[Acl, ...]
    """The znode's ACL at the change. Only watchers that it allows to read get the event."""
    data: bytes


class Model:
    """The tree after the last entry applied anywhere, and at every zxid before."""

    def __init__(self) -> None:
        self.zxid = 0
        self.time_ms = 0
        self.nodes: dict[str, ModelZnode] = {}
        self.pasts: dict[str, list[ZnodeState]] = {}
        self.triggers: dict[str, list[Trigger]] = {}
        """For each path, the changes that fire watches, oldest first."""
        self.changes: list[tuple[str, Trigger]] = []
        """All changes that fire watches, in order, each with its path."""
        self._dirty: dict[str, None] = {}
        self._events: list[tuple[str, Trigger]] = []
        self._session = 0
        self._who: frozenset[Id] = frozenset()
        self._guard: Guard = _unguarded
        self._undo: list[tuple[str, ModelZnode | None]] | None = None
        self._appliers: dict[OpCode, Callable[..., bytes]] = {
            OpCode.CREATE: self._create,
            OpCode.CREATE2: self._create,
            OpCode.CREATE_CONTAINER: self._create,
            OpCode.CREATE_TTL: self._create,
            OpCode.DELETE: self._delete,
            OpCode.SET_DATA: self._set_data,
            OpCode.SET_ACL: self._set_acl,
            OpCode.CHECK: self._check,
            OpCode.MULTI: self._multi,
        }

    def found(self) -> None:
        for path, children in FOUNDED.items():
            self.nodes[path] = ModelZnode(b"", 0, 0, 0, 0, 0, children=children)
            self._dirty[path] = None
        self._settle()

    def at(self, path: str, zxid: int) -> ZnodeState:
        for state in reversed(self.pasts.get(path, ())):
            if state.zxid <= zxid:
                return state
        return NOTHING

    def first_trigger(self, path: str, after: int, events: frozenset[int]) -> Trigger | None:
        """Return the first change of `path` after the zxid `after` whose event is in `events`."""
        found = None
        for trigger in reversed(self.triggers.get(path, ())):
            if trigger.zxid <= after:
                break
            if trigger.event in events:
                found = trigger
        return found

    # ------------------------------------------------------------------------------ applying

    def apply(
        self,
        opcode: OpCode,
        record: object,
        session: int,
        who: frozenset[Id],
        guard: Guard = _unguarded,
    ) -> tuple[int, bytes]:
        """Apply one write at the current `zxid`. Return (error, body of the reply)."""
        self._session = session
        self._who = who
        self._guard = guard
        try:
            outcome = (0, self._appliers[opcode](record, opcode))
        except ModelError as error:
            outcome = (error.code, b"")
        self._settle()
        return outcome

    def ephemerals(self, session: int) -> list[str]:
        return [path for path, node in self.nodes.items() if node.owner == session]

    def touches(self, session: int, opcode: OpCode, record) -> bool:  # type: ignore[no-untyped-def]
        """Whether a write may depend on the ephemeral nodes of a session."""
        if opcode is OpCode.MULTI:
            return any(self.touches(session, it.opcode, it.request) for it in record.operations)
        owned = set(self.ephemerals(session))
        parents = set(map(parent_of, owned))
        if opcode in (OpCode.DELETE, OpCode.SET_DATA, OpCode.SET_ACL):
            return record.path in owned | parents
        if opcode is OpCode.CHECK:
            return record.path in owned
        above = owned | parents if record.flags in SEQUENTIAL_FLAGS else owned
        return record.path in owned or parent_of(record.path) in above

    def end_session(self, session: int, only: list[str] | None = None) -> None:
        """Delete all ephemeral nodes of a session, or `only` those listed."""
        for path in sorted(self.ephemerals(session) if only is None else only):
            self._remove(path)
        self._settle()

    def reap(self, path: str, mzxid: int, pzxid: int) -> None:
        """Delete an empty container or TTL znode, if it still has this `mzxid` and `pzxid`.

        A container stays if it holds data and has had a setData.
        """
        node = self.nodes.get(path)
        if node is None or not (node.is_container or node.ttl_ms) or node.children:
            return
        is_kept = node.is_container and node.version and node.data
        if (node.mzxid, node.pzxid) == (mzxid, pzxid) and not is_kept:
            self._remove(path)
            self._settle()

    def _settle(self) -> None:
        """Add the current operation's new znode states and watch events to the model's past."""
        for path in self._dirty:
            self.pasts.setdefault(path, []).append(self._state(path))
        for path, trigger in self._events:
            self.triggers.setdefault(path, []).append(trigger)
        self.changes += self._events
        self._dirty.clear()
        self._events.clear()

    def _state(self, path: str) -> ZnodeState:
        node = self.nodes.get(path)
        if node is None:
            return attrs.evolve(NOTHING, zxid=self.zxid)
        stat = self._stat(path, node)
        return ZnodeState(
            self.zxid, node.data, stat, node.children, node.mzxid, node.pzxid, node.acl
        )

    def _stat(self, path: str, node: ModelZnode) -> bytes:
        cversion = node.creates + node.deletes - len(FOUNDED.get(path, ()))
        return _STAT.pack(
            node.czxid, node.mzxid, node.ctime, node.mtime, node.version, cversion, node.aversion,
            node.owner, len(node.data), len(node.children), node.pzxid,
        )  # fmt: skip

    def _trigger(self, path: str, event: EventType) -> None:
        """Note a watch event for a znode that exists, or is about to be deleted."""
        node = self.nodes[path]
        self._events.append((path, Trigger(self.zxid, event, node.acl, node.data)))

    def _require(self, path: str, permission: Permission) -> ModelZnode:
        """Return the znode at `path`. Raise ModelError if it is missing or denies `permission`."""
        node = self.nodes.get(path)
        if node is None:
            raise ModelError(NO_NODE if is_legal(path) else BAD_ARGUMENTS)
        if not permits(node.acl, self._who, permission):
            raise ModelError(NO_AUTH)
        return node

    def _change(self, path: str) -> ModelZnode:
        node = self.nodes[path]
        if self._undo is not None:
            self._undo.append((path, attrs.evolve(node)))
        self._dirty[path] = None
        return node

    def _create(self, record, opcode: OpCode) -> bytes:  # type: ignore[no-untyped-def]
        path = record.path
        flags = record.flags
        parent_path = parent_of(path)
        name = path.rpartition("/")[2]
        parent = self._require(parent_path, Permission.CREATE)
        if flags in SEQUENTIAL_FLAGS:
            number = f"{parent.creates:010d}"
            path = path + number
            name = name + number
        if not is_legal(path):
            raise ModelError(BAD_ARGUMENTS)
        if path in self.nodes:
            raise ModelError(NODE_EXISTS)
        if parent.owner:
            raise ModelError(NO_CHILDREN_FOR_EPHEMERALS)
        parent = self._change(parent_path)
        if self._undo is not None:
            self._undo.append((path, None))
        zxid = self.zxid
        now = self.time_ms
        node = ModelZnode(record.data, zxid, now, zxid, now, zxid)
        node.acl = record.acl
        node.owner = self._session if flags in EPHEMERAL_FLAGS else 0
        node.is_container = opcode is OpCode.CREATE_CONTAINER
        node.ttl_ms = record.ttl_ms if opcode is OpCode.CREATE_TTL else 0
        self.nodes[path] = node
        self._dirty[path] = None
        parent.creates += 1
        parent.pzxid = zxid
        parent.children |= {name}
        self._trigger(path, EventType.NODE_CREATED)
        self._trigger(parent_path, EventType.NODE_CHILDREN_CHANGED)
        reply = len(path).to_bytes(4) + path.encode()
        return reply if opcode is OpCode.CREATE else reply + self._stat(path, node)

    def _delete(self, record, _opcode: OpCode) -> bytes:  # type: ignore[no-untyped-def]
        if record.path in FOUNDED:
            raise ModelError(BAD_ARGUMENTS)
        self._require(parent_of(record.path), Permission.DELETE)
        node = self.nodes.get(record.path)
        if node is None:
            raise ModelError(NO_NODE)
        if record.version not in (-1, node.version):
            raise ModelError(BAD_VERSION)
        if node.children:
            raise ModelError(NOT_EMPTY)
        self._remove(record.path)
        return b""

    def _remove(self, path: str) -> None:
        self._trigger(path, EventType.NODE_DELETED)
        self._change(path)
        del self.nodes[path]
        parent_path = parent_of(path)
        parent = self._change(parent_path)
        parent.deletes += 1
        parent.pzxid = self.zxid
        parent.children -= {path.rpartition("/")[2]}
        self._trigger(parent_path, EventType.NODE_CHILDREN_CHANGED)

    def _set_data(self, record, _opcode: OpCode) -> bytes:  # type: ignore[no-untyped-def]
        node = self._require(record.path, Permission.WRITE)
        if record.version not in (-1, node.version):
            raise ModelError(BAD_VERSION)
        node = self._change(record.path)
        node.data = record.data
        node.mzxid = self.zxid
        node.mtime = self.time_ms
        node.version += 1
        self._trigger(record.path, EventType.NODE_DATA_CHANGED)
        return self._stat(record.path, node)

    def _set_acl(self, record, _opcode: OpCode) -> bytes:  # type: ignore[no-untyped-def]
        node = self._require(record.path, Permission.ADMIN)
        if record.version not in (-1, node.aversion):
            raise ModelError(BAD_VERSION)
        node = self._change(record.path)
        node.acl = record.acl
        node.aversion += 1
        return self._stat(record.path, node)

    def _check(self, record, _opcode: OpCode) -> bytes:  # type: ignore[no-untyped-def]
        node = self._require(record.path, Permission.READ)
        if record.version not in (-1, node.version):
            raise ModelError(BAD_VERSION)
        return b""

    def _multi(self, record, _opcode: OpCode) -> bytes:  # type: ignore[no-untyped-def]
        self._undo = undo = []
        done: list[tuple[OpCode, bytes]] = []
        code = 0
        for part in record.operations:
            try:
                self._guard(part.opcode, part.request)
                apply = self._appliers[part.opcode]
                done.append((part.opcode, apply(part.request, part.opcode)))
            except ModelError as error:
                code = error.code
                break
        self._undo = None
        if not code:
            return _multi_reply(done)
        for path, before in reversed(undo):
            if before is None:
                del self.nodes[path]
            else:
                self.nodes[path] = before
        self._dirty.clear()
        self._events.clear()
        left = len(record.operations) - len(done) - 1
        codes = [0] * len(done) + [code] + [RUNTIME_INCONSISTENCY] * left
        results = tuple(MultiResult(OpCode.ERROR, ErrorReply(each)) for each in codes)
        return MultiReply(results).to_jute()


_HEADER = Struct(">iBi")


def _multi_reply(done: list[tuple[OpCode, bytes]]) -> bytes:
    parts = []
    for opcode, body in done:
        is_create2 = opcode in (OpCode.CREATE_CONTAINER, OpCode.CREATE_TTL)
        bears = OpCode.CREATE2 if is_create2 else opcode
        parts.append(_HEADER.pack(bears, 0, 0) + body)
    return b"".join([*parts, _HEADER.pack(-1, 1, -1)])
