"""Measure locks per second, and a baseline of *plain calls*.

Where each thread or task has its own lock, the plain calls are one create and one delete for each
lock. Where processes share one lock, they are a single client's consecutive writes, each of which
stands for one handover.

The baseline is not an upper bound. A thread's plain write starts a Trio task and its lock usually
does not, so the lock may be faster.

Each thread or task repeats a step, such as taking and releasing a lock, first to warm up and then
for the measured period.
"""

import itertools
import time
from collections.abc import Awaitable, Callable, Sequence
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import suppress
from functools import partial
from typing import Any, NamedTuple

import trio

from benchmarks.uses.bare_lock import ENDINGS, BareLock
from benchmarks.uses.client_processes import Failed, Part, Report, start_processes
from benchmarks.uses.libraries import Address, PeerLibrary
from benchmarks.uses.measurement import Figure, Setup
from coord import client

WARM_UP_SHARE = 0.25
BODY_S = 0.001
"""How long a contended lock is held during the warm-up.

Without that delay, two simultaneous holders would rarely overlap, and so go undetected.
"""
PASSED = "% passed to another"

Span = tuple[float, float]
Step = Callable[[bool], Span]
"""One iteration of a rate benchmark. It takes whether the warm-up is over.

It returns when its lock was entered and left, or the current time twice if it takes no lock.
"""
TaskStep = Callable[[client.Client, str], Awaitable[None]]

now = time.monotonic


class StepsDone(NamedTuple):
    """The result of one client process: the times of its iterations, and its CPU time."""

    spans: list[Span]
    cpu_s: float
    """The process's CPU time during the measured period."""


def taking(library: PeerLibrary, name: str, *, body_s: float = 0.0, is_bare: bool = False) -> Step:
    """Return a function that takes the lock once and releases it."""
    block = BareLock(library, name).hold if is_bare else library.lock(name)

    def step(counts: bool) -> Span:  # noqa: FBT001
        with block():
            entered = now()
            if body_s and not counts:
                time.sleep(body_s)
            return entered, now()

    return step


def creating(library: PeerLibrary, name: str) -> Step:
    """Return a function that creates one ephemeral sequential znode in coord, and deletes it."""
    zk = library.handle
    library.create(name)

    def step(_counts: bool) -> Span:  # noqa: FBT001
        zk.delete(zk.create(f"{name}/n", b"", ephemeral=True, sequence=True))
        return now(), now()

    return step


def creating_three(library: PeerLibrary, name: str) -> Step:
    """Return a function that creates and deletes a lock contender's three znodes in coord.

    coord's lock has three so that kazoo and Curator see the contender too.
    """
    zk = library.handle
    library.create(name)

    def step(_counts: bool) -> Span:  # noqa: FBT001
        _deleting(zk, _joining(zk, name).commit()).commit()
        return now(), now()

    return step


def _joining(zk: Any, name: str) -> Any:
    all_three = zk.transaction()
    for ending in ENDINGS:
        all_three.create(f"{name}/{0:049}{ending}", ephemeral=True, sequence=True)
    return all_three


def _deleting(zk: Any, paths: Sequence[str]) -> Any:
    all_three = zk.transaction()
    for path in paths:
        all_three.delete(path)
    return all_three


def writing(library: PeerLibrary, name: str) -> Step:
    """Return a function that makes one write."""
    library.create(name)

    def step(_counts: bool) -> Span:  # noqa: FBT001
        library.put(name, b"")
        return now(), now()

    return step


def own_locks(stage: Setup, threads: int) -> Figure:
    """Measure locks per second while each thread of one process takes its own lock."""
    return _of_one_process(stage, threads, taking)


def own_znodes(stage: Setup, threads: int) -> Figure:
    """Measure the baseline for `own_locks`: each thread creates and deletes its own znodes."""
    return _of_one_process(stage, threads, creating)


def own_writes(stage: Setup, threads: int) -> Figure:
    """Measure only the two transactions of each lock in `own_locks`, without the recipe."""
    return _of_one_process(stage, threads, creating_three)


def one_lock(stage: Setup, processes: int, *, is_bare: bool = False) -> Figure:
    """Measure locks per second while processes share one lock. Raise `Failed` on two holders."""
    step = partial(taking, body_s=BODY_S, is_bare=is_bare)
    parts = [_threads(stage, at, [stage.name], step) for at in stage.addresses(processes)]
    figure, done = _run(stage, parts)
    figure.details[PASSED] = 100 * passed_share([each.spans for each in done])
    return figure


def one_writer(stage: Setup, _processes: int) -> Figure:
    """Measure the baseline for `one_lock`: one client's writes, each in place of a handover."""
    return _of_one_process(stage, 1, writing)


def passed_share(holders: Sequence[Sequence[Span]]) -> float:
    """Return the share of acquisitions at which the lock changed hands; `Failed` if two overlap."""
    holds = sorted((*span, holder) for holder, spans in enumerate(holders) for span in spans)
    passes = 0
    for (_, left, before), (entered, _, after) in itertools.pairwise(holds):
        if entered < left:
            raise Failed(f"two holders at once: processes {before} and {after}")
        passes += before != after
    return passes / max(1, len(holds) - 1)


def task_locks(stage: Setup, tasks: int) -> Figure:
    """Measure locks per second while each Trio task of one client takes its own lock."""

    async def step(zk: client.Client, name: str) -> None:
        async with zk.lock(name):
            pass

    return _run(stage, [_tasks(stage, tasks, step)])[0]


def task_znodes(stage: Setup, tasks: int) -> Figure:
    """Measure the baseline for `task_locks`: each task creates and deletes its own znodes."""

    async def step(zk: client.Client, name: str) -> None:
        await zk.delete(await zk.create(f"{name}/n", b"", ephemeral=True, sequence=True))

    return _run(stage, [_tasks(stage, tasks, step)])[0]


def task_writes(stage: Setup, tasks: int) -> Figure:
    """Measure only the two transactions of each lock in `task_locks`, without the recipe."""

    async def step(zk: client.Client, name: str) -> None:
        await _deleting(zk, await _joining(zk, name).commit()).commit()

    return _run(stage, [_tasks(stage, tasks, step)])[0]


def _of_one_process(stage: Setup, threads: int, step: Callable[[PeerLibrary, str], Step]) -> Figure:
    names = [f"{stage.name}-{number}" for number in range(threads)]
    return _run(stage, [_threads(stage, stage.addresses(1)[0], names, step)])[0]


def _run(stage: Setup, parts: Sequence[Part]) -> tuple[Figure, list[StepsDone]]:
    with start_processes(parts) as programs:
        programs.hear()
        begin = now() + WARM_UP_SHARE * stage.seconds
        end = begin + stage.seconds
        programs.tell((begin, end))
        servers_s = _growth(stage.servers.cpu_seconds, begin, end)
        done: list[StepsDone] = programs.hear()
    spans, clients_s = [each.spans for each in done], sum(each.cpu_s for each in done)
    return rate_of(stage, spans, (begin, end), clients_s, servers_s), done


def rate_of(
    stage: Setup, spans: Sequence[Sequence[Span]], period: Span, clients_s: float, servers_s: float
) -> Figure:
    """Return the rate of the steps that ended within a period, given the CPU time used in it."""
    begin, end = period
    steps = sum(begin <= left < end for each in spans for _, left in each)
    if not steps:
        raise Failed(f"nothing was done within {stage.seconds:g} s: try more --seconds")
    details = {"us of the clients": 1e6 * clients_s / steps}
    if stage.servers.kind != "postgres":  # its CPU time is spent in child processes
        details["us of the servers"] = 1e6 * servers_s / steps
    return Figure(steps / stage.seconds, details)


def _growth(clock: Callable[[], float], begin: float, end: float) -> float:
    time.sleep(max(0.0, begin - now()))
    before = clock()
    time.sleep(max(0.0, end - now()))
    return clock() - before


def _threads(
    stage: Setup,
    address: Address,
    names: Sequence[str],
    step_of: Callable[[PeerLibrary, str], Step],
) -> Part:
    times: Future[Span] = Future()

    def repeat(step: Step) -> list[Span]:
        spans = []
        begin, end = times.result()
        while (time_now := now()) < end:
            spans.append(step(time_now >= begin))
        return spans

    def part(report: Report) -> None:
        with stage.connect(address) as library, ThreadPoolExecutor(len(names)) as threads:
            steps = [step_of(library, name) for name in names]
            first = list(threads.map(lambda step: step(False), steps))  # noqa: FBT003
            running = [threads.submit(repeat, step) for step in steps]
            times.set_result(report(None))
            cpu_s = _growth(time.process_time, *times.result())
            report(StepsDone(first + [span for each in running for span in each.result()], cpu_s))

    return part


def _tasks(stage: Setup, tasks: int, step: TaskStep) -> Part:
    host, port = stage.addresses(1)[0]
    names = [f"{stage.name}-{number}" for number in range(tasks)]
    spans: list[Span] = []

    async def repeat(zk: client.Client, name: str, end: float) -> None:
        while now() < end:
            await step(zk, name)
            spans.append((now(), now()))

    async def main(report: Report) -> None:
        async with stage.connect_trio(f"{host}:{port}") as zk:
            async with zk.batch() as batch:
                made = [batch.create(name, b"") for name in names]
            for each in made:
                with suppress(client.NodeExists):
                    each.result()
            begin, end = report(None)
            async with trio.open_nursery() as nursery:
                for name in names:
                    nursery.start_soon(repeat, zk, name, end)
                cpu_s = await trio.to_thread.run_sync(_growth, time.process_time, begin, end)
            report(StepsDone(spans, cpu_s))

    return lambda report: trio.run(main, report)
