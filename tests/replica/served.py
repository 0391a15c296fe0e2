"""The client side of one replica (`Clients`) on an in-memory state machine, without consensus.

Writes stay pending until the test commits them.
"""

from collections.abc import Callable, Sequence
from struct import pack, unpack_from
from typing import Any

import pytest

from coord.base import jute
from coord.base.wire import requests as r
from coord.base.wire.frames import FrameBuffer
from coord.base.wire.opcodes import OpCode
from coord.base.wire.records import Acl, ConnectRequest, ConnectResponse, Id
from coord.core.operations import batch
from coord.core.operations.batch import encode_entry
from coord.core.operations.machine import StateMachine
from coord.core.operations.sessions import AttachRequest, Internal
from coord.core.operations.slices import BUDGET, Budget
from coord.core.replica.clients.connections import Connection
from coord.core.replica.clients.leases import ReadBarriers, ReplicaLease
from coord.core.replica.clients.origin import Origin
from coord.core.replica.clients.outbox import NOWHERE
from coord.core.replica.clients.replies import Replies
from coord.core.replica.clients.requests import Clients
from coord.core.replica.disk_reserve import DiskReserve
from coord.core.replica.driver_interface import ClientLimits
from coord.core.state.dict_store import DictStore
from coord.core.state.genesis import FORMAT_LEVEL, Settings
from coord.core.state.watches import WatchTable
from tests.operations.server import configuration

OPEN = (Acl(31, Id("world", "anyone")),)
SETTINGS = Settings(FORMAT_LEVEL, b"k" * 32, b"p" * 16, None, False)


def limited(**limits: Any) -> pytest.MarkDecorator:
    """Return a marker that makes a test's `served` fixture use these fields of `ClientLimits`."""
    return pytest.mark.parametrize("served", [limits], indirect=True, ids=["limited"])


class ServedClient:
    """A test's client of an in-memory replica: it sends requests, and decodes the replies.

    It also serves as the transport of its connection, in place of a socket.
    """

    is_secure = False
    woken = NOWHERE.woken  # tests poll for output, so no driver needs to be woken

    def __init__(self, served: Served, host: str = "10.0.0.1", shown: tuple[Id, ...] = ()) -> None:
        self.served = served
        self.connection: Connection = served.clients.opened(self, f"{host}:999", shown)
        self.frames = FrameBuffer(limit=1 << 30)
        self.session = ConnectResponse(0, 0, 0, b"")
        self.last_xid = 0
        self.unread = 0
        self.tcp_bytes = self.tcp_packets = 0

    def unread_bytes(self) -> int:
        return self.unread

    def traffic(self) -> tuple[int, int]:
        return self.tcp_bytes, self.tcp_packets

    def connect(
        self,
        session_id: int = 0,
        password: bytes = b"",
        seen: int = 0,
        *,
        read_only: bool | None = None,
    ) -> None:
        self.send_frame(jute.encode(ConnectRequest(0, seen, 4000, session_id, password, read_only)))

    def attach(self, session_id: int = 0, password: bytes = b"") -> ConnectResponse:
        self.connect(session_id, password)
        self.served.commit()
        return self.welcome()

    def welcome(self) -> ConnectResponse:
        """Decode the reply to this client's handshake, keep it as `session`, and return it."""
        [frame] = self.received_frames()
        self.session = jute.decode(ConnectResponse, frame)[0]
        return self.session

    def send_frame(self, body: bytes) -> None:
        self.served.clients.received(self.connection, pack(">i", len(body)) + body)

    def send(self, opcode: int, request: object = None, xid: int | None = None) -> int:
        if xid is None:
            self.last_xid += 1
            xid = self.last_xid
        body = b"" if request is None else jute.encode(request)
        self.send_frame(pack(">ii", xid, opcode) + body)
        return xid

    def create(self, path: str, data: bytes = b"", flags: int = 0) -> int:
        return self.send(OpCode.CREATE, r.CreateRequest(path, data, OPEN, flags))

    def set(self, path: str, data: bytes) -> int:
        return self.send(OpCode.SET_DATA, r.SetDataRequest(path, data, -1))

    def get(self, path: str, *, watch: bool = False) -> int:
        return self.send(OpCode.GET_DATA, r.GetDataRequest(path, watch))

    def exists(self, path: str, *, watch: bool = False) -> int:
        return self.send(OpCode.EXISTS, r.ExistsRequest(path, watch))

    def sync(self) -> int:
        return self.send(OpCode.SYNC, r.SyncRequest("/"))

    def ask(self, frames: Sequence[bytes]) -> None:
        """Send several encoded requests as one piece of input, each with a length prefix added."""
        data = b"".join(pack(">i", len(frame)) + frame for frame in frames)
        self.served.clients.received(self.connection, data)

    def take(self) -> list[int]:
        """Drain the connection's output, as the driver does, and return the xids in it.

        The replica then resumes the requests that were waiting for the client to read.
        """
        self.connection.sent(0)
        found = self.xids()
        self.served.clients.go_on()
        return found

    def received_frames(self) -> list[bytes]:
        return self.frames.feed(b"".join(self.connection.take_output()))

    def replies(self) -> list[tuple[int, int, bytes]]:
        """Return (xid, error, body) of each unread reply. Watch events have the xid -1."""
        found = []
        for frame in self.received_frames():
            xid, _zxid, error = unpack_from(">iqi", frame)
            found.append((xid, error, frame[16:]))
        return found

    def xids(self) -> list[int]:
        return [xid for xid, _error, _body in self.replies()]

    @property
    def is_cut(self) -> bool:
        return self.connection.close_when_sent


class Served:
    """The client side of one replica, without consensus. `commit` applies the pending writes."""

    is_audited = False

    def __init__(
        self,
        store: DictStore | None = None,
        tick_ms: int = 2000,
        budget: Budget = BUDGET,
        **limits: Any,
    ) -> None:
        """`limits` are the fields of `ClientLimits`."""
        self.watches = WatchTable()
        self.machine = StateMachine(DictStore() if store is None else store, self.watches, budget)
        self.clock: Callable[[], int] = lambda: self.clients.now_ms
        self.warnings: list[str] = []
        self.audited: list[dict[str, Any]] = []
        self.access_lines: list[str] = []
        self.clients = Clients(
            self.machine,
            ClientLimits(**limits),
            tick_ms=tick_ms,
            origin=Origin(1, 1),
            lease=ReplicaLease(1000),
            barriers=ReadBarriers(1),
            disk_reserve=DiskReserve(),
            allows_proofs=lambda _now_ms: True,
            clock=lambda: self.clock(),
            warn=self.warnings.append,
            audit=self.audited.append if self.is_audited else None,
            access_log=self.access_lines.append,
        )
        self.replies = Replies(self.clients, deletions_kept=0)
        self.machine.configure(configuration(SETTINGS, (1,)), 0, self.replies)
        self.clients.lease.echo(0)

    def client(self) -> ServedClient:
        return ServedClient(self)

    def attached(self) -> ServedClient:
        client = self.client()
        client.attach()
        return client

    def pass_time(self, duration_ms: int, *, is_led: bool = False) -> None:
        """Advance the clock and tick. With `is_led`, a leader also renews the replica's lease.

        A replica's *lease* is its permission to answer pings, which the leader grants for a limited
        time.
        """
        now_ms = self.clients.now_ms + duration_ms
        if is_led:
            self.clients.lease.echo(now_ms)
        self.clients.take_time(now_ms)
        self.clients.tick()

    def commit(self, more: Sequence[bytes] = ()) -> None:
        """Apply the encoded batches in `more`, then the pending writes, as one entry (if any)."""
        bundles = list(more)
        while (bundle := self.clients.origin.take_bundle()) is not None:
            bundles.append(bundle)
        if bundles:
            self.machine.apply(encode_entry(1000, bundles), self.replies)

    def pass_barrier(self) -> None:
        """Answer the waiting syncs, as if the leader had confirmed that this replica is current."""
        barriers = self.clients.barriers
        barriers.confirmed(barriers.ask(0), 5)
        for slot, body in barriers.passed(5):
            self.clients.answer_sync(slot, 0, body)


def resume_elsewhere(client: ServedClient) -> bytes:
    """Return a batch of writes with which replica 2 takes over the client's session."""
    session = client.session
    body = jute.encode(AttachRequest(session.session_id, session.password, session.timeout_ms))
    head = batch.operation_head(session.session_id, 0, ())
    operation = batch.encode_operation(head, batch.encode_request(Internal.ATTACH, body))
    return batch.encode_bundle(2, 1, 1, [operation])
