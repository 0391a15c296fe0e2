"""The fleet benchmark's events, such as a rolling restart. Each yields lines for the report."""

import json
import math
import statistics
import subprocess
import time
from bisect import bisect_left
from collections.abc import Callable, Iterator, Sequence

import attrs

from benchmarks.fleet.clients import SESSION_S
from benchmarks.fleet.generator import WRITERS_HOST, LoadGenerator, RemoteGenerator, generating
from benchmarks.fleet.leaders import FleetLeader
from benchmarks.fleet.servers import FLEET, OFFENDER, FleetServers
from coord import client

CONNECT_PATIENCE_S = 60
RETURN_PATIENCE_S = 2 * SESSION_S
LOCK_PATIENCE_S = 15
SETTLE_S = 3
WARM_UP_S = 8
"""How long one writer runs alone before the flood, while Java compiles ZooKeeper's write path."""
WRITERS = 100


@attrs.frozen
class Finding:
    """One line of the fleet benchmark's report: a name, a value, and whether it is a failure."""

    name: str
    value: float | str
    is_failure: bool = False


@attrs.frozen
class Fleet:
    """The servers and their clients. `size` counts neither the readers nor the election leaders."""

    servers: FleetServers
    size: int
    clients: RemoteGenerator
    leaders: Sequence[FleetLeader]


FleetEvent = Callable[[Fleet], Iterator[Finding]]


def observe(fleet: Fleet, event: FleetEvent) -> Iterator[Finding]:
    """Run an event such as a restart; yield its results, then side effects such as expiries."""
    before = fleet.clients.call(LoadGenerator.tally)
    cpu_before_s = fleet.clients.call(LoadGenerator.cpu_seconds)
    # A leader that has not recovered from the last event counts as lost in this one too.
    lost_before = sum(leader.terms_lost - (not leader.is_leading) for leader in fleet.leaders)
    begun = time.monotonic()
    yield from event(fleet)
    # A client learns that its session has expired only when it reconnects.
    out = fleet.clients.wait_until_connected(RETURN_PATIENCE_S)
    after = fleet.clients.call(LoadGenerator.tally)
    cpu_s = fleet.clients.call(LoadGenerator.cpu_seconds) - cpu_before_s
    took_s = time.monotonic() - begun
    expired = after.expired - before.expired
    lost = sum(leader.terms_lost for leader in fleet.leaders) - lost_before
    yield Finding("sessions expired", expired, is_failure=expired > 0)
    yield Finding("leaderships lost", lost, is_failure=lost > 0)
    yield Finding("clients still out", out, is_failure=out > 0)
    yield Finding("reconnects", after.reconnects - before.reconnects)
    yield Finding("reads a second", round((after.reads - before.reads) / took_s))
    yield Finding("cores used by the fleet's generator", cpu_s / took_s)


def admission_rates(begun: float, times: Sequence[float]) -> list[int]:
    """Return how many clients connected in each second, given their sorted connection times.

    Counting starts at the first connection, or 1 s after `begun` if that is earlier. The last
    interval ends at the last connection and overlaps the previous one, so it is a full second too.
    """
    first = min(times[0], begun + 1)
    if times[-1] - first < 1:
        return [len(times)]
    starts = [first + second for second in range(math.ceil(times[-1] - first) - 1)]
    starts.append(times[-1] - 1)
    return [bisect_left(times, start + 1) - bisect_left(times, start) for start in starts]


def connect(fleet: Fleet) -> Iterator[Finding]:
    """All clients connect at once."""
    begun = time.monotonic()
    fleet.clients.call(LoadGenerator.add_clients, fleet.size)
    fleet.clients.wait_until_connected(CONNECT_PATIENCE_S)
    nine_in_ten = math.ceil(0.9 * fleet.size)
    times = fleet.clients.call(LoadGenerator.admission_times)[:nine_in_ten]
    if len(times) < nine_in_ten:
        yield Finding(f"clients in after {CONNECT_PATIENCE_S} s", len(times), is_failure=True)
        return
    rates = admission_rates(begun, times)
    yield Finding("nine in ten are in after, s", times[-1] - begun)
    yield Finding("admissions in each second", " ".join(map(str, rates)))
    share = min(rates) / max(1, *rates)
    yield Finding("slowest second over the best", share)


def restart(fleet: Fleet) -> Iterator[Finding]:
    """Each replica gets SIGTERM and starts again, the leader last."""
    ensemble = fleet.servers.ensemble
    begun = time.monotonic()
    for replica in (*ensemble.followers(), ensemble.leader()):
        ensemble.processes[replica].terminate()
        # Like an operator's script, wait only for the replica, not for the clients to reconnect.
        ensemble.restart(replica)
    fleet.clients.wait_until_connected(RETURN_PATIENCE_S)
    yield Finding("took, s", time.monotonic() - begun)
    time.sleep(SETTLE_S)


def kill(fleet: Fleet) -> Iterator[Finding]:
    """The ensemble's leader gets SIGKILL, and stays down for longer than a session timeout."""
    ensemble = fleet.servers.ensemble
    leader = ensemble.leader()
    begun = time.monotonic()
    ensemble.kill(leader)
    time.sleep(0.5)  # the clients have to notice
    if not fleet.clients.wait_until_connected(RETURN_PATIENCE_S):
        yield Finding("all are back after, s", time.monotonic() - begun)
    time.sleep(max(0, begun + SESSION_S + SETTLE_S - time.monotonic()))
    ensemble.restart(leader)


def flood(fleet: Fleet) -> Iterator[Finding]:
    """100 connections of another user write without awaiting replies."""
    servers = fleet.servers
    with (
        client.blocking.connect(servers.client_config(FLEET)) as zk,
        generating(servers.team(OFFENDER)) as writers,
    ):
        _time_lock(zk)  # creates the lock's parent
        writers.call(LoadGenerator.add_writers, WRITERS)
        writers.wait_until_connected(CONNECT_PATIENCE_S)
        writers.call(LoadGenerator.start_writers, 1)
        time.sleep(WARM_UP_S)
        writers.call(LoadGenerator.start_writers, WRITERS)
        time.sleep(SETTLE_S)
        log_rate = _begin_log_rate(servers)
        deadline = time.monotonic() + SESSION_S
        locks_s = []
        while time.monotonic() < deadline:
            locks_s.append(_time_lock(zk))
            time.sleep(0.1)
        rate = log_rate()
        median_s = statistics.median(locks_s)
        yield Finding("median lock, s", median_s, is_failure=math.isinf(median_s))
        yield Finding("writers connected", writers.call(LoadGenerator.tally).connected)
        yield Finding("writes logged a second", rate)
        if servers.ensemble.kind == "coord":
            yield from _name_offender(servers)
            yield from _stop_offender(servers, rate)


def _time_lock(zk: client.blocking.Client) -> float:
    """Return the seconds to take and release a free lock, or infinity if that fails."""
    begun = time.monotonic()
    try:
        with zk.lock(f"/{FLEET}/lock", timeout=LOCK_PATIENCE_S):
            pass
    except client.TimedOut, client.LockLost:
        return math.inf
    return time.monotonic() - begun


def _begin_log_rate(servers: FleetServers) -> Callable[[], float]:
    """Return a function that gives the writes logged per second since this call.

    The function returns NaN if there has been an election meanwhile.
    """
    first = servers.zxid()
    begun = time.monotonic()

    def rate() -> float:
        last = servers.zxid()
        is_same_epoch = last >> 32 == first >> 32
        return round((last - first) / (time.monotonic() - begun)) if is_same_epoch else math.nan

    return rate


def _name_offender(servers: FleetServers) -> Iterator[Finding]:
    try:
        tables = json.loads(servers.administer("top", "--json"))
    except (RuntimeError, subprocess.TimeoutExpired) as error:
        yield Finding("coord top", str(error).strip(), is_failure=True)
        return
    wanted = {"users": OFFENDER, "hosts": WRITERS_HOST, "subtrees": f"/{OFFENDER}"}
    for table, name in wanted.items():
        first = tables[table][0]["name"] if tables[table] else "none"
        yield Finding(f"first of the {table} in coord top", first, is_failure=first != name)


def _stop_offender(servers: FleetServers, rate_before: float) -> Iterator[Finding]:
    try:
        servers.administer("user", "revoke", OFFENDER, "--write", f"/{OFFENDER}")
    except (RuntimeError, subprocess.TimeoutExpired) as error:
        yield Finding("coord user revoke", str(error).strip(), is_failure=True)
        return
    time.sleep(SETTLE_S)
    log_rate = _begin_log_rate(servers)
    time.sleep(SESSION_S / 2)
    rate = log_rate()
    is_stopped = rate < rate_before / 20
    yield Finding("writes logged a second after the revoke", rate, is_failure=not is_stopped)


def reconnect_cost_ms(servers: FleetServers, clients: int, rounds: int) -> float:
    """Measure the servers' processor time for one reconnect, while they do nothing else.

    A reconnect is a close, a TLS handshake, the resumed session, the login and the watch.
    """
    costs_ms = []
    with generating(servers.team(FLEET)) as generator:
        generator.call(LoadGenerator.add_clients, clients)
        generator.wait_until_connected(CONNECT_PATIENCE_S)
        for _ in range(rounds):
            before_s = servers.ensemble.cpu_seconds()
            generator.call(LoadGenerator.reconnect_all)
            if generator.wait_until_connected(CONNECT_PATIENCE_S):
                return math.nan
            costs_ms.append((servers.ensemble.cpu_seconds() - before_s) / clients * 1000)
    return statistics.median(costs_ms[rounds // 2 :])  # Java compiles during the first half


EVENTS: dict[str, FleetEvent] = {
    "connect": connect,
    "kill": kill,  # before the restart, while the clients are spread evenly
    "restart": restart,
    "flood": flood,
}
