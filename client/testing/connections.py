"""The connections of the kit's clients: the client's stream, and the replica's end."""

import errno
from typing import Protocol

import trio

from coord.client.testing.loop import LoopNetwork
from coord.client.testing.mishaps import Mishap
from coord.virtual.network import Pipe
from coord.virtual.process import ConnectionEnd, VirtualProcess
from coord.wire.frames import FrameBuffer, encode_frame, encode_reply
from coord.wire.numbers import OpCode

ANY_LENGTH = (1 << 31) - 1
"""The replica enforces the limit of a frame's length."""


class ClientStream(trio.abc.Stream):
    """The client's end of a connection."""

    def __init__(self) -> None:
        self.up: Pipe
        self._received = bytearray()
        self._has_ended = self._is_closed = False
        self._came = trio.Event()

    def arrived(self, data: bytes | None) -> None:
        """Take data from the replica; None: the replica has closed the connection."""
        if data is None:
            self._has_ended = True
        else:
            self._received += data
        self._came.set()

    async def send_all(self, data: bytes | bytearray | memoryview) -> None:
        """Part of `trio.abc.SendStream`."""
        await trio.lowlevel.checkpoint()
        await self.wait_send_all_might_not_block()
        self.up.send(bytes(data))

    async def wait_send_all_might_not_block(self) -> None:
        """Part of `trio.abc.SendStream`."""
        await trio.lowlevel.checkpoint()
        if self._is_closed:
            raise trio.ClosedResourceError
        if self._has_ended:
            raise trio.BrokenResourceError

    async def receive_some(self, max_bytes: int | None = None) -> bytes:
        """Part of `trio.abc.ReceiveStream`."""
        await trio.lowlevel.checkpoint()
        while not (self._received or self._has_ended or self._is_closed):
            self._came = trio.Event()
            await self._came.wait()
        if self._is_closed:
            raise trio.ClosedResourceError
        data = bytes(self._received[:max_bytes])
        del self._received[:max_bytes]
        return data

    async def aclose(self) -> None:
        """Part of `trio.abc.AsyncResource`."""
        if not self._is_closed:
            self._is_closed = True
            self._came.set()
            self.up.send(None)
        await trio.lowlevel.checkpoint()


class Servers(Protocol):
    """The ensemble, as a `Dialer` sees it."""

    network: LoopNetwork

    async def running(self, dialer: "Dialer", replica: int) -> VirtualProcess | None:
        """Wait until a client reaches a replica; return its process, or None if it is down."""

    def meet(self, dialer: "Dialer", opcode: int) -> Mishap | None:
        """Return the mishap, if any, for a request that has arrived."""


class Dialer:
    """Opens the connections of one client, in place of `trio.open_tcp_stream`."""

    def __init__(self, servers: Servers, number: int) -> None:
        self._servers = servers
        self._number = number
        self._dialed = 0

    def __str__(self) -> str:
        return f"client {self._number}"

    async def open_stream(self, _host: str, port: int) -> trio.abc.Stream:
        """Connect to the replica whose id is `port`. Raises OSError if it is down."""
        process = await self._servers.running(self, port)
        if process is None:
            raise ConnectionRefusedError(errno.ECONNREFUSED, f"replica {port} does not run")
        self._dialed += 1
        stream = ClientStream()
        address = f"127.0.0.1:{self._number}-{self._dialed}"
        KitConnection(self._servers, process, self, address, stream)
        return stream


class KitConnection(ConnectionEnd):
    """The replica's end of a connection. Mishaps meet requests and replies here."""

    def __init__(
        self,
        servers: Servers,
        process: VirtualProcess,
        dialer: Dialer,
        address: str,
        stream: ClientStream,
    ) -> None:
        super().__init__(process, address, address)
        self.dialer = dialer
        self._servers = servers
        self._network = network = servers.network
        self._down = Pipe(network, process.id, dialer, stream.arrived)
        stream.up = Pipe(network, dialer, process.id, self._arrived)
        self._frames = FrameBuffer(ANY_LENGTH)
        self._is_greeted = self._is_over = False
        self._doomed: dict[int, Mishap] = {}
        """The replies that will be lost, by xid."""
        process.connections[address] = self  # it can break before it is accepted
        process.input(self.accept)

    def _arrived(self, data: bytes | None) -> None:
        if data is None:
            self.process.input(self.close)
            return
        for frame in self._frames.feed(data):
            if self._is_over:
                return
            self._request(frame)

    def _request(self, frame: bytes) -> None:
        xid, opcode = 0, int(OpCode.CREATE_SESSION)
        if self._is_greeted:
            xid = int.from_bytes(frame[:4], signed=True)
            opcode = int.from_bytes(frame[4:8], signed=True)
        self._is_greeted = True
        mishap = self._servers.meet(self.dialer, opcode)
        if mishap is not None:
            self._network.trace(self.dialer, mishap.kind, opcode)
            if mishap.kind == "drop reply":
                self._doomed[xid] = mishap
            else:
                self._network.loop.pump()  # earlier requests are carried out first
                mishap.happened.set()
        if mishap is None or mishap.kind == "drop reply":
            self.process.input(self.receive, encode_frame(frame))
        elif mishap.kind == "drop request":
            self.break_off()
        elif mishap.kind == "refuse":
            self.process.input(self._refuse, encode_reply(xid, 0, mishap.error))

    def _refuse(self, reply: bytes) -> None:
        if self.connection is not None:
            self.connection.write(reply)

    def _send_down(self, frames: list[bytes]) -> None:
        data = b"".join(frames)
        if not self._doomed:
            self._down.send(data)
            return
        for frame in FrameBuffer(ANY_LENGTH).feed(data):
            mishap = self._doomed.get(int.from_bytes(frame[:4], signed=True))
            if mishap is not None:
                mishap.happened.set()
                self._hang_up()
                return
            self._down.send(encode_frame(frame))

    def break_off(self) -> None:
        """Break the connection; both ends notice."""
        if not self._is_over:
            self._is_over = True
            self._down.send(None)
            self.process.input(self.close)

    def _hang_up(self) -> None:
        if not self._is_over:
            self._down.send(None)
        self.close()

    def close(self) -> None:
        """Tell the replica that the connection is gone, and take no more requests."""
        self._is_over = True
        super().close()
