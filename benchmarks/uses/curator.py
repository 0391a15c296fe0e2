"""Measure locks per second with Curator's `InterProcessMutex`, on coord and on ZooKeeper.

The rounds are those of `rates`, but all sessions share one Java process: sixteen of them would
spend the machine on compiling.
"""

import time
from collections.abc import Sequence

from benchmarks.uses.libraries import Address, Library
from benchmarks.uses.measurement import Figure, Setup
from benchmarks.uses.rates import BODY_S, PASSED, WARM_UP_SHARE, Span, now, passed_share, rate_of


class Curator(Library):
    """Curator has no Python object: its rows send their orders to `Setup.java`."""


class CuratorOnCoord(Curator):
    server = "coord"
    label = "Curator on coord"


class CuratorOnZooKeeper(Curator):
    server = "zookeeper"
    label = "Curator on ZooKeeper"


CURATORS = (CuratorOnCoord, CuratorOnZooKeeper)


def own_locks(stage: Setup, threads: int) -> Figure:
    """Measure locks per second while each thread of one session takes its own lock."""
    names = [f"{stage.name}-{number}" for number in range(threads)]
    return _run(stage, stage.addresses(1), names, body_s=0.0)[0]


def one_lock(stage: Setup, sessions: int) -> Figure:
    """Measure locks per second while sessions share one lock. Raise `Failed` on two holders."""
    figure, holders = _run(stage, stage.addresses(sessions), [stage.name], body_s=BODY_S)
    figure.details[PASSED] = 100 * passed_share(holders)
    return figure


def _run(
    stage: Setup, addresses: Sequence[Address], names: Sequence[str], *, body_s: float
) -> tuple[Figure, list[list[Span]]]:
    """Give each address a session with a thread for each lock; also return the threads' holds."""
    java = stage.java
    assert java is not None
    sessions = [",".join([f"{host}:{port}", *names]) for host, port in addresses]
    java.tell(WARM_UP_SHARE * stage.seconds, stage.seconds, round(1000 * body_s), *sessions)
    begin, end = _in_seconds(java.hear())
    used = []
    for moment in (begin, end):
        time.sleep(max(0.0, moment - now()))
        used.append((java.cpu_seconds(), stage.servers.cpu_seconds()))
    holders = [[_in_seconds(hold) for hold in holds] for holds in java.hear()]
    clients_s, servers_s = (after - before for before, after in zip(*used, strict=True))
    return rate_of(stage, holders, (begin, end), clients_s, servers_s), holders


def _in_seconds(nanoseconds: Sequence[int]) -> Span:
    return nanoseconds[0] / 1e9, nanoseconds[1] / 1e9
