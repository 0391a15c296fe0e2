"""A replica's process on simulated TCP, with the server's own poller, links, mesh and shutdown."""

from collections.abc import Callable
from functools import partial
from types import SimpleNamespace

import trio

from coord.base.wire.address import Address
from coord.core.replica.clients.lag_refusals import FAR_BEHIND
from coord.core.status.event_log import Line
from coord.core.status.four_letter_words import _isro
from coord.core.status.status import _mode
from coord.core.virtual.process import ConnectionEnd
from coord.server.driver import lifecycle
from coord.server.driver.net.mesh import Mesh
from coord.server.driver.net.poller import Poller
from coord.server.driver.net.readiness import READ, WRITE
from coord.server.driver.net.sockets import ATTEMPT_EVERY_S, DIAL_TIMEOUT_S
from coord.server.driver.net.tls import HandshakeError, MuteError, timeout_text
from tests.simulation.replica_process import ReplicaProcess
from tests.simulation.tcp import CLIENT_HELLO_BYTES, SERVER_HELLO_BYTES, Socket, TcpNetwork

CLIENT_PORT = 2181
PEER_PORT = 2888


def ip_of(replica: int) -> str:
    return f"10.0.0.{replica}"


def replica_at(ip: str) -> int:
    return int(ip.rpartition(".")[2])


class SimulatedEpoll:
    """Replaces epoll for simulated sockets. It calls `wake` whenever one may have become ready."""

    def __init__(self, network: TcpNetwork, wake: Callable[[], None]) -> None:
        self._network = network
        self._wake = wake
        self._watched: dict[int, tuple[Socket, int]] = {}

    def register(self, descriptor: int, events: int) -> None:
        sock = self._network.sockets[descriptor]
        sock.on_ready = self._wake
        self._watched[descriptor] = sock, events
        if sock.is_readable or (events & WRITE and sock.has_room):
            self._wake()

    modify = register

    def unregister(self, descriptor: int) -> None:
        del self._watched[descriptor]

    def poll(self, _seconds: float, _most: int) -> list[tuple[int, int]]:
        ready = []
        for descriptor, (sock, wanted) in self._watched.items():
            events = READ if sock.received or sock.has_ended else 0
            if wanted & WRITE and sock.has_room:
                events |= WRITE
            if events:
                ready.append((descriptor, events))
        return ready


class SimulatedMesh(Mesh):
    """The server's manager of links to the other replicas, changed to dial simulated machines."""

    def __init__(self, life: ServerLife, nursery: trio.Nursery) -> None:
        self._life = life
        self._world = world = life.host.world
        # The simulated handshake leaves no certificates to check.
        config = SimpleNamespace(
            id=life.id, election_ms=world.plan.election_ms, has_tls_peers=False
        )
        super().__init__(config, life.poller, life.replica, life.warn, nursery, None)

    def _places(self, other: int) -> list[Address]:
        return [Address(ip_of(other), PEER_PORT)]

    def _fell_silent(self, link) -> None:
        super()._fell_silent(link)
        self._world.clock.wake()

    async def _dial(self, place: Address) -> Socket | None:
        sock = await self._connect(place)
        if sock is not None and self._world.plan.has_tls:
            try:
                with trio.fail_after(DIAL_TIMEOUT_S):
                    await self._world.tcp.shake_hands(sock)
            except trio.TooSlowError:
                raise MuteError(timeout_text(DIAL_TIMEOUT_S)) from None
            except OSError as error:
                raise HandshakeError(str(error)) from None
        return sock

    async def _connect(self, place: Address) -> Socket | None:
        server = self._world.machines[replica_at(place.host)]
        with trio.move_on_after(DIAL_TIMEOUT_S):
            try:
                return await self._world.tcp.connect(
                    self._life.machine, server, place.port, again_s=ATTEMPT_EVERY_S
                )
            except ConnectionRefusedError:
                pass
        return None


class TcpConnection(ConnectionEnd):
    """The replica's end of a client's connection."""

    def __init__(self, life: ServerLife, sock: Socket) -> None:
        super().__init__(life, sock.fileno(), f"{sock.other.machine.name}:{sock.fileno()}")
        self._socket = sock
        sock.on_ready = partial(life.input, self._read)
        self.accept()
        self._read()

    def _read(self) -> None:
        if self._socket.received:
            self.receive(self._socket.take())
        if self._socket.has_ended_in_order:
            self.closed_in_order()
        elif self._socket.has_ended:
            self.close()

    def _send_down(self, frames: list[bytes]) -> None:
        self._socket.send_all(b"".join(frames))

    def close(self) -> None:
        self._socket.close()
        super().close()

    def server_died(self) -> None:
        """Nothing is left to do: the network closes the sockets of a process that has ended."""


class ServerLife(ReplicaProcess):
    """A replica's process on simulated TCP. It listens and dials while `serve` runs."""

    def __init__(self, host) -> None:
        self.machine = host.world.machines[host.id]
        self.poller = Poller()
        self.poller.close()  # closes the real epoll, which a simulated one replaces
        self.poller._readiness = SimulatedEpoll(host.world.tcp, self._poll_soon)
        self._is_poll_due = False
        self.is_stopping = False
        self.tasks = trio.CancelScope()
        super().__init__(host)

    async def serve(self) -> None:
        """Listen, and dial the other replicas. If that is cancelled, the process hangs for good."""
        try:
            with self.tasks:
                async with trio.open_nursery() as nursery:
                    mesh = SimulatedMesh(self, nursery)
                    self._listen(PEER_PORT, partial(self._admit_peer, mesh))
                    self._listen(CLIENT_PORT, partial(TcpConnection, self))
                    mesh.follow_members()
                    await trio.sleep_forever()
        finally:
            if self.host.life is self:
                self.host.pause(1 << 50)

    async def prepare_stop(self) -> None:
        """Run the server's preparation for a graceful stop, as after a SIGTERM."""
        self.is_stopping = True
        _second_signal, signals = trio.open_memory_channel(0)
        await lifecycle.prepare_stop(
            self.replica,
            lambda: self.input(lambda: None),
            self._tell,
            signals,
        )

    def warn(self, line: str) -> None:
        super().warn(line)
        self.host.world.hand_overs.logged(self, line)
        self.host.world.counts["far behind"] += FAR_BEHIND in line
        self.host.world.counts["released on a crash"] += "release_on_crash" in line

    def _tell(self, line: Line) -> None:
        self.warn(line.text)
        self.host.world.counts["drain"] += line.text.startswith("draining")

    def _listen(self, port: int, admit: Callable[[Socket], object]) -> None:
        def accept(sock: Socket) -> None:
            if self.machine.ports.get(port) is not accept:
                sock.close()
            elif self.host.world.plan.has_tls:
                sock.on_ready = partial(self.input, shake_hands, sock)
                sock.on_ready()
            else:
                self.input(admit, sock)

        def shake_hands(sock: Socket) -> None:
            if sock.has_ended:
                sock.close()
            elif sock.take(CLIENT_HELLO_BYTES):
                sock.send(bytes(SERVER_HELLO_BYTES))
                admit(sock)

        self.machine.ports[port] = accept

    def _admit_peer(self, mesh: Mesh, sock: Socket) -> None:
        mesh.admit(sock, f"{sock.other.machine.name}:{sock.fileno()}")
        self.host.world.clock.wake()

    def _poll_soon(self) -> None:
        if not self._is_poll_due:
            self._is_poll_due = True
            self.input(self._poll)

    def _poll(self) -> None:
        self._is_poll_due = False
        self.poller.serve(self.poller.wait(0))

    def flush(self) -> None:
        self.poller.flush_all()
        self.flush_connections()

    def round(self, inbox) -> None:
        super().round(inbox)
        if self.poller.wait(0):  # epoll reports a socket for as long as it is ready
            self._poll_soon()
        self.host.world.elections.observe(self)

    def answer_command(self, word: str) -> bytes:
        assert word == "isro"
        return _isro(SimpleNamespace(mode=_mode(self.replica), replica=self.replica)).encode()
