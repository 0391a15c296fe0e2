"""A subprocess that simulates many clients of one user, and the proxy that controls it."""

import gc
import multiprocessing
import select
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from multiprocessing.connection import Connection
from typing import Concatenate

from benchmarks import workloads
from benchmarks.fleet.clients import (
    READ_XID,
    ClientLoop,
    JavaLikeClient,
    RunawayWriter,
    Tally,
    Team,
)

READS_PER_S = 1000
READERS = 30
HOSTS = 200
WRITERS_HOST = "127.0.2.1"


class LoadGenerator:
    """Runs the simulated clients in a subprocess, and executes the benchmark's calls in between."""

    def __init__(self, team: Team, orders: Connection) -> None:
        self._orders = orders
        self._loop = ClientLoop(team)
        self._loop.handlers[orders.fileno()] = self._obey
        self._loop.poller.register(orders, select.EPOLLIN)
        self._readers: list[JavaLikeClient] = []
        self._writers: list[RunawayWriter] = []
        self._read = workloads.read(READ_XID, team.path.encode())
        self._read_until = 0.0

    def add_clients(self, count: int, host: str | None = None) -> None:
        """Add clients that connect from the address `host`, or from many loopback addresses."""
        for number in range(count):
            JavaLikeClient(self._loop, host or f"127.0.1.{1 + number % HOSTS}")

    def add_readers(self) -> None:
        self.add_clients(READERS)
        self._readers = self._loop.clients[-READERS:]
        self._read_until = time.monotonic()

    def add_writers(self, count: int) -> None:
        self._writers += [RunawayWriter(self._loop, WRITERS_HOST) for _ in range(count)]

    def start_writers(self, count: int) -> None:
        for writer in self._writers[:count]:
            writer.start()

    def reconnect_all(self) -> None:
        for client in self._loop.clients:
            client.reconnect()

    def tally(self) -> Tally:
        return self._loop.tally

    def count_out(self) -> int:
        return len(self._loop.clients) - self._loop.tally.connected

    def cpu_seconds(self) -> float:
        return time.process_time()

    def admission_times(self) -> list[float]:
        """Return the sorted times at which the clients, except the readers, first connected."""
        fleet = self._loop.clients[len(self._readers) :]
        return sorted(client.admitted_at for client in fleet if client.admitted_at is not None)

    def run(self) -> None:
        while True:
            self._loop.run_once(1 / READS_PER_S if self._readers else 0.005)
            if self._readers:
                self._send_due_reads()

    def _send_due_reads(self) -> None:
        """Send the reads needed to keep up READS_PER_S, spread over the connected readers."""
        due = int((time.monotonic() - self._read_until) * READS_PER_S)
        self._read_until += due / READS_PER_S
        connected = [reader for reader in self._readers if reader.is_connected]
        chosen = self._loop.random.sample(connected, min(due, len(connected)))
        for place, reader in enumerate(chosen):
            reader.send(self._read * len(range(place, due, len(chosen))))

    def _obey(self) -> None:
        method, arguments, keywords = self._orders.recv()
        self._orders.send(method(self, *arguments, **keywords))


class RemoteGenerator:
    """Calls the methods of a `LoadGenerator` in its process."""

    def __init__(self, orders: Connection) -> None:
        self._orders = orders

    def call[**P, T](
        self, method: Callable[Concatenate[LoadGenerator, P], T], *args: P.args, **kwargs: P.kwargs
    ) -> T:
        self._orders.send((method, args, kwargs))
        result: T = self._orders.recv()
        return result

    def wait_until_connected(self, patience_s: float) -> int:
        """Wait until all clients are connected, or time out. Return how many are not connected."""
        deadline = time.monotonic() + patience_s
        while (out := self.call(LoadGenerator.count_out)) and time.monotonic() < deadline:
            time.sleep(0.1)
        return out


def _generate(team: Team, orders: Connection) -> None:
    gc.disable()
    with suppress(EOFError, KeyboardInterrupt):  # the benchmark has ended
        LoadGenerator(team, orders).run()


@contextmanager
def generating(team: Team) -> Iterator[RemoteGenerator]:
    """Run a `LoadGenerator` process during a block. Kill it at the end, with all its clients."""
    context = multiprocessing.get_context("spawn")
    here, there = context.Pipe()
    process = context.Process(target=_generate, args=(team, there))
    with there:
        process.start()
    try:
        yield RemoteGenerator(here)
    finally:
        process.kill()
        process.join()
        here.close()
