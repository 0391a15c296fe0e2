"""Measure the client's CPU time per request, for coord's client and for kazoo.

    python -m benchmarks client

In the first four columns, a client has up to 100 requests in flight on one connection. kazoo uses
its asynchronous calls. coord's client uses plain awaits in 100 tasks of Trio or of asyncio, and
batches of 100. In the last two columns, one thread makes one call at a time. The CPU time is that
of this process, with all its threads. Each round measures the columns in turn, and the table shows
the median of the rounds.
"""

import argparse
import asyncio
import json
import statistics
import tempfile
import time
from collections import deque
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Any

import trio

from benchmarks.ensemble import TICK_MS
from coord import client
from tests.support.servers import CoordEnsemble
from tests.support.servers import kazoo as kazoo_client

OUTSTANDING = 100
VALUE = bytes(100)
PATH = "/benchmark"
OPERATIONS = ("get", "set")

BESIDE = {"await": "kazoo", "batch": "kazoo", "asyncio": "kazoo", "thread": "kazoo alone"}
"""For each column of coord's client, the column of kazoo that it is compared with."""


class Stopwatch:
    """Measures this process's CPU time in a `with` block, in microseconds per operation."""

    def __init__(self, operations: int) -> None:
        self._operations = operations
        self.microseconds = 0.0

    def __enter__(self) -> Stopwatch:
        self._began = time.process_time()
        return self

    def __exit__(self, *_: object) -> None:
        self.microseconds = (time.process_time() - self._began) / self._operations * 1e6


def kazoo(hosts: str, operation: str, count: int) -> float:
    """Return the CPU microseconds per operation with kazoo's asynchronous calls."""

    def send() -> Any:
        return theirs.get_async(PATH) if operation == "get" else theirs.set_async(PATH, VALUE)

    with kazoo_client(hosts) as theirs:
        send().get()
        with Stopwatch(count) as watch:
            under_way = deque(send() for _ in range(OUTSTANDING))
            for _ in range(count - OUTSTANDING):
                under_way.popleft().get()
                under_way.append(send())
            for each in under_way:
                each.get()
        return watch.microseconds


async def plain_awaits(hosts: str, operation: str, count: int) -> float:
    """Return the CPU microseconds per operation when 100 Trio tasks await coord's client."""
    async with client.connect(hosts) as zk:

        async def work(times: int) -> None:
            for _ in range(times):
                if operation == "get":
                    await zk.get(PATH)
                else:
                    await zk.set(PATH, VALUE)

        await work(1)
        with Stopwatch(count) as watch:
            async with trio.open_nursery() as nursery:
                for _ in range(OUTSTANDING):
                    nursery.start_soon(work, count // OUTSTANDING)
        return watch.microseconds


async def batches(hosts: str, operation: str, count: int) -> float:
    """Return the CPU microseconds per operation with `zk.batch()`, reading every result."""
    async with client.connect(hosts) as zk:
        await zk.get(PATH)
        with Stopwatch(count) as watch:
            for _ in range(count // OUTSTANDING):
                async with zk.batch() as batch:
                    if operation == "get":
                        answers: list[client.Answer[Any]] = [
                            batch.get(PATH) for _ in range(OUTSTANDING)
                        ]
                    else:
                        answers = [batch.set(PATH, VALUE) for _ in range(OUTSTANDING)]
                for each in answers:
                    each.result()
        return watch.microseconds


async def in_asyncio(hosts: str, operation: str, count: int) -> float:
    """Return the CPU microseconds per operation when 100 asyncio tasks await coord's client."""
    async with client.asyncio.connect(hosts) as zk:

        async def work(times: int) -> None:
            for _ in range(times):
                await (zk.get(PATH) if operation == "get" else zk.set(PATH, VALUE))

        await work(1)
        with Stopwatch(count) as watch:
            await asyncio.gather(*(work(count // OUTSTANDING) for _ in range(OUTSTANDING)))
        return watch.microseconds


def one_by_one(zk: Any, operation: str, count: int) -> float:
    """Return the CPU microseconds per operation when one thread makes one call at a time."""
    zk.get(PATH)
    with Stopwatch(count) as watch:
        for _ in range(count):
            if operation == "get":
                zk.get(PATH)
            else:
                zk.set(PATH, VALUE)
    return watch.microseconds


def in_a_thread(hosts: str, operation: str, count: int) -> float:
    """Return the CPU microseconds per operation of coord's blocking client, one call at a time."""
    with client.blocking.connect(hosts) as zk:
        return one_by_one(zk, operation, count)


def kazoo_alone(hosts: str, operation: str, count: int) -> float:
    """Return the CPU microseconds per operation of kazoo, one call at a time."""
    with kazoo_client(hosts) as theirs:
        return one_by_one(theirs, operation, count)


WAYS: dict[str, Callable[[str, str, int], float]] = {
    "kazoo": kazoo,
    "await": lambda *arguments: trio.run(plain_awaits, *arguments),
    "batch": lambda *arguments: trio.run(batches, *arguments),
    "asyncio": lambda *arguments: asyncio.run(in_asyncio(*arguments)),
    "kazoo alone": kazoo_alone,
    "thread": in_a_thread,
}
"""The table's columns: each is one way to send requests, and the function that measures it."""


async def prepare(hosts: str) -> None:
    """Create the znode that the benchmark reads and writes."""
    async with client.connect(hosts) as zk:
        await zk.create(PATH, VALUE)


def measure(hosts: str, rounds: int, count: int) -> list[dict[str, Any]]:
    """Measure `get` and `set` with each kind of client; print and return the table's rows."""
    trio.run(prepare, hosts)
    print(" " * 6 + "".join(f"{name:>12}" for name in WAYS), " microseconds of client CPU each")
    table: list[dict[str, Any]] = []
    for operation in OPERATIONS:
        for way in WAYS.values():
            way(hosts, operation, OUTSTANDING)
        times: dict[str, list[float]] = {name: [] for name in WAYS}
        for _ in range(rounds):
            for name, way in WAYS.items():
                times[name].append(way(hosts, operation, count))
        medians = {name: statistics.median(found) for name, found in times.items()}
        row: dict[str, Any] = {"operation": operation, **medians}
        print(f"{operation:6}" + "".join(f"{medians[name]:>12.1f}" for name in WAYS), flush=True)
        ratios = {name: medians[name] / medians[beside] for name, beside in BESIDE.items()}
        shown = "".join(f"{ratios[name]:12.2f}" if name in ratios else " " * 12 for name in WAYS)
        print(f"ratio {shown}".rstrip(), flush=True)
        table.append({**row, **{f"{name} ratio": ratio for name, ratio in ratios.items()}})
    return table


def main(arguments: Sequence[str]) -> int:
    """Run the benchmark."""
    parser = argparse.ArgumentParser(
        prog="python -m benchmarks client",
        description=__doc__,
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    parser.add_argument("--replicas", type=int, default=1, metavar="N")
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--requests", type=int, default=10_000, help="in each round")
    parser.add_argument("--json", type=Path, metavar="FILE", help="also write the table there")
    options = parser.parse_args(arguments)
    with (
        tempfile.TemporaryDirectory() as folder,
        CoordEnsemble(Path(folder), options.replicas, tick_ms=TICK_MS) as ensemble,
    ):
        table = measure(ensemble.hosts, options.rounds, options.requests)
    if options.json:
        options.json.write_text(json.dumps(table))
    return 0
