"""Puts Redis beside Sentinel, PostgreSQL beside Patroni, and a virtual IP through faults.

    python3 -m benchmarks failover [--services redis sentinel postgres patroni address] [--runs 3]

It needs root. Each service runs on three hosts, which are network namespaces, with the scripts of
docs/examples/failover and a timeout of 10 s. A client writes every 20 ms. Each row shows the
longest time without an acknowledged write in each run, and the acknowledged writes that were lost.

The exit status is 1 for a write lost in a switch or by voters, a needless fail-over, an address at
two hosts, or a service that does not return.
"""

import os
import sys
from collections.abc import Sequence

from benchmarks.failover import address, patroni, postgres, redis
from benchmarks.failover.lab import in_new_process, running_lab
from benchmarks.sites.network import namespaces_missing
from tests.support.failover_hosts import missing
from tests.support.postgres import postgres_missing
from tests.support.runs import options

SERVICES = {
    "redis": redis.with_sidecars,
    "sentinel": redis.with_sentinel,
    "postgres": postgres.trial,
    "patroni": patroni.trial,
    "address": address.trial,
}


def unmet_needs() -> str | None:
    """Return why the benchmark cannot run here, or None."""
    programs = missing("redis-server", "haproxy", "socat", "arping", "nft")
    return programs or postgres_missing() or namespaces_missing()


def _harms_of(service: str, runs: int) -> list[str]:
    with running_lab(runs) as lab:
        SERVICES[service](lab)
    return lab.harms


def main(arguments: Sequence[str]) -> int:
    """Run the benchmark."""
    given = options(__doc__, arguments, services=list(SERVICES), runs=3)
    if reason := unmet_needs():
        sys.exit(reason)
    harms = []
    for name in given.services:
        print(f"{name}, at a load of {os.getloadavg()[0]:.1f}", flush=True)
        harms += [f"{name}: {each}" for each in in_new_process(_harms_of, name, given.runs)]
    print(*harms or ["no harm"], sep="\n")
    return 1 if harms else 0
