"""A change comes while a reply is under way, and its event arrives in one piece with that reply.

Each case runs once for each reply that it needs, until the change comes after the last one.
"""

from contextlib import AsyncExitStack
from functools import partial

import attrs
import pytest
import trio

from coord import client
from tests.client.slow import SlowLine

REPLIES = 12
"""More than any case needs before it waits."""


@attrs.frozen
class Rate:
    rate: int


async def until(iteration, is_wanted):
    async for state in iteration:
        if is_wanted(state):
            return


async def cached(zk):
    async with zk.cache("/a") as cache:
        await cache.wait_until(lambda tree: "/new" in tree)


async def discovered(zk):
    async with zk.discover("/a") as service:
        await service.wait()


async def enter(block):
    async with block:
        pass


def written(other, _held):
    return other.set("/a", b'{"rate": 2}')


def added(other, _held):
    return other.create("/a/new", client.Instance("a:1").encode())


def released(_other, held):
    return held.aclose()


def behind(hold):
    return (lambda zk: enter(hold(zk))), released, hold


CASES = {
    "watch": (lambda zk: until(zk.watch("/a"), lambda node: b"2" in node.data), written, None),
    "missing": (lambda zk: until(zk.watch("/a/new"), bool), added, None),
    "config": (lambda zk: until(zk.config("/a", Rate), Rate(2).__eq__), written, None),
    "children": (lambda zk: until(zk.watch_children("/a"), bool), added, None),
    "tree": (lambda zk: until(zk.watch_tree("/a"), lambda tree: "/new" in tree), added, None),
    "members": (lambda zk: until(zk.members("/a"), bool), added, None),
    "cache": (cached, added, None),
    "discover": (discovered, added, None),
    "observe": (
        lambda zk: until(zk.observe("/x"), lambda leader: leader is None),
        released,
        lambda zk: zk.lead("/x"),
    ),
    "barrier": (lambda zk: zk.barrier("/x").wait(), released, lambda zk: zk.barrier("/x").closed()),
    "claim": (
        lambda zk: enter(zk.queue("/x").claim()),
        lambda other, _held: other.queue("/x").put(b""),
        None,
    ),
    "lock": behind(lambda zk: zk.lock("/x")),
    "kazoo's lock": behind(lambda zk: zk.lock("/x", layout="kazoo")),
    "semaphore": behind(lambda zk: zk.semaphore("/x", 1)),
    "curator's semaphore": behind(lambda zk: zk.semaphore("/x", 1, layout="curator")),
    "lease": behind(lambda zk: zk.lease("/x", 600)),
    "member": behind(lambda zk: zk.member("/x", name="me")),
}


async def change_at(line, number, change):
    line.delay = 0.1
    await trio.sleep(0.1 * number + 0.05)
    line.is_open = trio.Event()
    await change()
    await trio.sleep(0.1)
    line.is_open.set()


@pytest.mark.parametrize(("wait", "change", "hold"), CASES.values(), ids=CASES)
async def test_the_change_is_noticed_at_once(servers, wait, change, hold):
    line = SlowLine(servers)
    async with servers.connect() as other:
        for number in range(REPLIES):
            await other.create("/a", b'{"rate": 1}')
            line.delay = 0
            async with line.connect() as zk, trio.open_nursery() as nursery:
                async with AsyncExitStack() as held:
                    if hold is not None:
                        await held.enter_async_context(hold(other))
                    nursery.start_soon(wait, zk)
                    await change_at(line, number, partial(change, other, held))
                nursery.cancel_scope.deadline = trio.current_time() + 4
            assert not nursery.cancel_scope.cancelled_caught, f"missed at reply {number}"
            for name in {"a", "x"} & set(await other.get_children("/")):
                await other.delete(f"/{name}", recursive=True)
