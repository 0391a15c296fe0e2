"""Reads and changes the znodes of an ensemble directly, without the client under test.

This module has the base class, and the version for the fake ensemble, which calls a replica's real
state machine without a connection. The version for real servers is in
`tests.client.support.real_znodes`.
"""

from collections.abc import Callable
from typing import Any

import attrs

from coord.base.wire.errors import ZooKeeperError
from coord.base.wire.records import StatRecord
from tests.operations.server import TIME_MS, LoneReplica, MachineClient
from tests.support import frames
from tests.support.probe import Probe, RawReply, ResumableSession

TIMEOUT_MS = 40_000
"""The session timeout that the servers are given. It is long, so that tests end first."""

HIDDEN = "/zookeeper"
"""The subtree of the servers' own znodes, which listings leave out."""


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
    """Lets a test read and write an ensemble's znodes without the client under test.

    A listing of the root leaves out /zookeeper.
    """

    _hand: Probe
    _owners: dict[int, Probe]
    """Extra sessions that own ephemeral znodes, by the `owner` number that a test gives `put`."""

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
        # A server may remove an empty container at any time, even between the listing and the read.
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
    """A raw test client that calls a state machine in memory, so requests are answered at once."""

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
    """Direct access to the znodes of the fake ensemble, which one replica in memory holds."""

    def __init__(self) -> None:
        LoneReplica.__init__(self)
        self.now_ms: Callable[[], int] = lambda: TIME_MS + self.zxid * 1000
        """The servers' clock. Unless a test replaces it, it advances one second per zxid."""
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
        """Return a session's attachment, or 0 if the session has ended.

        The attachment is a number that rises each time a client resumes the session.
        """
        session = self.machine.session(session_id)
        return 0 if session is None else session.attachment


def grow(fake, *paths):
    for path in paths:
        fake.tree.put(path, path.encode())
