"""Goodput of one lock: the holds a second while ever more threads ask for it with a timeout.

The threads share one client, whose link is delayed. Each asks once. All libraries are offered the
same loads, which are multiples of what an ideal lock could serve over that link.
"""

import itertools
import math
import random
import time
from collections.abc import Callable, Iterator
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import AbstractContextManager, contextmanager, suppress
from queue import Empty, SimpleQueue
from typing import Any

from benchmarks.uses.crew import Failed, Report, crew_of
from benchmarks.uses.libraries import Coord, PeerLibrary
from benchmarks.uses.stage import Figure, UseStage
from tests.support.machine import slow_links
from tests.support.processes import reserve_ports

DELAY_MS = 20
"""Each way between the client and its replica."""
BODY_S = 0.04
TIMEOUT_S = 1.0
IDEAL = 1 / (BODY_S + 2 * DELAY_MS / 1000)
"""The holds a second of a lock that passes in one round trip."""
LOADS = (0.5, 1, 2, 5, 10)
JUDGED = (2, 10)
SETTLING_S = 1.5 * TIMEOUT_S
"""Holds count once the first callers have given up."""
LENGTH = 2.5
"""Each load counts for this many times --seconds."""
BUSY_THREADS = 8
"""So many threads without a timeout measure the capacity."""

Lock = Callable[[float | None], AbstractContextManager[object]]
"""Takes a timeout. Its block raises TimeoutError instead of beginning."""

now = time.monotonic


class Callers:
    """The threads that ask for one lock, and when each has held it."""

    def __init__(self, lock: Lock) -> None:
        self._lock = lock
        self._spans: list[tuple[float, float]] = []
        self.longest_wait_s = 0.0
        """Of the calls with a timeout."""

    def capacity(self, seconds: float) -> float:
        """Return the holds a second of threads that have no timeout, and ask again at once."""

        def keep_calling() -> None:
            while now() < begin + seconds:
                self._call(None)

        begin = now() + SETTLING_S
        with ThreadPoolExecutor(BUSY_THREADS) as threads:
            calls = [threads.submit(keep_calling) for _ in range(BUSY_THREADS)]
        return self._rate(calls, begin, seconds)

    def goodput(self, offered: float, seconds: float) -> float:
        """Return the holds a second while `offered` callers a second come at random moments."""
        start = now()
        count = round(offered * (SETTLING_S + seconds))
        chance = random.Random(0)
        calls = []
        with ThreadPoolExecutor(count) as threads:
            for number in range(count):
                time.sleep(max(0, start + (number + chance.random()) / offered - now()))
                calls.append(threads.submit(self._call, TIMEOUT_S))
        return self._rate(calls, start + SETTLING_S, seconds)

    def _call(self, timeout: float | None) -> None:
        began = now()
        entered = math.inf
        with suppress(TimeoutError), self._lock(timeout):
            entered = now()
            time.sleep(BODY_S)
            self._spans.append((entered, now()))
        if timeout is not None:
            self.longest_wait_s = max(self.longest_wait_s, min(entered, now()) - began)

    def _rate(self, calls: list[Future[None]], begin: float, seconds: float) -> float:
        for each in calls:
            each.result()  # raises the error of a lost lock
        if any(after[0] < before[1] for before, after in itertools.pairwise(sorted(self._spans))):
            raise Failed("two holders at once")
        return sum(begin <= entered < begin + seconds for entered, _ in self._spans) / seconds


def goodput(stage: UseStage, _count: int) -> Figure:
    """Return the lowest goodput at the judged loads, in per cent of the library's own capacity."""
    seconds = LENGTH * stage.seconds

    def part(report: Report) -> None:
        with stage.connect(("127.0.0.1", port)) as library:
            callers = Callers(lock_of(library, stage.name))
            report(callers.capacity(seconds))
            for load in LOADS:
                report(callers.goodput(load * IDEAL, seconds))
            report(callers.longest_wait_s)

    [port] = reserve_ports(1)
    [(_, replica)] = stage.addresses(1)
    with slow_links(stage.servers.folder, DELAY_MS, {port: replica}), crew_of([part]) as crew:
        [capacity] = crew.hear()
        reports = []
        for _ in range(len(LOADS) + 1):
            crew.tell()
            reports += crew.hear()
    if not capacity:
        raise Failed(f"nothing was done within {seconds:g} s: try more --seconds")
    *rates, longest_s = reports
    served = dict(zip(LOADS, rates, strict=True))
    curve = {load * IDEAL: rate for load, rate in served.items()}
    notes = [
        f"capacity without a timeout: {capacity:.1f} a second; longest wait: {longest_s:.2f} s",
        "served: " + ", ".join(f"{rate:.1f} of {offered:g}" for offered, rate in curve.items()),
    ]
    return Figure(100 * min(served[load] for load in JUDGED) / capacity, notes=notes, curve=curve)


def lock_of(library: PeerLibrary, name: str) -> Lock:
    """Return the lock of coord or of kazoo."""
    zk = library.handle
    if isinstance(library, Coord):
        return lambda timeout: zk.lock(name, timeout=timeout)
    from kazoo.exceptions import LockTimeout

    idle: SimpleQueue[Any] = SimpleQueue()

    @contextmanager
    def block(timeout: float | None) -> Iterator[None]:
        try:
            lock = idle.get_nowait()  # a new one would first make sure of its path
        except Empty:
            lock = zk.Lock(name)
        try:
            if not lock.acquire(timeout=timeout):
                raise TimeoutError
            yield
            lock.release()
        except LockTimeout:
            raise TimeoutError from None
        finally:
            idle.put(lock)

    return block
