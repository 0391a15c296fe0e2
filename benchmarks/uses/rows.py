"""The rows of `uses`, with their goals. A new row is a `Measure` and a line in `ROWS`."""

import math
import uuid
from collections.abc import Mapping
from functools import partial

import attrs

from benchmarks.uses import costs, over_http, overload, rates, releases, shards, trips, waits
from benchmarks.uses.libraries import (
    LIBRARIES,
    Coord,
    CoordReleasingOnCrash,
    CoordWithTimeout,
    Kazoo,
    KazooWithTimeout,
    PeerLibrary,
)
from benchmarks.uses.over_http import CoordHttp, EtcdHttp, EtcdHttpLeasing
from benchmarks.uses.stage import Measure

PLAIN = "plain calls"
WRITES = "a lock's writes alone"
BARE = "a bare socket"
PLAIN_SHARE = 0.8
"""A target lock rate is capped at this fraction of the baseline rate of plain writes."""
RATE = "a second"
MS = "ms"
TRIPS = "round trips"
TIMES = "times"


@attrs.frozen
class UseRow:
    """One use. The first of its libraries is judged."""

    title: str
    """With {} for the count."""
    measure: Measure
    unit: str
    goal: float
    """So many times as fast as `beside`; without that, the most in the row's unit."""
    beside: str | None = Kazoo.label
    count: int = 1
    """Of processes, threads, tasks or watchers. --scale multiplies it, unless it is 1."""
    plain: Measure | None = None
    libraries: tuple[type[PeerLibrary], ...] = LIBRARIES
    bounds: Mapping[str, Measure] = attrs.field(factory=dict)
    """Parts of a lock, which show where its time goes. They change no goal."""
    secure_goal: float | None = None
    """Replaces `goal` with --secure. The rate of plain calls does not cap it."""


def _own_locks(title: str, count: int, goal: float) -> UseRow:
    row = UseRow(title, rates.own_locks, RATE, goal, count=count, plain=rates.own_znodes)
    return attrs.evolve(row, bounds={WRITES: rates.own_writes})


def _one_lock(processes: int, secure_goal: float) -> UseRow:
    row = UseRow("{} processes on one lock", rates.one_lock, RATE, 1.5, count=processes)
    bare = partial(rates.one_lock, is_bare=True)
    return attrs.evolve(row, plain=rates.one_writer, bounds={BARE: bare}, secure_goal=secure_goal)


def _cost(title: str, measure: Measure, goal: float) -> UseRow:
    title = f"the client's processor time for a free lock, {title}"
    return UseRow(title, measure, TIMES, goal, beside=None, libraries=(Coord,))


def _trips(title: str, measure: Measure, goal: int, count: int = 1) -> UseRow:
    return UseRow(title, measure, TRIPS, goal, beside=None, count=count, libraries=(Coord,))


def _release(files: int, readers: int) -> UseRow:
    """It has no goal in time. It fails if a reader misses a release, or holds a mixed one."""
    title = f"a release of {files} files reaches the last of {{}} readers"
    return UseRow(title, releases.of_files(files), MS, math.inf, None, readers, libraries=(Coord,))


def _over_http(title: str, measure: Measure, unit: str, count: int = 1) -> UseRow:
    return UseRow(title, measure, unit, 0.5, EtcdHttp.label, count, libraries=(CoordHttp, EtcdHttp))


ROWS = {
    "one": attrs.evolve(_own_locks("one process takes and releases", 1, 1.7), secure_goal=1.4),
    "timeout": UseRow(
        "one process takes with timeout= and releases",
        rates.own_locks,
        RATE,
        1,
        libraries=(CoordWithTimeout, KazooWithTimeout),
    ),
    "two": _one_lock(2, secure_goal=1.7),
    "sixteen": _one_lock(16, secure_goal=2),
    "cost-tls": _cost("TLS against plain", costs.of_tls, 1.3),
    "cost-limit": _cost("with timeout= against without", costs.of_timeout, 1.2),
    "threads": _own_locks("{} threads, a lock each", 100, 5),
    "tasks": UseRow(
        "{} Trio tasks, a lock each",
        rates.task_locks,
        RATE,
        0.4,
        beside=PLAIN,
        count=200,
        plain=rates.task_znodes,
        libraries=(Coord,),
        bounds={WRITES: rates.task_writes},
    ),
    "watchers": UseRow(
        "a change reaches the last of {} watchers", waits.last_watcher, MS, 1.7, count=1000
    ),
    "release": _release(100, 100),
    "fleet": _release(100, 1000),
    "large": _release(900, 100),
    "kill": UseRow(
        "the next holder has the lock after kill -9",
        waits.after_a_kill,
        MS,
        300,
        beside=None,
        libraries=(CoordReleasingOnCrash, *LIBRARIES),
    ),
    "shards": UseRow(
        f"{shards.SHARDS} shards without an owner, when a worker joins {{}} others",
        shards.without_owner,
        "shard-seconds",
        10,
        count=8,
        libraries=(Coord, Kazoo),
    ),
    "overload": UseRow(
        "a lock's goodput while twice and ten times too many threads ask with timeout=",
        overload.goodput,
        "% of capacity",
        math.inf,
        libraries=(Coord, Kazoo),
    ),
    "enter": _trips("entering a free lock", trips.entering(lambda zk, path: zk.lock(path)), 1),
    "enter-new": _trips(
        "entering a lock whose path is new",
        trips.entering(lambda zk, path: zk.lock(f"{path}/{uuid.uuid4()}")),
        1,
    ),
    "try": _trips(
        "entering with wait=False", trips.entering(lambda zk, path: zk.lock(path, wait=False)), 2
    ),
    "pass": _trips("a lock passes", trips.passing(lambda zk, path: zk.lock(path)), 1),
    "term": _trips("a leadership passes", trips.passing(lambda zk, path: zk.lead(path, b"")), 1),
    "semaphore": _trips(
        "entering a semaphore", trips.entering(lambda zk, path: zk.semaphore(path, 3)), 3
    ),
    "hundred": _trips("{} tasks take and release a lock each", trips.many_locks, 6, count=100),
    "read": _trips("a read that sees every earlier write", trips.fresh_read, 1),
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
        300,
        beside=None,
        libraries=(CoordHttp,),
    ),
}

GROUPS = {
    "rates": [name for name, row in ROWS.items() if row.unit == RATE],
    "costs": [name for name, row in ROWS.items() if row.unit == TIMES],
    "trips": [name for name, row in ROWS.items() if row.unit == TRIPS],
    "http": [name for name, row in ROWS.items() if CoordHttp in row.libraries],
}
"""Words for several rows."""


def verdict(row: UseRow, values: dict[str, float], *, is_secure: bool = False) -> tuple[str, bool]:
    """Compare the values, by their labels, with the goal. Return a line, and whether it is met."""
    ours = values.get(row.libraries[0].label)
    if ours is None or row.goal == math.inf or (row.beside and row.beside not in values):
        return "", True
    if row.beside is None:
        # The processors take their time too, so round trips are rounded.
        is_met = (round(ours) if row.unit == TRIPS else ours) <= row.goal
        return f"wanted: at most {row.goal:g}", is_met
    theirs = values[row.beside]
    goal = row.goal
    why = ""
    ratio = ours / theirs if row.unit == RATE else theirs / ours
    if is_secure and row.secure_goal is not None:
        goal = row.secure_goal
    elif PLAIN in values and (most := PLAIN_SHARE * values[PLAIN] / theirs) < goal:
        goal = most
        why = f", which is {PLAIN_SHARE:.0%} of plain calls, in place of {row.goal:g}"
    return f"{ratio:.2f} times as fast as {row.beside}; wanted: {goal:.2f}{why}", ratio >= goal
