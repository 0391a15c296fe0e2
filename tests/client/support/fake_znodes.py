"""Reads and changes the znodes of an ensemble directly, without the client under test.

Here is that of the fake ensemble: a replica's real state, which no connection leads to. That of
real servers is in `tests.client.support.real_znodes`.
"""

from collections.abc import Callable
from typing import Any

import attrs

from coord.wire.errors import ZooKeeperError
from coord.wire.records import StatRecord
from tests.operations.server import TIME_MS, LoneReplica, MachineClient
from tests.support import frames
from tests.support.probe import Probe, RawReply, ResumableSession

TIMEOUT_MS = 40_000
"""Of sessions as the servers know them: no test lasts as long."""

HIDDEN = "/zookeeper"
"""The servers' own znodes."""


@attrs.frozen
class SeenZnode:
    data: bytes | None
    owner: int
    stat: StatRecord

    def __getattr__(self, name: str) -> Any:
        return getattr(self.stat, name)

    @property
    def creates(self) -> int:
        return (self.cversion + self.num_children) // 2


class Znodes:
    """All of them but the servers' own."""

    _hand: Probe
    _owners: dict[int, Probe]
    """By what the tests call them: the sessions of somebody else."""

    def _new_session(self) -> Probe:
        raise NotImplementedError

    def __contains__(self, path: str) -> bool:
        return self._hand.try_exists(path).error == 0

    def __getitem__(self, path: str) -> SeenZnode:
        found = self.get(path)
        assert found is not None, path
        return found

    def get(self, path: str) -> SeenZnode | None:
        reply = self._hand.try_get(path)
        if reply.error == frames.NO_NODE:
            return None
        reader = reply.reader()
        data, stat = reader.buffer(), StatRecord(*reader.stat())
        names = {probe.session.id: owner for owner, probe in self._owners.items()}
        return SeenZnode(data, names.get(stat.ephemeral_owner, stat.ephemeral_owner), stat)

    def names(self, path: str) -> list[str]:
        reply = self._hand.try_children(path)
        if reply.error == frames.NO_NODE:
            return []
        reader = reply.reader()
        return sorted(name for name in reader.vector(reader.text) if path + name != HIDDEN)

    def items(self, root: str = "/") -> list[tuple[str, SeenZnode]]:
        paths = [root] if root in self else []
        for path in paths:
            paths += [f"{path.rstrip('/')}/{name}" for name in self.names(path)]
        # A server removes an empty container whenever it likes, in here too.
        return [(path, node) for path in paths if (node := self.get(path)) is not None]

    def put(self, path: str, data: bytes | None, owner: int = 0) -> None:
        if self._hand.try_set(path, data).error == frames.NO_NODE:
            flags = frames.EPHEMERAL if owner else frames.PERSISTENT
            self._owner(owner).create(path, data, flags=flags)

    def delete(self, path: str) -> None:
        self._hand.delete(path)

    def end(self, owner: int) -> None:
        with self._owners.pop(owner):
            pass

    def _owner(self, owner: int) -> Probe:
        if not owner:
            return self._hand
        if owner not in self._owners:
            self._owners[owner] = self._new_session()
        return self._owners[owner]


class StateProbe(Probe):
    """A session at a state in memory: what is asked is answered at once."""

    def __init__(self, attached: MachineClient) -> None:
        self._attached = attached
        self.session = ResumableSession(attached.session_id, attached.password, TIMEOUT_MS)

    def call(self, code: int, body: bytes = b"", *, xid: int | None = None) -> RawReply:
        error, answer = answered(self._attached, code, body)
        return RawReply(xid or 0, self._attached.server.machine.zxid, error, answer)

    def __exit__(self, *_: object) -> None:
        self.close_session()


def answered(attached: MachineClient, opcode: int, body: bytes) -> tuple[int, bytes]:
    try:
        return 0, attached.ask_bytes(opcode, body)
    except ZooKeeperError as error:
        return error.code, b""


class FakeZnodes(Znodes, LoneReplica):
    """Those of a replica in memory."""

    def __init__(self) -> None:
        LoneReplica.__init__(self)
        self.now_ms: Callable[[], int] = lambda: TIME_MS + self.zxid * 1000
        """The servers' clock: a second for each write, where a test does not say otherwise."""
        self._owners = {}
        self._hand = self._new_session()

    def _new_session(self) -> Probe:
        return StateProbe(self.connect(TIMEOUT_MS))

    def pass_time(self, seconds: float) -> None:
        before = self.now_ms
        self.now_ms = lambda: before() + round(seconds * 1000)

    @property
    def zxid(self) -> int:
        return self.machine.zxid

    def write(self, operation: bytes) -> bytes:
        self.time_ms = self.now_ms()
        return super().write(operation)

    def attachment_of(self, session_id: int) -> int:
        """Under which its client may write now; 0: it is over."""
        session = self.machine.session(session_id)
        return 0 if session is None else session.attachment


def grow(fake, *paths):
    for path in paths:
        fake.tree.put(path, path.encode())
