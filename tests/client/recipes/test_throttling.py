"""Recipes survive ThrottledOp, a busy ZooKeeper's reply to a request that it has not run."""

import pytest
import trio

from coord import client
from coord.base.wire.numbers import OpCode

READS = (OpCode.EXISTS, OpCode.GET_DATA, OpCode.GET_CHILDREN, OpCode.GET_CHILDREN2, OpCode.SYNC)
WRITES = (OpCode.CREATE2, OpCode.CREATE_TTL, OpCode.SET_DATA, OpCode.MULTI, OpCode.DELETE)

BLOCKS = {
    "lock": lambda zk: zk.lock("/a/b"),
    "lead": lambda zk: zk.lead("/a/b"),
    "semaphore": lambda zk: zk.semaphore("/a/b", 1),
    "lease": lambda zk: zk.lease("/a/b", 10),
    "claim": lambda zk: zk.queue("/jobs").claim(),
    "double_barrier": lambda zk: zk.double_barrier("/a/b", 1),
    "member": lambda zk: zk.member("/a"),
    "keep": lambda zk: zk.keep("/a/b"),
    "cache": lambda zk: zk.cache("/a"),
}


def throttle(fake, times=1):
    for opcode in (*READS, *WRITES, OpCode.ADD_WATCH) * times:
        fake.refuse_next(opcode, client.ThrottledOp.code)


@pytest.mark.parametrize("name", BLOCKS)
async def test_a_block_begins_lasts_and_ends_although_requests_are_throttled(fake, zk, name):
    await zk.queue("/jobs").put(b"")
    throttle(fake)
    async with BLOCKS[name](zk):
        throttle(fake)
        await trio.sleep(20)
        throttle(fake)
        fake.cut()  # the client sets all its watches again
        await trio.sleep(20)
        throttle(fake)
    fake.forget_mishaps()
    await trio.sleep(5)
    assert await zk.get_ephemerals() == []


async def test_a_hold_outlasts_several_throttled_proofs(fake, zk):
    async with zk.lock("/a") as held:
        for _ in range(8):
            fake.refuse_next(OpCode.SYNC, client.ThrottledOp.code)
        await trio.sleep(3 * zk.session.timeout)
        held.check()


@pytest.mark.parametrize("name", ["watch", "watch_children", "watch_tree", "members", "observe"])
async def test_a_watch_yields_although_its_requests_are_throttled(fake, zk, name):
    await zk.create("/a")
    throttle(fake, 2)
    async with getattr(zk, name)("/a") as states:
        await anext(states)
    assert fake.requests.total() > 4


async def test_the_program_hears_that_its_own_request_was_throttled(fake, zk):
    throttle(fake)
    with pytest.raises(client.ThrottledOp):
        await zk.exists("/a")
