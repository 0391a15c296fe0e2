"""The client programs of one site, and what they record.

Each election leader and each writer of small values is a thread with its own client.
"""

import itertools
import logging
import multiprocessing
import os
import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from multiprocessing.connection import Connection
from typing import Concatenate

import attrs

from benchmarks.links.servers import ROOT
from benchmarks.sites.network import Network
from coord import client
from tests.support.processes import PATIENCE_S, wait_for

WRITER_REST_S = 0.2
"""A writer's sleep between two small writes. Every measured pause includes it."""
ZNODE_BYTES = 10_000
ZNODES_PER_TRANSACTION = 25
FILLERS = 8
"""How many transactions are in flight while the tree is filled."""
FAILURES = (client.ZooKeeperError, TimeoutError)


@attrs.define
class Record:
    """The events that a site's client programs have recorded, with times of the monotonic clock."""

    losses: list[float] = attrs.field(factory=list)
    """The times at which a client lost the leadership of its election."""
    leading: set[int] = attrs.field(factory=set)
    """The numbers of the clients that currently lead their election."""
    acknowledged: list[list[float]] = attrs.field(factory=list)
    """For each writer, when its writes returned."""

    def longest_pause_s(self, begin: float, end: float, now: float) -> float:
        """Return the longest time without an acknowledgement that any writer had in a period.

        A pause counts from `begin` at the earliest. It may last beyond `end`, up to `now`.
        """
        return max(
            later - earlier
            for times in self.acknowledged
            for earlier, later in itertools.pairwise([begin, *(t for t in times if t > begin), now])
            if earlier < end
        )


class Site:
    """The client programs of one site.

    `Programs.call` invokes its methods in the site's process.
    """

    def __init__(self, name: str, config: client.ClientConfig) -> None:
        self._path = f"{ROOT}/{name}"
        self._config = config
        self._record = Record()

    def start(self, leaders: int, writers: int) -> None:
        """Start the election leaders and the writers; return when each leads or has written."""
        record = self._record
        for number in range(leaders):
            threading.Thread(target=self._lead, args=[number], daemon=True).start()
            # Stagger the starts, so that the leaders confirm their sessions at different times. The
            # age of its last confirmation decides whether a leader survives an outage.
            time.sleep(self._config.session_timeout / 6 / leaders)
        for number in range(writers):
            record.acknowledged.append([])
            threading.Thread(target=self._write, args=[number], daemon=True).start()
        wait_for(
            lambda: len(record.leading) == leaders and all(record.acknowledged),
            f"the programs of {self._path} run",
        )

    def record(self) -> Record:
        """Return a copy of the events that the site's programs have recorded."""
        record = self._record
        times = [each.copy() for each in record.acknowledged]
        return Record(record.losses.copy(), record.leading.copy(), times)

    def write_large(self, count: int, size: int, apart_s: float) -> tuple[list[float], int]:
        """Write large values with a new client; return their start times, and how many failed.

        A write that takes longer than `apart_s` delays the next one. No failed write is repeated.
        """
        begins: list[float] = []
        failures = 0
        with client.blocking.connect(self._config) as zk:
            zk.put(f"{self._path}/large", b"")
            for _ in range(count):
                begins.append(time.monotonic())
                try:
                    with client.blocking.fail_after(PATIENCE_S):
                        zk.set(f"{self._path}/large", os.urandom(size))
                except FAILURES:
                    failures += 1
                time.sleep(max(0, begins[-1] + apart_s - time.monotonic()))
        return begins, failures

    def fill(self, size: int) -> None:
        """Add about `size` bytes of znodes to the tree. The data is random, so incompressible."""

        def create(first: int) -> None:
            with zk.transaction() as transaction:
                for number in range(first, first + ZNODES_PER_TRANSACTION):
                    transaction.create(f"{self._path}/tree/{number}", os.urandom(ZNODE_BYTES))

        patient = attrs.evolve(self._config, session_timeout=40)
        with client.blocking.connect(patient) as zk, ThreadPoolExecutor(FILLERS) as threads:
            zk.put(f"{self._path}/tree", b"")
            list(threads.map(create, range(0, size // ZNODE_BYTES, ZNODES_PER_TRANSACTION)))

    def _lead(self, number: int) -> None:
        """Lead an election that has no other candidate, and rejoin it after each loss."""

        def idle(term: client.blocking.Term) -> None:
            term.on_lost((lost := threading.Event()).set)
            self._record.leading.add(number)
            lost.wait()
            self._record.leading.remove(number)
            self._record.losses.append(time.monotonic())

        with client.blocking.connect(self._config) as zk:
            zk.run_leader(f"{self._path}/leader-{number}", idle, restart=client.Backoff(longest=1))

    def _write(self, number: int) -> None:
        with client.blocking.connect(self._config) as zk:
            while True:
                with suppress(*FAILURES):
                    zk.put(f"{self._path}/writer-{number}", os.urandom(10))
                    self._record.acknowledged[number].append(time.monotonic())
                time.sleep(WRITER_REST_S)


def _obey(name: str, config: client.ClientConfig, log: str, orders: Connection) -> None:
    logging.basicConfig(filename=log, level=logging.INFO, format="%(asctime)s %(message)s")
    site = Site(name, config)
    with suppress(EOFError, KeyboardInterrupt):  # the benchmark has ended
        while True:
            method, arguments, keywords = orders.recv()
            orders.send(method(site, *arguments, **keywords))


@attrs.frozen
class Programs:
    """The benchmark's end of the pipe to a site's process."""

    _orders: Connection

    def call[**P, T](
        self, method: Callable[Concatenate[Site, P], T], *args: P.args, **kwargs: P.kwargs
    ) -> T:
        """Call a method of `Site` in the site's process, and return its result."""
        self._orders.send((method, args, kwargs))
        try:
            result: T = self._orders.recv()
        except EOFError:
            raise RuntimeError(f"a site's process ended in {method.__name__}: see above") from None
        return result


@contextmanager
def running(
    network: Network, site: str, config: client.ClientConfig, log: str
) -> Iterator[Programs]:
    """Run a site's process during a block. It has no programs until `Site.start`."""
    context = multiprocessing.get_context("spawn")
    ours, theirs = context.Pipe()
    process = context.Process(target=_obey, args=(site, config, log, theirs))
    with theirs, network.at(site):
        process.start()
    try:
        yield Programs(ours)
    finally:
        process.kill()
        process.join()
        ours.close()
