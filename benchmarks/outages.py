"""Count the idle holders that lose their locks when servers hang or packets are dropped.

    python -m benchmarks outages
    python -m benchmarks outages --rows pause drop --systems coord ping --rounds 3

Each system has three servers, and sessions or leases of 10 s. Every holder knows all addresses.

    coord      coord's client at its defaults
    ping       the same with prove="ping"
    zookeeper  kazoo's Lock. A holder that is suspended cannot know whether it still has its lock
    etcd       `etcdctl lock`

It needs Linux, root and `nft`, and takes about 8 minutes. The exit status is 1 if `ping` loses a
lock, or if `coord` loses one in a row other than `long-pause` and `long-drop`.
"""

import logging
import shutil
import subprocess
import sys
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import AbstractContextManager, ExitStack, contextmanager
from functools import partial
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import NamedTuple
from uuid import uuid4

from kazoo.client import KazooState

from benchmarks.etcd import EtcdEnsemble, etcd_missing
from benchmarks.sites.network import namespaces_missing, own_loopback
from benchmarks.stalls import SESSION_S, SPREAD_S, print_line, servers_of
from coord.client import Prove
from tests.ensemble.support.recording_clients import RecordingClients
from tests.support.packet_filter import filtered
from tests.support.processes import PATIENCE_S, wait_for
from tests.support.runs import options
from tests.support.servers import ProcessEnsemble, kazoo, zookeeper_missing

SETTLE_S = SESSION_S / 5
"""The wait before the outage.

Until then, a coord client may still count its lock's validity from when it was only waiting.
"""
AFTERMATH_S = 0.8 * SESSION_S
"""The wait after an outage. Outage and wait together exceed a session timeout and a tick."""


class Fate(NamedTuple):
    """Whether an outage made one holder lose its lock, or (kazoo only) suspended its connection."""

    is_lost: bool
    was_suspended: bool = False


@contextmanager
def coord_holder(hosts: str, prove: Prove = "sync") -> Iterator[Callable[[], Fate]]:
    with RecordingClients(SESSION_S) as clients:
        clients.add_holder(hosts, prove=prove)
        yield lambda: Fate(bool(clients.losses))


@contextmanager
def kazoo_holder(hosts: str) -> Iterator[Callable[[], Fate]]:
    states: list[str] = []

    def fate() -> Fate:
        wait_for(lambda: zk.connected, "kazoo reconnects")  # only then does it learn of an expiry
        return Fate(KazooState.LOST in states, KazooState.SUSPENDED in states)

    with kazoo(hosts, timeout=SESSION_S, randomize_hosts=False) as zk:
        zk.Lock(f"/{uuid4()}").acquire(timeout=PATIENCE_S)
        zk.add_listener(states.append)
        yield fate


@contextmanager
def etcd_holder(hosts: str) -> Iterator[Callable[[], Fate]]:
    etcdctl = ["etcdctl", f"--endpoints={hosts}"]

    def fate() -> Fate:
        found = subprocess.check_output([*etcdctl, "get", key])
        return Fate(holder.poll() is not None or not found)

    command = [*etcdctl, "lock", f"--ttl={SESSION_S:.0f}", f"/{uuid4()}"]
    with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL) as holder:
        try:
            assert holder.stdout is not None
            key = holder.stdout.readline().decode().strip()
            yield fate
        finally:
            holder.kill()


def leader_paused(servers: ProcessEnsemble) -> AbstractContextManager[None]:
    return servers.paused(servers.leader())


def all_paused(servers: ProcessEnsemble) -> AbstractContextManager[None]:
    return servers.paused(*servers.ids)


@contextmanager
def packets_dropped(servers: ProcessEnsemble) -> Iterator[None]:
    """Drop the packets from and to clients. The servers still reach each other."""
    ports = ", ".join(str(servers.address(i)[1]) for i in servers.ids)
    with filtered(f"tcp dport {{ {ports} }} => drop"), filtered(f"tcp sport {{ {ports} }} => drop"):
        yield


class Outage(NamedTuple):
    """One row of the table: a fault, its duration, and the clients that must keep their locks."""

    what: str
    fault: Callable[[ProcessEnsemble], AbstractContextManager[None]]
    seconds: float
    harmless_for: tuple[str, ...] = ("coord", "ping")


ROWS = {
    "hang": Outage("the leader hangs", leader_paused, 15),
    "pause": Outage("all servers pause", all_paused, 5),
    "long-pause": Outage("all servers pause", all_paused, 8, ("ping",)),
    "drop": Outage("packets are dropped", packets_dropped, 4.5),
    "long-drop": Outage("packets are dropped", packets_dropped, 7.5, ("ping",)),
}
HOLDERS: dict[str, Callable[[str], AbstractContextManager[Callable[[], Fate]]]] = {
    "coord": coord_holder,
    "ping": partial(coord_holder, prove="ping"),
    "zookeeper": kazoo_holder,
    "etcd": etcd_holder,
}


def measure(system: str, outage: Outage, holders: int) -> list[Fate]:
    """Put new servers and lock holders through one outage; return what happened to each holder."""
    with TemporaryDirectory() as folder, ExitStack() as stack:
        home = Path(folder)
        servers = EtcdEnsemble(home, 3, tick_ms=0) if system == "etcd" else servers_of(system, home)
        stack.enter_context(servers)
        hosts, fates = servers.hosts.split(","), []
        for _ in range(holders):
            hosts.append(hosts.pop(0))
            fates.append(stack.enter_context(HOLDERS[system](",".join(hosts))))
            time.sleep(SPREAD_S / holders)
        time.sleep(SETTLE_S)
        with outage.fault(servers):
            time.sleep(outage.seconds)
        time.sleep(AFTERMATH_S)
        return [fate() for fate in fates]


def missing(systems: Sequence[str]) -> str | None:
    """Return why the benchmark cannot run here, or None."""
    if "zookeeper" in systems and (reason := zookeeper_missing()):
        return reason
    if "etcd" in systems and (etcd_missing() or not shutil.which("etcdctl")):
        return etcd_missing() or "the Debian package etcd-client is not installed"
    return namespaces_missing() if shutil.which("nft") else "nft is not installed"


def main(arguments: Sequence[str]) -> int:
    """Run the benchmark."""
    given = options(
        __doc__, arguments, rows=list(ROWS), systems=list(HOLDERS), holders=12, rounds=1
    )
    if reason := missing(given.systems):
        sys.exit(reason)
    logging.disable()  # the table counts the losses that the clients would log
    print_line("", ("holders", "locks lost", "suspended"))
    harms = 0
    with own_loopback():
        for name in given.rows:
            outage = ROWS[name]
            print(f"{name}: {outage.what} for {outage.seconds:g} s")
            for system in given.systems * given.rounds:
                fates = measure(system, outage, given.holders)
                lost = sum(each.is_lost for each in fates)
                print_line(system, (len(fates), lost, sum(each.was_suspended for each in fates)))
                if system in outage.harmless_for:
                    harms += lost
    return 1 if harms else 0
