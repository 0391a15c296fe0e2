"""`put` and `put_many` set or create znodes: partial failures, and lost requests and replies."""

import pytest

from coord import client
from coord.base.wire.numbers import OpCode
from tests.client.support.fault_injection import interfere

SET, CREATE, DELETE = OpCode.SET_DATA, OpCode.CREATE2, OpCode.DELETE


async def test_a_lost_put_of_unchanged_data_is_sent_again(fake, zk):
    await zk.create("/a", b"1")
    fake.drop_request(OpCode.SET_DATA)
    assert (await zk.put("/a", b"1")).version == 1


async def test_put_many_writes_every_znode_that_it_can(fake, zk):
    await zk.create("/a", b"1")
    await zk.create("/mine", ephemeral=True)
    wanted = {"/a": b"2"} | {f"/b/{number % 7}/{number}": b"3" for number in range(600)}
    told = []
    fake.before(OpCode.CREATE2, fake.cut)
    with pytest.raises(client.NotAllPut, match=r"2 of 603 .* /large: ") as caught:
        await zk.put_many(
            {"/large": bytes(2**20), "/mine/x": b""} | wanted,
            progress=lambda done, total: told.append((done, total)),
        )
    assert list(caught.value.failures) == ["/large", "/mine/x"]
    assert isinstance(caught.value.failures["/mine/x"], client.NoChildrenForEphemerals)
    assert told == [(500, 603), (603, 603)]
    assert {path: (await zk.get(path)).data for path in wanted} == wanted
    async with zk.lock("/lock") as held:
        await held.client.put_many([("/a", b"4"), ("/c/d", b"5")])
    assert [(await zk.get(path)).data for path in ("/a", "/c/d")] == [b"4", b"5"]


async def test_put_many_does_not_repeat_a_write_that_was_applied(fake, zk):
    fake.tree.put("/new", b"")
    fake.drop_reply(CREATE)
    await zk.put_many({"/new/a": b"1"})
    assert fake.tree["/new/a"].version == 0


@pytest.mark.parametrize("opcode", [OpCode.SET_DATA, OpCode.CREATE2])
@pytest.mark.parametrize("theirs", [b"theirs", None])
async def test_a_repeated_put_overwrites_no_later_write(fake, zk, opcode, theirs):
    if opcode == OpCode.SET_DATA:
        await zk.create("/a", b"1")
    fake.drop_reply(opcode, lambda: interfere(fake, theirs))
    with pytest.raises(client.OutcomeUnknown, match="put /a"):
        await zk.put("/a", b"2")
