"""A state machine without consensus or network, to which tests send requests directly."""

from collections.abc import Iterable

import attrs

from coord.base import jute
from coord.base.wire.errors import ZooKeeperError, error_for
from coord.base.wire.opcodes import EXCHANGES, OpCode
from coord.base.wire.records import Id
from coord.core.consensus.configuration import Configuration, EnsembleMember, MemberRole
from coord.core.operations import batch
from coord.core.operations.context import Audience, Caller
from coord.core.operations.machine import StateMachine
from coord.core.operations.sessions import (
    Attached,
    AttachRequest,
    ExpireRequest,
    Internal,
    ReapRequest,
)
from coord.core.operations.table import ANSWERS
from coord.core.state.dict_store import DictStore
from coord.core.state.genesis import FORMAT_LEVEL, Settings
from coord.core.state.permissions import may_read
from coord.core.state.store import PATH_KEY, Table

ADDRESS = Id("ip", "127.0.0.1")
SETTINGS = Settings(
    FORMAT_LEVEL,
    password_key=b"p" * 32,
    path_key=b"k" * 16,
    super_digest="super:D/InIHSb7yEEbrWz8b9l71RjZJU=",  # super:test
    ttl_nodes=True,
)
TIME_MS = 1_700_000_000_000


class StrictStore(DictStore):
    """An in-memory store that asserts that its callers obey some rules of `state.store`."""

    def __init__(self) -> None:
        super().__init__()
        get = self.get

        def strict(path: bytes) -> bytes | None:
            assert path.startswith(b"/"), path
            return get(path)

        self.get = strict

    def put(self, path: bytes, record: bytes) -> None:
        assert path != b"/" or self.row(Table.META, PATH_KEY), "rule 3"
        super().put(path, record)

    def add_row(self, table: Table, key: bytes, value: bytes) -> None:
        assert self.row(table, key) is None, key
        super().add_row(table, key, value)


def configuration(settings: Settings = SETTINGS, ids: Iterable[int] = (1, 2, 3)) -> bytes:
    members = tuple(
        EnsembleMember(i, 100 + i, MemberRole.VOTER, f"10.0.0.{i}:2888", f"10.0.0.{i}:2181")
        for i in ids
    )
    return Configuration(7, jute.encode(settings), "majority", members).encode()


def founded(settings: Settings = SETTINGS) -> StateMachine:
    machine = StateMachine(StrictStore())
    machine.configure(configuration(settings), TIME_MS)
    return machine


def grant(machine: StateMachine, **access: object) -> None:
    """Change fields of the machine's `ReplicaAccess`, such as its super users or backups."""
    machine._view.access = attrs.evolve(machine._view.access, **access)


class RecordingAudience(Audience):
    def __init__(self) -> None:
        self.heard: list[tuple] = []

    def changed(self, event: int, path: bytes, zxid: int, acl: bytes) -> None:
        self.heard.append(("changed", event, path.decode(), zxid))

    def over_quota(self, path: bytes, what: str, limit: int, *, is_refused: bool) -> None:
        self.heard.append(("over quota", path.decode(), what, limit))

    def ended(self, session_id: int) -> None:
        self.heard.append(("ended", session_id))

    def swept(self, session_id: int) -> None:
        self.heard.append(("swept", session_id))

    def session_attached(self, session_id: int, attachment: int) -> None:
        self.heard.append(("attached", session_id, attachment))

    def write_applied(self, replica, start, n, zxid, error, body) -> None:
        self.heard.append(("applied", replica, start, n, zxid, error, body))


class MachineClient:
    """A client session that calls a state machine directly. An error reply raises an exception."""

    def __init__(self, server: LoneReplica, attached: Attached) -> None:
        self.server = server
        self.session_id = attached.session_id
        self.attachment = attached.attachment
        self.password = attached.password
        self.events: list[tuple[int, str]] = []
        self.event_zxids: list[int] = []
        self.caller = Caller(self.session_id, (ADDRESS,), self, self.deliver)

    def deliver(self, event: int, path: bytes, zxid: int) -> None:
        self.events.append((int(event), path.decode()))
        self.event_zxids.append(zxid)

    def take_events(self) -> list[tuple[int, str]]:
        events, self.events = self.events, []
        return events

    def ask(self, opcode: int, request: object) -> object:
        """Send a request; return the reply, or None where it has no body."""
        body = self.ask_bytes(opcode, jute.encode(request))
        reply = EXCHANGES[OpCode(opcode)][1]
        if reply is None:
            assert body == b""
            return None
        return jute.decode_all(reply, body)

    def ask_bytes(self, opcode: int, body: bytes) -> bytes:
        frame = (7).to_bytes(4) + opcode.to_bytes(4, signed=True) + body
        machine = self.server.machine
        if opcode in ANSWERS:
            return machine.answer(self.caller, opcode, frame)
        machine.check(opcode, frame)
        return self.server.write(self.operation(opcode, body))

    def operation(self, opcode: int, body: bytes) -> bytes:
        """Encode a request of this session as the operation that a replica would propose."""
        head = batch.operation_head(self.session_id, self.attachment, self.caller.identities)
        return batch.encode_operation(head, batch.encode_request(opcode, body))


class LoneReplica:
    """A state machine that applies each write at once, as a log entry of its own."""

    def __init__(self, settings: Settings = SETTINGS) -> None:
        self.machine = founded(settings)
        self.audience = RecordingAudience()
        self.time_ms = TIME_MS
        self.n = 0

    def connect(self, timeout_ms: int = 4000) -> MachineClient:
        return MachineClient(self, self.attach(AttachRequest(0, b"", timeout_ms)))

    def attach(self, request: AttachRequest) -> Attached:
        return jute.decode_all(Attached, self.internal(Internal.ATTACH, request))

    def expire(self, session_id: int, attachment: int) -> None:
        assert self.internal(Internal.EXPIRE, ExpireRequest(session_id, attachment)) == b""

    def reap(self, path: bytes, mzxid: int, pzxid: int) -> None:
        assert self.internal(Internal.REAP, ReapRequest(path, mzxid, pzxid)) == b""

    def internal(self, opcode: Internal, request: object) -> bytes:
        head = batch.operation_head(0, 0, ())
        body = batch.encode_request(opcode, jute.encode(request))
        return self.write(batch.encode_operation(head, body))

    def write(self, operation: bytes) -> bytes:
        """Apply one operation; return its reply's body or raise its error."""
        self.n += 1
        bundle = batch.encode_bundle(1, 1, self.n, [operation])
        self.audience = RecordingAudience()
        self.machine.apply(batch.encode_entry(self.time_ms, [bundle]), Fan(self))
        *_, zxid, error, body = self.audience.heard[-1]
        assert zxid == self.machine.zxid
        if error:
            raise error_for(error)
        return body


class Fan(RecordingAudience):
    """Records the state machine's callbacks, and delivers watch events as a replica does."""

    def __init__(self, server: LoneReplica) -> None:
        self.heard = server.audience.heard
        self.server = server

    def changed(self, event: int, path: bytes, zxid: int, acl: bytes) -> None:
        super().changed(event, path, zxid, acl)
        groups = self.server.machine.watches.trigger(event, path)
        for watcher in dict.fromkeys(each for group in groups for each in group.watchers):
            if may_read(acl, watcher.caller.identities):
                watcher.deliver(event, path, zxid)


def error_of(ask, *arguments) -> int:
    """Call `ask(*arguments)` and return the code of the ZooKeeper error it raises, or 0."""
    try:
        ask(*arguments)
    except ZooKeeperError as error:
        return error.code
    return 0
