"""The rows of `uses`. A new row is a `Measure` and a line in `ROWS`."""

import uuid
from collections.abc import Mapping
from functools import partial

import attrs

from benchmarks.uses import (
    curator,
    fairness,
    latencies,
    over_http,
    overload,
    processor_time,
    rates,
    releases,
    round_trips,
    shards,
)
from benchmarks.uses.curator import CURATORS, CuratorOnZooKeeper
from benchmarks.uses.libraries import (
    LIBRARIES,
    Coord,
    CoordReleasingOnCrash,
    CoordWithTimeout,
    Kazoo,
    KazooWithTimeout,
    Library,
)
from benchmarks.uses.measurement import Measure
from benchmarks.uses.over_http import CoordHttp, EtcdHttp, EtcdHttpLeasing

PLAIN = "plain calls"
WRITES = "a lock's writes alone"
BARE = "a bare socket"
RATE = "a second"
MS = "ms"
TRIPS = "round trips"
TIMES = "times"


@attrs.frozen
class UseRow:
    """One row of the `uses` benchmark: what it measures, and with which client libraries.

    Unless `beside` is None, the first library's result is compared with the result of that label.
    """

    title: str
    """The row's title, with {} in place of `count`."""
    measure: Measure
    unit: str
    beside: str | None = Kazoo.label
    count: int = 1
    """The number of processes, threads, tasks or watchers. --scale multiplies it, unless 1."""
    plain: Measure | None = None
    libraries: tuple[type[Library], ...] = LIBRARIES
    bounds: Mapping[str, Measure] = attrs.field(factory=dict)
    """Extra measurements, by label, of stripped-down locks that show where the time goes."""


def _own_locks(title: str, count: int) -> UseRow:
    row = UseRow(title, rates.own_locks, RATE, count=count, plain=rates.own_znodes)
    return attrs.evolve(row, bounds={WRITES: rates.own_writes})


def _one_lock(processes: int) -> UseRow:
    row = UseRow("{} processes on one lock", rates.one_lock, RATE, count=processes)
    bare = partial(rates.one_lock, is_bare=True)
    return attrs.evolve(row, plain=rates.one_writer, bounds={BARE: bare})


def _with_curator(title: str, measure: Measure, count: int) -> UseRow:
    return UseRow(title, measure, RATE, CuratorOnZooKeeper.label, count, libraries=CURATORS)


def _cost(title: str, measure: Measure) -> UseRow:
    title = f"the client's processor time for a free lock, {title}"
    return UseRow(title, measure, TIMES, beside=None, libraries=(Coord,))


def _trips(title: str, measure: Measure, count: int = 1) -> UseRow:
    return UseRow(title, measure, TRIPS, beside=None, count=count, libraries=(Coord,))


def _release(files: int, readers: int) -> UseRow:
    """Return a row that times a change of many files; it fails on a missed or partial change."""
    title = f"a release of {files} files reaches the last of {{}} readers"
    return UseRow(title, releases.of_files(files), MS, None, readers, libraries=(Coord,))


def _over_http(title: str, measure: Measure, unit: str, count: int = 1) -> UseRow:
    return UseRow(title, measure, unit, EtcdHttp.label, count, libraries=(CoordHttp, EtcdHttp))


ROWS = {
    "one": _own_locks("one process takes and releases", 1),
    "timeout": UseRow(
        "one process takes with timeout= and releases",
        rates.own_locks,
        RATE,
        libraries=(CoordWithTimeout, KazooWithTimeout),
    ),
    "two": _one_lock(2),
    "sixteen": _one_lock(16),
    "cost-tls": _cost("TLS against plain", processor_time.of_tls),
    "cost-limit": _cost("with timeout= against without", processor_time.of_timeout),
    "threads": _own_locks("{} threads, a lock each", 100),
    "tasks": UseRow(
        "{} Trio tasks, a lock each",
        rates.task_locks,
        RATE,
        beside=PLAIN,
        count=200,
        plain=rates.task_znodes,
        libraries=(Coord,),
        bounds={WRITES: rates.task_writes},
    ),
    "curator1": _with_curator("one session of Curator takes and releases", curator.own_locks, 1),
    "curator2": _with_curator("{} sessions of Curator on one lock", curator.one_lock, 2),
    "curator16": _with_curator("{} sessions of Curator on one lock", curator.one_lock, 16),
    "curator100": _with_curator("{} threads of Curator, a lock each", curator.own_locks, 100),
    "watchers": UseRow(
        "a change reaches the last of {} watchers", latencies.last_watcher, MS, count=1000
    ),
    "release": _release(100, 100),
    "fleet": _release(100, 1000),
    "large": _release(900, 100),
    "kill": UseRow(
        "the next holder has the lock after kill -9",
        latencies.after_a_kill,
        MS,
        beside=None,
        libraries=(CoordReleasingOnCrash, *LIBRARIES),
    ),
    "shards": UseRow(
        f"{shards.SHARDS} shards without an owner, when a worker joins {{}} others",
        shards.without_owner,
        "shard-seconds",
        count=8,
        libraries=(Coord, Kazoo),
    ),
    "overload": UseRow(
        "a lock's goodput while twice and ten times too many threads ask with timeout=",
        overload.goodput,
        "% of capacity",
        beside=None,
        libraries=(Coord, Kazoo),
    ),
    "overload16": UseRow(
        "a lock's goodput while too many threads of {} processes ask with timeout=",
        overload.goodput,
        "% of capacity",
        beside=None,
        count=16,
        libraries=(Coord, Kazoo),
    ),
    "web": UseRow(
        "a web process asks ten times a second for a lock that {} workers keep busy",
        fairness.served,
        "% served",
        beside=None,
        count=3,
        libraries=(Coord, Kazoo),
    ),
    "enter": _trips("entering a free lock", round_trips.entering(lambda zk, path: zk.lock(path))),
    "enter-new": _trips(
        "entering a lock whose path is new",
        round_trips.entering(lambda zk, path: zk.lock(f"{path}/{uuid.uuid4()}")),
    ),
    "try": _trips(
        "entering with timeout=0", round_trips.entering(lambda zk, path: zk.lock(path, timeout=0))
    ),
    "pass": _trips("a lock passes", round_trips.passing(lambda zk, path: zk.lock(path))),
    "term": _trips("a leadership passes", round_trips.passing(lambda zk, path: zk.lead(path, b""))),
    "semaphore": _trips(
        "entering a semaphore", round_trips.entering(lambda zk, path: zk.semaphore(path, 3))
    ),
    "hundred": _trips("{} tasks take and release a lock each", round_trips.many_locks, count=100),
    "read": _trips("a read that sees every earlier write", round_trips.fresh_read),
    "http-lock": _over_http("one HTTP client takes and releases", over_http.locks, RATE),
    "http-lease": attrs.evolve(
        _over_http(
            "one HTTP client locks; etcd takes a lease for each hold", over_http.locks, RATE
        ),
        libraries=(CoordHttp, EtcdHttpLeasing),
    ),
    "http-wait": _over_http(
        "a change reaches the last of {} waiting requests", over_http.last_waiter, MS, 1000
    ),
    "http-size": UseRow(
        f"a gateway's memory with {over_http.WAITING:,} waiting requests",
        over_http.memory,
        "MB",
        beside=None,
        libraries=(CoordHttp,),
    ),
}

GROUPS = {
    "rates": [name for name, row in ROWS.items() if row.unit == RATE],
    "costs": [name for name, row in ROWS.items() if row.unit == TIMES],
    "trips": [name for name, row in ROWS.items() if row.unit == TRIPS],
    "http": [name for name, row in ROWS.items() if CoordHttp in row.libraries],
    "curator": [name for name, row in ROWS.items() if row.libraries == CURATORS],
}
"""Names that --rows accepts for groups of rows."""


def comparison(row: UseRow, values: Mapping[str, float]) -> str:
    """Return the line "N times as fast as ..." for a row, or "" if a value is missing or 0."""
    ours = values.get(row.libraries[0].label)
    theirs = values.get(row.beside) if row.beside else None
    if not ours or not theirs:
        return ""
    ratio = ours / theirs if row.unit == RATE else theirs / ours
    return f"{ratio:.2f} times as fast as {row.beside}"
