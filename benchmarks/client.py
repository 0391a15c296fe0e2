"""What a request costs the client's processor: this library's and kazoo's, beside each other.

    python -m benchmarks client

Each keeps 100 requests under way on one connection: kazoo with its asynchronous calls, this library
with plain awaits in 100 tasks of Trio or of asyncio, and with batches of 100. In the last two
columns a plain thread calls one after the other. The processor time is that of this process, all
its threads included. Rounds alternate, and every figure is the median of the rounds.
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
"""What each way is compared with."""


class Stopwatch:
    """Processor time of this process over a block, for each of so many operations."""

    def __init__(self, operations: int) -> None:
        self._operations = operations
        self.microseconds = 0.0

    def __enter__(self) -> "Stopwatch":
        self._began = time.process_time()
        return self

    def __exit__(self, *_: object) -> None:
        self.microseconds = (time.process_time() - self._began) / self._operations * 1e6


def kazoo(hosts: str, operation: str, count: int) -> float:
    """Return the microseconds of an operation with kazoo's asynchronous calls."""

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
    """Return the same with this library, an await for each in as many tasks as are under way."""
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
    """Return the same with batches, and a look at every outcome."""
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
    """Return the same with as many tasks of asyncio."""
    async with client.asyncio.connect(hosts) as zk:

        async def work(times: int) -> None:
            for _ in range(times):
                await (zk.get(PATH) if operation == "get" else zk.set(PATH, VALUE))

        await work(1)
        with Stopwatch(count) as watch:
            await asyncio.gather(*(work(count // OUTSTANDING) for _ in range(OUTSTANDING)))
        return watch.microseconds


def one_by_one(zk: Any, operation: str, count: int) -> float:
    """Return the microseconds of calls that a thread makes one after the other."""
    zk.get(PATH)
    with Stopwatch(count) as watch:
        for _ in range(count):
            if operation == "get":
                zk.get(PATH)
            else:
                zk.set(PATH, VALUE)
    return watch.microseconds


def in_a_thread(hosts: str, operation: str, count: int) -> float:
    """Return the same with this library's client for threads."""
    with client.blocking.connect(hosts) as zk:
        return one_by_one(zk, operation, count)


def kazoo_alone(hosts: str, operation: str, count: int) -> float:
    """Return the same with kazoo."""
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
"""How to send requests, kazoo's first."""


async def prepare(hosts: str) -> None:
    """Create the znode."""
    async with client.connect(hosts) as zk:
        await zk.create(PATH, VALUE)


def measure(hosts: str, rounds: int, count: int) -> list[dict[str, Any]]:
    """Print and return a line for each operation."""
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
