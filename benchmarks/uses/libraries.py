"""Each peer's usual Python client for threads, used as its own manual shows."""

import importlib
import threading
import zlib
from abc import ABC, abstractmethod
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, ExitStack, contextmanager, suppress
from typing import Any, ClassVar, Self

from benchmarks.login import BenchmarkLogin, coord_options, kazoo_options
from coord import client
from tests.support.servers import kazoo

TIMEOUT_S = 10
"""Of the session or the lock of a holder that is going to be killed."""
LASTING_S = 3600
"""Of other locks. etcd's client leaves a lease behind for each; none shall expire in a run."""
SESSION_S_MAX = 40
"""Of other sessions, so that a thousand clients on a busy machine keep theirs."""

Address = tuple[str, int]
Block = Callable[[], AbstractContextManager[object]]
Heard = Callable[[bytes], None]


class PeerLibrary(ABC):
    """A connected client; as a context it closes in the end. Names are paths such as /a."""

    server: ClassVar[str]
    label: ClassVar[str]
    module: ClassVar[str]
    """What must be installed."""
    can_log_in: ClassVar[bool] = False
    """Whether `connect` uses `login`, so that --secure can measure this library."""

    def __init__(
        self, address: Address, ttl_s: int = LASTING_S, login: BenchmarkLogin | None = None
    ) -> None:
        self.login = login
        self.host, self.port = address
        self.ttl_s = ttl_s
        self.session_s = min(ttl_s, SESSION_S_MAX)
        self.stack = ExitStack()
        self.handle = self.connect(importlib.import_module(self.module))

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.stack.close()

    @abstractmethod
    def connect(self, module: Any) -> Any:
        """Return the library's own client."""

    @abstractmethod
    def lock(self, name: str) -> Block:
        """Return what one thread calls, again and again, for a block that holds the lock."""

    @abstractmethod
    def put(self, name: str, value: bytes) -> None:
        """Change a value, and so tell its watchers."""

    @abstractmethod
    def watch(self, name: str, heard: Heard) -> None:
        """Have each new value passed to `heard`, in the background."""

    def create(self, name: str) -> None:
        """Make a value that can be changed and watched."""
        self.put(name, b"")


def _in_background(values: Callable[[], Iterator[bytes]], heard: Heard) -> None:
    def follow() -> None:
        # Closing the client ends it. After an earlier end, the row misses this watcher and fails.
        with suppress(Exception):
            for value in values():
                heard(value)

    threading.Thread(target=follow, daemon=True).start()


class Coord(PeerLibrary):
    server = "coord"
    label = "coord"
    module = "coord.client.blocking"
    can_log_in = True
    options: ClassVar[dict[str, Any]] = {}

    def connect(self, module: Any) -> Any:
        hosts = f"{self.host}:{self.port}"
        options = self.options | coord_options(self.login)
        connecting = module.connect(hosts, session_timeout=self.session_s, **options)
        return self.stack.enter_context(connecting)

    def lock(self, name: str) -> Block:
        return lambda: self.handle.lock(name)

    def create(self, name: str) -> None:
        with suppress(client.NodeExists):
            self.handle.create(name, b"")

    def put(self, name: str, value: bytes) -> None:
        self.handle.set(name, value)

    def watch(self, name: str, heard: Heard) -> None:
        _in_background(lambda: (each.data for each in self.handle.watch(name) if each), heard)


class CoordReleasingOnCrash(Coord):
    label = "coord, release_on_crash"
    options = {"release_on_crash": True}


class CoordWithTimeout(Coord):
    def lock(self, name: str) -> Block:
        return lambda: self.handle.lock(name, timeout=LASTING_S)


class Kazoo(PeerLibrary):
    server = "zookeeper"
    label = "kazoo on ZooKeeper"
    module = "kazoo"
    can_log_in = True

    def connect(self, _module: Any) -> Any:
        hosts = f"{self.host}:{self.port}"
        connecting = kazoo(hosts, timeout=self.session_s, **kazoo_options(self.login))
        return self.stack.enter_context(connecting)

    def lock(self, name: str) -> Block:
        lock = self.handle.Lock(name)  # a new one would first make sure of its path
        return lambda: lock

    def create(self, name: str) -> None:
        self.handle.ensure_path(name)

    def put(self, name: str, value: bytes) -> None:
        self.handle.set(name, value)

    def watch(self, name: str, heard: Heard) -> None:
        self.handle.DataWatch(name, lambda data, _stat: heard(data or b""))


class KazooWithTimeout(Kazoo):
    def lock(self, name: str) -> Block:
        lock = self.handle.Lock(name)

        @contextmanager
        def block() -> Iterator[None]:
            lock.acquire(timeout=LASTING_S)
            yield
            lock.release()

        return block


class Etcd(PeerLibrary):
    """python-etcd3, in the fork that works with today's protobuf: etcd-sdk-python."""

    server = "etcd"
    label = "etcd"
    module = "pyetcd"

    def connect(self, module: Any) -> Any:
        # Otherwise all clients of a process share one connection.
        own = [("grpc.use_local_subchannel_pool", 1)]
        return self.stack.enter_context(module.client(self.host, self.port, grpc_options=own))

    def lock(self, name: str) -> Block:
        lock = self.handle.lock(name, ttl=self.ttl_s)

        @contextmanager
        def block() -> Iterator[None]:
            lock.acquire(timeout=None)  # its own `with` enters after 10 s, with or without the lock
            yield
            lock.release()

        return block

    def put(self, name: str, value: bytes) -> None:
        self.handle.put(name, value)

    def watch(self, name: str, heard: Heard) -> None:
        def told(response: Any) -> None:
            for event in getattr(response, "events", ()):  # an error at the end has none
                heard(event.value)

        self.handle.add_watch_callback(name, told)


class Postgres(PeerLibrary):
    """psycopg. An advisory lock belongs to a connection, so each thread has its own."""

    server = "postgres"
    label = "one PostgreSQL"
    module = "psycopg"

    def connect(self, module: Any) -> Any:
        self._open: Callable[[], Any] = lambda: self.stack.enter_context(
            module.connect(host=self.host, port=self.port, user="postgres", autocommit=True)
        )
        return self._open()

    def lock(self, name: str) -> Block:
        connection = self._open()
        key = [zlib.crc32(name.encode())]

        @contextmanager
        def block() -> Iterator[None]:
            connection.execute("SELECT pg_advisory_lock(%s)", key)
            yield
            connection.execute("SELECT pg_advisory_unlock(%s)", key)

        return block

    def put(self, name: str, value: bytes) -> None:
        self.handle.execute("SELECT pg_notify(%s, %s)", [name, value.decode()])

    def watch(self, name: str, heard: Heard) -> None:
        self.handle.execute(f'LISTEN "{name}"')
        self.stack.pop_all()  # `notifies` keeps the connection from closing; the process ends it
        _in_background(lambda: (each.payload.encode() for each in self.handle.notifies()), heard)


class Redis(PeerLibrary):
    """redis-py. Its lock has no queue: a waiter tries again every 0.1 s."""

    server = "redis"
    label = "one Redis"
    module = "redis"

    def connect(self, module: Any) -> Any:
        options = {"max_connections": 1 << 20, "socket_timeout": None}
        return self.stack.enter_context(module.Redis(self.host, self.port, **options))

    def lock(self, name: str) -> Block:
        lock = self.handle.lock(name, timeout=self.ttl_s)
        return lambda: lock

    def put(self, name: str, value: bytes) -> None:
        self.handle.publish(name, value)

    def watch(self, name: str, heard: Heard) -> None:
        channel = self.handle.pubsub(ignore_subscribe_messages=True)
        channel.subscribe(name)
        _in_background(lambda: (each["data"] for each in channel.listen()), heard)


LIBRARIES: tuple[type[PeerLibrary], ...] = (Coord, Kazoo, Etcd, Postgres, Redis)
