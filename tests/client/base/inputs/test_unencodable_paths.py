"""A path with a surrogate, as from a file name in another encoding, fails its call and no other."""

import pytest
import trio

PATH = "/caf\udce9"


async def entered(block):
    async with block:
        pytest.fail("the block has begun")


CALLS = {
    "lock": lambda zk: entered(zk.lock(PATH)),
    "kazoo's lock": lambda zk: entered(zk.lock(PATH, layout="kazoo")),
    "lead": lambda zk: entered(zk.lead(PATH)),
    "semaphore": lambda zk: entered(zk.semaphore(PATH, 2)),
    "lease": lambda zk: entered(zk.lease(PATH, 9)),
    "member": lambda zk: entered(zk.member(PATH)),
    "keep": lambda zk: entered(zk.keep(PATH, b"", 9)),
    "claim": lambda zk: entered(zk.queue(PATH).claim()),
    "double barrier": lambda zk: entered(zk.double_barrier(PATH, 2)),
    "cache": lambda zk: entered(zk.cache(PATH)),
    "watch": lambda zk: anext(zk.watch(PATH)),
    "watch_children": lambda zk: anext(zk.watch_children(PATH)),
    "watch_tree": lambda zk: anext(zk.watch_tree(PATH)),
    "create": lambda zk: zk.create(PATH, ephemeral=True),
}


@pytest.mark.parametrize("call", CALLS.values(), ids=list(CALLS))
async def test_the_client_goes_on(zk, call):
    with pytest.raises(ValueError, match="surrogate"):
        await call(zk)
    await trio.sleep(5)
    assert await zk.get_ephemerals() == []
