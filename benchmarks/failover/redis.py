"""Redis with sidecars behind HAProxy, and Redis with Sentinel, under the same faults."""

import signal
import socket
import time
from contextlib import suppress
from functools import partial
from itertools import pairwise

from benchmarks.failover.lab import PORT, TIMEOUT_S, Lab, Machine
from tests.support import failover_hosts as example
from tests.support.failover_hosts import SIDECAR, Writer, redis, status, wait_for_states
from tests.support.processes import wait_for

SENTINEL_PORT = 26379
IDLE_S = 20


def with_sidecars(lab: Lab) -> None:
    """Measure `coord failover`. The client goes through HAProxy."""
    example.start_redis(lab.hosts)
    example.start_redis_sidecars(lab.hosts, TIMEOUT_S)
    example.start_proxy(lab.proxy)
    _print_idle_time(lab)

    def recover() -> int:
        for host in lab.hosts:
            host.boot()
        wait_for_states("primary", "standby", "standby")
        return len(example.lost_in_redis(writer.acknowledged, lab.proxy.ip, lab.proxy.port))

    def primary() -> Machine:
        return lab.named(status()["primary"])

    def hang() -> None:
        primary().processes["redis"].signal(signal.SIGSTOP)

    def kill_sidecar() -> None:
        (old := primary()).processes[SIDECAR].kill()
        wait_for_states("primary", "standby", "unfenced")
        lab.demand(redis(old.ip, PORT, "ROLE")[0] == "slave", "the old primary is not fenced")

    with Writer(example.redis_session(lambda: (lab.proxy.ip, lab.proxy.port))) as writer:
        lab.measure("Redis is killed", writer, lambda: primary().processes["redis"].kill(), recover)
        lab.measure("the host dies", writer, lambda: primary().kill(), recover)
        lost = lab.measure("a planned switch", writer, example.switch, recover, 3 * lab.runs)
        lab.demand(not lost, f"the switches have lost {lost} writes")
        for title, upkeep in (("all sidecars restart", _deploy), ("coord restarts", _roll)):
            token = status()["token"]
            lab.measure(title, writer, partial(upkeep, lab), recover, 1)
            lab.demand(status()["token"] == token, f"a fail-over when {title}")
        lab.measure("all hosts are killed", writer, lab.cut_power, recover, 1)
        lab.measure("Redis hangs", writer, hang, recover, 1)
        lab.measure("its sidecar dies", writer, kill_sidecar, recover, 1)


def _print_idle_time(lab: Lab) -> None:
    sidecars = [host.processes[SIDECAR] for host in lab.hosts]
    time.sleep(TIMEOUT_S)  # the term settles
    before = [each.cpu_seconds() for each in sidecars]
    time.sleep(IDLE_S)
    used = [each.cpu_seconds() - then for each, then in zip(sidecars, before, strict=True)]
    print("  an idle sidecar uses", *(f"{each / IDLE_S:.2%}" for each in used), "of a core")


def _deploy(lab: Lab) -> None:
    for host in lab.hosts:
        host.restart_sidecar()
    time.sleep(1.5 * TIMEOUT_S)


def _roll(lab: Lab) -> None:
    for replica in lab.replicas.ids:
        lab.replicas.processes[replica].terminate()
        lab.replicas.restart(replica)
    time.sleep(TIMEOUT_S)


def _ask_sentinels(lab: Lab) -> tuple[str, int]:
    """Return the primary's address as a client of Sentinel learns it. Raises OSError."""
    for host in lab.hosts:
        with (
            suppress(OSError),
            socket.create_connection((host.ip, SENTINEL_PORT), 0.1) as link,
        ):
            link.sendall(b"SENTINEL get-master-addr-by-name service\r\n")
            if len(words := link.recv(1000).split()) > 2:
                return words[2].decode(), PORT
    raise ConnectionError("no Sentinel answers")


def _start_sentinels(lab: Lab) -> None:
    for host in lab.hosts:
        config = host.folder / "sentinel.conf"
        config.write_text(
            f"port {SENTINEL_PORT}\nprotected-mode no\n"
            f"sentinel monitor service {lab.hosts[0].ip} {PORT} 2\n"
            f"sentinel down-after-milliseconds service {TIMEOUT_S}000\n"
            f"sentinel failover-timeout service {TIMEOUT_S}000\n"
        )
        host.start("sentinel", "redis-server", config, "--sentinel")


def _are_sentinels_settled(lab: Lab) -> bool:
    time.sleep(0.5)
    for host in lab.hosts:
        for kind, flag in (("replicas", "slave"), ("sentinels", "sentinel")):
            fields = redis(host.ip, SENTINEL_PORT, "SENTINEL", kind, "service")
            if list(pairwise(fields)).count(("flags", flag)) != 2:
                return False
    return sum("connected" in redis(host.ip, PORT, "ROLE") for host in lab.hosts) == 2


def with_sentinel(lab: Lab) -> None:
    """Measure Sentinel. The client asks Sentinel whenever it connects, so no proxy adds a delay."""
    example.start_redis(lab.hosts, starts_as_standby=False)
    _start_sentinels(lab)

    def primary() -> Machine:
        return lab.named(f"{_ask_sentinels(lab)[0]}:{PORT}")

    def recover() -> int:
        for host in lab.hosts:
            host.boot()
        wait_for(lambda: _are_sentinels_settled(lab), "Sentinel knows all hosts")
        lost = example.lost_in_redis(writer.acknowledged, primary().ip, PORT)
        time.sleep(2 * TIMEOUT_S)  # a Sentinel pauses for so long between two fail-overs
        return len(lost)

    def switch() -> None:
        redis(primary().ip, SENTINEL_PORT, "SENTINEL", "FAILOVER", "service")
        time.sleep(1.5 * TIMEOUT_S)  # until the old primary is a replica

    with Writer(example.redis_session(lambda: _ask_sentinels(lab))) as writer:
        recover()
        lab.measure("Redis is killed", writer, lambda: primary().processes["redis"].kill(), recover)
        lab.measure("the host dies", writer, lambda: primary().kill(), recover)
        lab.measure("a planned switch", writer, switch, recover)
