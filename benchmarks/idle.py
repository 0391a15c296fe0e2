"""What servers take of a core while nobody asks anything: alone, and with clients that only ping.

    python -m benchmarks idle --clients 100 --seconds 60

coord and ZooKeeper stand side by side, and are measured over the same seconds.
"""

import time
from collections.abc import Sequence
from contextlib import ExitStack
from itertools import cycle
from typing import Any

from benchmarks.ensemble import TICK_MS, connect
from benchmarks.load import LoadSession, close
from tests.support.runs import KINDS, ensemble_of, options
from tests.support.servers import JVM_BENCHMARK, ProcessEnsemble

PING, PING_XID = 11, -2
PING_EVERY_S = 10 / 3
"""As clients do whose sessions last 10 s."""


def rest(clients: Sequence[Sequence[LoadSession]], seconds: float) -> None:
    """Let the time pass while the clients, one list for each ensemble, ping one after the other."""
    end = time.monotonic() + seconds
    for turn in cycle(zip(*clients, strict=True)):
        if time.monotonic() >= end:
            return
        for client in turn:
            client.call(PING, b"", xid=PING_XID)
        time.sleep(PING_EVERY_S / len(clients[0]))
    time.sleep(seconds)


def measure(
    ensembles: Sequence[ProcessEnsemble], count: int, settle: float, seconds: float
) -> None:
    """Print one line for each ensemble: the share of a core that each of its servers takes."""
    clients = [connect(ensemble, count) for ensemble in ensembles]
    servers = [
        [each.processes[i] for i in (each.leader(), *each.followers())] for each in ensembles
    ]
    rest(clients, settle)
    begun, before = time.monotonic(), {p.pid: p.cpu_seconds() for each in servers for p in each}
    rest(clients, seconds)
    lasted = time.monotonic() - begun
    shares = [[100 * (p.cpu_seconds() - before[p.pid]) / lasted for p in each] for each in servers]
    for ensemble, own, sessions in zip(ensembles, shares, clients, strict=True):
        figures = "".join(f"{share:>10.3f}" for share in (*own, sum(own)))
        print(f"{count:>7}  {ensemble.kind:<10}{figures}{sum(own) / sum(shares[-1]):>7.2f}")
        close(sessions)


def main(arguments: Sequence[str]) -> None:
    """Run the benchmark."""
    given = options(__doc__, arguments, clients=100, seconds=60.0, settle=20.0, servers=list(KINDS))
    more: dict[str, dict[str, Any]] = {"coord": {}, "zookeeper": {"jvm": JVM_BENCHMARK}}
    with ExitStack() as stack:
        ensembles = [
            stack.enter_context(ensemble_of(kind, tick_ms=TICK_MS, **more[kind]))
            for kind in given.servers
        ]
        print("percent of one core")
        print("clients  servers       leader  follower  follower       all  ratio")
        for count in dict.fromkeys((0, given.clients)):
            measure(ensembles, count, given.settle, given.seconds)
