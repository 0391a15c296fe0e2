"""A sample user program for threads and asyncio, whose types mypy checks.

`test_blocking.py` runs its functions `znodes` and `recipes`.
"""

from typing import assert_type

from coord import client
from coord.client import Stat, Znode, blocking, testing


def znodes(zk: blocking.Client) -> None:
    assert_type(zk.create("/a", b"1", makepath=True), str)
    path, made = zk.create("/a/n-", sequence=True, include_data=True)
    assert_type(path, str)
    assert_type(made, Stat)
    assert_type(zk.get("/a"), Znode)
    assert_type(zk.exists("/a"), Stat | None)
    for znode in zk.watch("/a"):
        assert_type(znode, Znode | None)
        break
    with zk.watch_children("/a") as names:
        assert_type(next(names), list[str] | None)
    with zk.transaction() as both:
        both.set_data("/a", b"2")
    assert_type(both.results, list[str | Stat | None])
    with zk.batch() as batch:
        read, listed, there = batch.get("/a"), batch.get_children("/"), batch.exists("/b")
    assert_type(read.result(), Znode)
    assert_type(listed.result(), list[str])
    assert_type(there.result(), Stat | None)


def recipes(zk: blocking.Client) -> None:
    with zk.lock("/lock") as held:
        assert_type(held, blocking.Held)
        assert_type(held.client.get("/a"), Znode)
        held.on_lost(lambda: None)
        held.check()
    with zk.lock_all(["/b", "/c"]) as both:
        assert_type(both, tuple[blocking.Held, ...])
    with zk.read_lock("/lock") as reading, reading.upgrade() as alone:
        assert_type(alone.token, int)
    with zk.lease("/lease", 60) as lease:
        assert_type(lease.token, int)
    with zk.cache("/a") as cache:
        assert_type(cache["/"], Znode)
        assert list(cache.items()) == [(path, cache[path]) for path in cache]
        assert_type(cache.snapshot(), client.Tree)
    with zk.barrier("/gate").closed():
        assert_type(zk.barrier("/gate").is_closed(), bool)
    queue = zk.queue("/jobs")
    queue.put(b"resize 7")
    with queue.claim() as claim:
        assert_type(claim.data, bytes)
    assert_type(zk.counter("/served").add(1), int)
    assert_type(zk.run_leader("/service", lambda term: term.token), int)


def connecting(hosts: str) -> None:
    with client.blocking.connect(hosts, session_timeout=6) as zk:
        assert_type(zk, blocking.Client)
    assert_type(client.blocking.shared(hosts), blocking.Client)


async def in_asyncio(hosts: str) -> None:
    async with client.asyncio.connect(hosts, session_timeout=6) as zk, zk.lock("/lock") as held:
        assert_type(zk, client.Client)
        assert_type(held, client.Held)
        assert_type(zk, client.asyncio.Client)
        assert_type(held, client.asyncio.Held)
        assert_type(zk.value("/a"), client.asyncio.Value)
    assert_type(client.asyncio.shared(hosts), client.asyncio.Client)


def with_the_kit() -> None:
    with blocking.entered(testing.ensemble()) as servers, servers.connect(in_flight=9) as zk:
        assert_type(servers, blocking.Ensemble)
        assert_type(zk, blocking.Client)
        assert_type(servers.elected(), int)
        servers.expire(zk)
