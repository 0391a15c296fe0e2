"""A ZooKeeper with many znodes, whose clients move to coord while they work.

python -m benchmarks moving --znodes 100000
"""

import signal
import tempfile
import time
from collections.abc import Iterable, Sequence
from contextlib import AbstractContextManager, ExitStack
from pathlib import Path

from kazoo.client import KazooClient, KazooState
from kazoo.security import make_digest_acl

from tests.ensemble.support.changing_ensemble import SUPER
from tests.ensemble.support.migrating_clients import (
    EVERYBODY,
    SUPER_USER,
    TIMEOUT_S,
    GuardedEnsemble,
    Worker,
    migrating,
)
from tests.support.commands import ENVIRONMENT
from tests.support.processes import reserve_ports
from tests.support.runs import options
from tests.support.servers import JVM_BENCHMARK, ZooKeeperEnsemble, kazoo

AT_ONCE = 500


def super_user(hosts: str) -> AbstractContextManager[KazooClient]:
    return kazoo(hosts, timeout=TIMEOUT_S, auth_data=[("digest", SUPER)])


def znodes(client: KazooClient, path: str) -> dict[str, tuple[object, ...]]:
    """Data, Stat and ACL of all children of a znode."""
    paths = [f"{path}/{name}" for name in client.get_children(path)]
    found = {}
    for start in range(0, len(paths), AT_ONCE):
        some = paths[start : start + AT_ONCE]
        asked = [(client.get_async(each), client.get_acls_async(each)) for each in some]
        for each, (data, acls) in zip(some, asked, strict=True):
            found[each] = (*data.get(), acls.get()[0])
    return found


def fill(hosts: str, parents: int, children: int) -> None:
    """Make znodes with numbers and 20 different ACLs, and delete some of them."""
    acls = [[make_digest_acl("user", str(n), all=True), EVERYBODY] for n in range(20)]
    with super_user(hosts) as client:
        for path in ("/jobs", "/locks", *(f"/g{number}" for number in range(parents))):
            client.create(path)
        for number in range(parents):
            made = [
                client.create_async(f"/g{number}/n-", b"%d" % n, acls[n % 20], sequence=True)
                for n in range(children + 1)
            ]
            paths = [each.get() for each in made]
            client.delete(paths[number % children])


def compare(here: KazooClient, before: KazooClient, paths: Iterable[str]) -> int:
    """See that all children of some znodes are the same; return how many there are."""
    compared = 0
    for path in paths:
        found = znodes(here, path)
        assert found == znodes(before, path), path
        compared += len(found)
    return compared


def main(arguments: Sequence[str]) -> None:
    """Run the benchmark."""
    given = options(__doc__, arguments, znodes=100_000, workers=4)
    parents = 100
    ENVIRONMENT["COORD_AUTH"] = f"digest:{SUPER}"
    (port,) = reserve_ports(1)
    jvm = (*JVM_BENCHMARK, SUPER_USER)
    with ExitStack() as ended:
        folder = Path(ended.enter_context(tempfile.TemporaryDirectory()))
        old = ended.enter_context(ZooKeeperEnsemble(folder / "old", 1, tick_ms=6000, jvm=jvm))
        new = ended.enter_context(GuardedEnsemble(folder / "new", 3, tick_ms=6000))
        fill(old.hosts, parents, given.znodes // parents)
        began = time.monotonic()
        ask = ended.enter_context(migrating(old.hosts, new.hosts, port))
        workers = [Worker(f"127.0.0.1:{port}", str(number)) for number in range(given.workers)]
        for worker in workers:
            ended.callback(worker.end)
        print(ask("znodes are there").strip(), f"{time.monotonic() - began:.1f} s", flush=True)
        told = ""
        while not told.startswith("switched in"):  # it says why it has not, and may be asked again
            told = ask("switched", signal.SIGUSR1)  # type: ignore[attr-defined,unused-ignore]
            print(told.strip(), flush=True)
        time.sleep(1)
        for worker in workers:
            assert KazooState.LOST not in worker.states, worker.states
            worker.end()
        made = [job for worker in workers for job in worker.jobs]
        with kazoo(new.hosts) as client:
            there = {f"/jobs/{name}" for name in client.get_children("/jobs")}
            assert set(made) <= there, set(made) - there
            assert len(set(made)) == len(made)
            following = client.create("/g0/n-", sequence=True)
            assert following == f"/g0/n-{given.znodes // parents + 1:010}", following
        with super_user(new.hosts) as here, super_user(old.hosts) as before:
            compared = compare(here, before, [f"/g{number}" for number in range(1, parents)])
        print(
            f"{compared} znodes are the same, Stats and ACLs included; {len(made)} jobs, none lost"
        )
