"""One interface over the usual blocking Python client of each system that `uses` compares.

The locks are the systems' own: a library's lock class, or PostgreSQL's advisory locks.
"""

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
"""The session timeout, or the lock's TTL, of a holder that the benchmark is going to kill."""
LASTING_S = 3600
"""The default TTL of a lock.

It is long because etcd's client leaves a lease behind for each lock, which must not expire during
the benchmark.
"""
SESSION_S_MAX = 40
"""The default session timeout, long enough for a thousand clients on a busy machine."""

Address = tuple[str, int]
Block = Callable[[], AbstractContextManager[object]]
Heard = Callable[[bytes], None]


class Library:
    """A client library together with the system that it calls: one line in a row's results."""

    server: ClassVar[str]
    label: ClassVar[str]
    can_log_in: ClassVar[bool] = False
    """Whether it uses a login, so that --secure can measure this library."""


class PeerLibrary(Library, ABC):
    """A connected client of one system, which closes at the end of a `with` block.

    A PostgreSQL client that has called `watch` stays open until its process exits. The names of
    locks and values are paths such as /a.
    """

    module: ClassVar[str]
    """The Python module of the client library, which must be installed."""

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
        """Connect, and return the library's native client object."""

    @abstractmethod
    def lock(self, name: str) -> Block:
        """Return a function that gives a context manager for the lock. One thread may reuse it."""

    @abstractmethod
    def put(self, name: str, value: bytes) -> None:
        """Send a new value to its watchers. PostgreSQL and Redis only notify, and store nothing."""

    @abstractmethod
    def watch(self, name: str, heard: Heard) -> None:
        """Watch a value in the background, and call `heard` with each new version."""

    def create(self, name: str) -> None:
        """Create an empty value that can be changed and watched."""
        self.put(name, b"")


def _in_background(values: Callable[[], Iterator[bytes]], heard: Heard) -> None:
    def follow() -> None:
        # Closing the client ends this loop with an exception. If it ends earlier, the row misses
        # this watcher and fails.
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
        lock = self.handle.Lock(name)  # reused: a new Lock would first call ensure_path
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
    """The client python-etcd3, in the fork that works with current protobuf: etcd-sdk-python."""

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
            for event in getattr(response, "events", ()):  # a final error has no events
                heard(event.value)

        self.handle.add_watch_callback(name, told)


class Postgres(PeerLibrary):
    """PostgreSQL through psycopg. Advisory locks belong to a connection, so each thread has one."""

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
        self.stack.pop_all()  # `notifies` blocks closing; the process's exit closes it
        _in_background(lambda: (each.payload.encode() for each in self.handle.notifies()), heard)


class Redis(PeerLibrary):
    """Redis through redis-py. Its lock has no queue: a waiter tries again every 0.1 s."""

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
