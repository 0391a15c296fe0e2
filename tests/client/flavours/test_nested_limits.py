"""Which of several nested time limits ends the wait for a hold, with Trio, asyncio and threads."""

import asyncio
from contextlib import asynccontextmanager, contextmanager

import pytest
import trio

from coord import client
from coord.client import blocking, testing

SOON, LATE = 0.05, 100.0
HOLDS = {
    "lock": lambda zk, path, **how: zk.lock(path, **how),
    "write lock": lambda zk, path, **how: zk.write_lock(path, layout="kazoo", **how),
    "several locks": lambda zk, path, **how: zk.lock_all([f"{path}-1", f"{path}-2"], **how),
    "semaphore": lambda zk, path, **how: zk.semaphore(path, 1, **how),
    "lead": lambda zk, path, **how: zk.lead(path, **how),
    "lease": lambda zk, path, **how: zk.lease(path, 600, **how),
    "claim": lambda zk, path, **how: zk.queue(f"{path}-jobs").claim(**how),
}
pytestmark = pytest.mark.parametrize("hold", HOLDS.values(), ids=HOLDS)

ORDERS = {"outer": (SOON, LATE, LATE), "inner": (LATE, SOON, LATE), "wait": (LATE, LATE, SOON)}
"""Limits in seconds (outer scope, inner scope, `timeout=`), keyed by the one that ends first."""


@contextmanager
def noting(ended, name, error):
    try:
        yield
    except error:
        ended.append(name)


@asynccontextmanager
async def trios_limit(seconds):
    with trio.fail_after(seconds):
        yield


async def nest(servers, hold, limit, too_slow):
    """Wait for a hold that another client has, under nested time limits, in each of `ORDERS`.

    Check that only the earliest limit raises. The waits run inside a hold with a limit of its own.
    """
    async with servers.connect() as zk, servers.connect() as other:
        for path in ("/taken", "/own"):
            await zk.queue(f"{path}-jobs").put(b"")
        async with hold(other, "/taken"), hold(zk, "/own", timeout=LATE):
            for first, (outer, inner, wait) in ORDERS.items():
                ended = []
                with noting(ended, "outer", too_slow):
                    async with limit(outer):
                        with (
                            noting(ended, "inner", too_slow),
                            noting(ended, "wait", client.TimedOut),
                        ):
                            async with limit(inner), hold(zk, "/taken", timeout=wait):
                                raise AssertionError
                        await zk.sync()
                assert ended == [first]
        await zk.queue("/taken-jobs").put(b"")
        async with hold(other, "/taken", timeout=LATE):  # the cancelled waits have left no znode
            pass


async def test_the_earliest_of_nested_limits_counts_in_trio(servers, hold):
    await nest(servers, hold, trios_limit, trio.TooSlowError)


def test_the_earliest_of_nested_limits_counts_in_asyncio(hold):
    async def run():
        async with client.asyncio.entered(testing.ensemble(replicas=1)) as servers:
            await nest(servers, hold, asyncio.timeout, TimeoutError)

    asyncio.run(run())


def test_the_earliest_of_nested_limits_counts_in_threads(hold):
    with (
        blocking.entered(testing.ensemble(replicas=1)) as servers,
        servers.connect() as zk,
        servers.connect() as other,
    ):
        for path in ("/taken", "/own"):
            zk.queue(f"{path}-jobs").put(b"")
        with hold(other, "/taken"), hold(zk, "/own", timeout=LATE):
            for first, (outer, inner, wait) in ORDERS.items():
                error = client.TimedOut if first == "wait" else TimeoutError
                with blocking.fail_after(outer):
                    with pytest.raises(error), blocking.fail_after(inner):
                        with hold(zk, "/taken", timeout=wait):
                            pass
                    if first == "outer":
                        with pytest.raises(TimeoutError), hold(zk, "/taken", timeout=LATE):
                            pass
                    else:
                        zk.sync()
        zk.queue("/taken-jobs").put(b"")
        with hold(other, "/taken", timeout=LATE):
            pass


async def test_the_limit_of_a_wait_ends_when_the_body_begins(servers, hold):
    async with servers.connect() as zk, servers.connect() as other:
        for path in ("/taken", "/own"):
            await zk.queue(f"{path}-jobs").put(b"")
        async with hold(other, "/taken"):
            began = trio.current_time()
            with pytest.raises(client.TimedOut, match=r"^timed out after 20 s"):
                async with hold(zk, "/own", timeout=2), hold(zk, "/taken", timeout=20):
                    pass
            assert trio.current_time() - began == pytest.approx(20, abs=0.1)


async def test_limits_that_end_in_the_same_moment_are_reported_by_the_outer_one(servers, hold):
    async with servers.connect() as zk, servers.connect() as other:
        await zk.queue("/taken-jobs").put(b"")
        async with hold(other, "/taken"):
            with trio.move_on_after(5) as outer:
                async with hold(zk, "/taken", timeout=5):
                    raise AssertionError
            assert outer.cancelled_caught
