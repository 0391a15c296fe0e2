"""Runs the real client library on simulated TCP. Each client program has a simulated host."""

import logging
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from contextvars import ContextVar

import pytest
import trio

from coord import client
from coord.base.wire.numbers import OpCode, UserAction
from coord.client._connection import near_servers
from coord.client._connection.distances import Distances
from coord.client.testing.connections import ClientStream
from tests.simulation.access import change_of, credential_of
from tests.simulation.administrator import CREDENTIAL
from tests.simulation.flavours import SECOND
from tests.simulation.liveness.server import CLIENT_PORT, ip_of, replica_at
from tests.simulation.session_promises import ConnectionTap
from tests.simulation.tcp import Machine, Socket

PROGRAM: ContextVar[str] = ContextVar("program", default="a program")
"""The name of the program that a task belongs to."""
SUPER_USER = [("digest", CREDENTIAL.decode())]


class TcpStream(ClientStream):
    """The client's end of a connection."""

    def __init__(self, world, sock: Socket) -> None:
        super().__init__(f"{sock.machine.name}:{sock.other.fileno()}")
        self.up = self
        self.tap = ConnectionTap(world)
        self.is_dead = False
        """Whether the client's process has died, so that it sends and receives nothing more."""
        self._network = world.tcp
        self._socket = sock
        sock.on_ready = self._read

    def send(self, data: bytes | None) -> None:
        if self.is_dead:
            return
        if data is None:
            self._socket.closes_in_order = self.ends_in_order
            self._socket.close()
        else:
            self.tap.sent(data)
            self._socket.send_all(data)

    def _read(self) -> None:
        if self.is_dead:
            return
        if data := self._socket.take():
            self.tap.received(data)
            self.arrived(data)
        if self._socket.has_ended:
            self.arrived(None)
        self._network.clock.wake()

    async def shake_hands(self) -> None:
        await self._network.shake_hands(self._socket)
        self._socket.on_ready = self._read
        self._read()


class ClientMachine:
    """The machine of one program, which knows the addresses of some replicas."""

    def __init__(self, world, name: str, site: str, servers: Iterable[int]) -> None:
        self.machine = Machine(name, site)
        self.servers = tuple(servers)
        self.unreachable: set[int] = set()
        """The replicas to which this program cannot open a new connection."""
        self.streams: list[TcpStream] = []
        self._world = world

    def reset_connections(self) -> None:
        self._world.tcp.reset(self.machine, list(self._world.machines.values()))

    def die(self, *, is_silent: bool) -> None:
        """End the program's traffic, as if its process had died.

        Its connections are closed, except with `is_silent`, which stands for the host's death.
        """
        self.unreachable = set(self.servers)
        for stream in self.streams:
            if not is_silent:
                stream.send(None)
            stream.is_dead = True

    def connect(self, **options):
        hosts = ",".join(f"{ip_of(number)}:{CLIENT_PORT}" for number in self.servers)
        clock = self._world.clock.current_time
        if self._world.plan.has_users:
            options.setdefault("auth", [("digest", credential_of(self.machine.site, 1).decode())])
        return client.connect(hosts, open_stream=self.open_stream, clock=clock, **options)

    async def open_stream(self, host: str, port: int) -> trio.abc.Stream:
        stream, _round_trip = await self._timed_connect(host, port)
        return stream

    async def _timed_connect(self, host: str, port: int) -> tuple[trio.abc.Stream, float]:
        tcp = self._world.tcp
        server = self._world.machines[replica_at(host)]
        self._world.trace(self.machine.name, "dials", server.name)
        sock = await tcp.connect(self.machine, server, port)
        if replica_at(host) in self.unreachable:
            sock.close()
            raise ConnectionRefusedError(f"{server.name} cannot be reached")
        self.streams.append(TcpStream(self._world, sock))
        return self.streams[-1], tcp.round_trip_us(self.machine, server) / SECOND

    def server_list(self, config: client.ClientConfig) -> near_servers.NearServers:
        async def resolve(host: str, port: int) -> list[tuple[str, int]]:
            return [(host, port)]

        tls = client.Tls() if self._world.plan.has_tls else None
        distances = Distances(resolve, self._timed_connect)
        return near_servers.NearServers(config.hosts.addresses, self.open_stream, distances, tls)


async def add_users(world) -> None:
    """Add one user for each site, named after the site.

    The site's programs sign in as that user.
    """
    operator = ClientMachine(world, "the operator", "A", world.replicas)
    async with operator.connect(auth=SUPER_USER) as zk:
        for site in "ABC":
            request = change_of(UserAction.ADD, site, 1, write="/")
            await zk._requests.write(OpCode.CHANGE_USER, request)


def put_clients_on_tcp(patch: pytest.MonkeyPatch) -> None:
    """Let clients prefer near servers, as they do on real sockets, and simulate their TLS."""

    async def open_encrypted(open_stream, host: str, port: int) -> trio.abc.Stream:
        stream = await open_stream(host, port)
        await stream.shake_hands()
        return stream

    patch.setattr(near_servers, "encryption", lambda _tls: open_encrypted)
    patch.setattr(
        "coord.client.client.servers_for",
        lambda config, open_stream: open_stream.__self__.server_list(config),
    )


class _ClientLog(logging.Handler):
    def __init__(self, world) -> None:
        super().__init__()
        self._world = world

    def emit(self, record: logging.LogRecord) -> None:
        line = record.getMessage()
        self._world.trace(PROGRAM.get(), line)
        if line.startswith("the session has moved to"):
            self._world.counts["client moved"] += 1


@contextmanager
def client_log_in(world, patch: pytest.MonkeyPatch) -> Iterator[None]:
    """Write the clients' log into the world's trace."""
    logger = logging.getLogger("coord.client")
    level = logger.level
    patch.setattr(logger, "handlers", [_ClientLog(world)])
    patch.setattr(logger, "propagate", False)
    logger.setLevel(logging.DEBUG if world.is_traced else logging.INFO)
    try:
        yield
    finally:
        logger.setLevel(level)
