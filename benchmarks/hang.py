"""Measure how long a write can take while the leading server hangs.

    python -m benchmarks hang
    python -m benchmarks hang --servers coord --rounds 1

Each round has three new servers, and a writer at each. coord's writers use coord's client, and
ZooKeeper's use kazoo. They know all servers, and have sessions of 10 s. The leader's process is
stopped until each writer has been served again. A write lasts until one of its tries succeeds.
"""

import logging
import statistics
import sys
import threading
import time
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, suppress
from functools import partial
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import NamedTuple

from kazoo.exceptions import KazooException

from benchmarks.stalls import SESSION_S, print_line, servers_of
from coord.client import ZooKeeperError, blocking
from tests.ensemble.support.recording_clients import REST_S
from tests.support.processes import wait_for
from tests.support.runs import KINDS, options
from tests.support.servers import ProcessEnsemble, kazoo, zookeeper_missing

HEALTHY_WRITES = 20
"""The number of writes that each writer makes before the leader is stopped."""


class Write(NamedTuple):
    """The start and the duration of one acknowledged write, including its retries."""

    began: float
    seconds: float


def writer_at(servers: ProcessEnsemble, replica: int, stack: ExitStack) -> Callable[[], object]:
    """Connect a client to this replica, and return a function that makes one write with it."""
    if servers.kind == "zookeeper":
        hosts = servers.hosts_of(sorted(servers.ids, key=lambda each: each != replica))
        theirs = stack.enter_context(kazoo(hosts, timeout=SESSION_S, randomize_hosts=False))
        return partial(theirs.set, theirs.create(f"/{replica}"), b"written")
    while True:  # coord's client chooses its server itself
        with ExitStack() as attempt:
            ours = attempt.enter_context(blocking.connect(servers.hosts, session_timeout=SESSION_S))
            if f"{ours.session.id:#x}" in servers.ask(replica, "cons"):
                stack.push(attempt.pop_all())
                return partial(ours.set, ours.create(f"/{replica}"), b"written")


def keep_writing(write: Callable[[], object], done: list[Write], over: threading.Event) -> None:
    began = None
    while not over.wait(REST_S):
        began = began or time.monotonic()
        with suppress(KazooException, ZooKeeperError):
            write()
            done.append(Write(began, time.monotonic() - began))
            began = None


def measure(kind: str) -> tuple[float, float]:
    """Stop the leader; return the longest write, in seconds, of its client and of the others."""
    with TemporaryDirectory() as folder, ExitStack() as stack:
        servers = stack.enter_context(servers_of(kind, Path(folder)))
        writers = {i: writer_at(servers, i, stack) for i in servers.ids}
        done: dict[int, list[Write]] = {i: [] for i in servers.ids}
        threads, over = stack.enter_context(ThreadPoolExecutor()), threading.Event()
        for i in servers.ids:
            stack.callback(threads.submit(keep_writing, writers[i], done[i], over).result)
        stack.callback(over.set)
        wait_for(lambda: min(map(len, done.values())) >= HEALTHY_WRITES, "all write")
        with servers.paused(leader := servers.leader()):
            hung = time.monotonic()
            wait_for(lambda: all(each[-1].began > hung for each in done.values()), "all go on")
            longest = {i: max(each.seconds for each in done[i]) for i in servers.ids}
    return longest.pop(leader), max(longest.values())


def main(arguments: Sequence[str]) -> None:
    """Run the benchmark."""
    given = options(__doc__, arguments, servers=list(KINDS), rounds=3)
    if "zookeeper" in given.servers and (missing := zookeeper_missing()):
        sys.exit(f"{missing}; --servers coord runs without it")
    logging.disable()  # the clients would warn of the hang
    print_line("seconds", ("at the leader", "at a follower", "longest"))
    for kind in given.servers:
        rounds = []
        for _ in range(given.rounds):
            seconds = measure(kind)
            rounds.append((*seconds, max(seconds)))
            print_line(kind, [f"{each:.1f}" for each in rounds[-1]])
        columns = zip(*rounds, strict=True)
        print_line("median", [f"{statistics.median(each):.1f}" for each in columns])
