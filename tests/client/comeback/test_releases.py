"""How the client repeats a refused release of a lock or another hold, and when it stops."""

from contextlib import asynccontextmanager, suppress

import pytest
import trio

from coord import client
from coord.base.wire.numbers import OpCode
from coord.client import testing
from tests.client.comeback.mistakes import (
    CLOSED,
    SHOP,
    closed_acls,
    dropped_password,
    revoked_grant,
    set_acls,
)

BLOCKS = {
    "lock": lambda zk: zk.lock("/shop/x"),
    "kazoo": lambda zk: zk.lock("/shop/x", layout="kazoo"),
    "lead": lambda zk: zk.lead("/shop/x"),
    "semaphore": lambda zk: zk.semaphore("/shop/x", 1),
    "lease": lambda zk: zk.lease("/shop/x", 600),
    "member": lambda zk: zk.member("/shop/x", name="me"),
    "barrier": lambda zk: zk.barrier("/shop/x").closed(),
}


@pytest.fixture
async def zk(servers, root):
    async with servers.connect(auth=SHOP) as made:
        yield made


async def leave_behind(block, root, seconds=0):
    async with block:
        await set_acls(root, "/shop", CLOSED)
        ended_at = trio.current_time()
    assert trio.current_time() == ended_at
    await trio.sleep(seconds)
    await set_acls(root, "/shop", client.OPEN_ACL)


@pytest.mark.parametrize("name", BLOCKS)
async def test_another_client_enters_once_the_acls_are_open_again(zk, root, name):
    await leave_behind(BLOCKS[name](zk), root, 12)
    await trio.sleep(5)
    with trio.fail_after(1):
        async with BLOCKS[name](root):
            assert not zk._janitor._repeats


@asynccontextmanager
async def reservation(zk):
    yield await zk.reserve("/shop/x", 600)


CREATES = {
    "lease": (BLOCKS["lease"], OpCode.MULTI),
    "barrier": (BLOCKS["barrier"], OpCode.CREATE2),
    "reservation": (reservation, OpCode.RESERVE),
}
"""The recipes whose znodes outlive their session, each with the request that creates its znode."""


async def enter(block, scope):
    with suppress(client.NoAuth), scope:
        async with block:
            pytest.fail("the block has begun")


class TestWithLatency:
    @pytest.fixture
    async def servers(self, with_super_user, autojump_clock):
        async with testing.ensemble(1, latency=0.01) as made:
            yield made

    @pytest.mark.parametrize("reply", ["lost", "abandoned"])
    @pytest.mark.parametrize("name", CREATES)
    async def test_a_create_whose_reply_is_not_read_is_withdrawn_after_a_refusal(
        self, servers, zk, root, nursery, name, reply
    ):
        block, opcode = CREATES[name]
        parents = {"barrier": "/shop", "lease": "/shop/x/lock"}
        await root.ensure_path(parents.get(name, "/shop/x"))
        servers.requests.clear()
        nursery.start_soon(enter, block(zk), scope := trio.CancelScope())
        if reply == "lost":
            await servers.drop_next_reply(zk, opcode).wait()
        else:
            while not servers.requests[opcode]:  # noqa: ASYNC110 - the servers have no such event
                await trio.sleep(0.001)
            scope.cancel()
        servers.partition(zk)
        async with revoked_grant(None, root):
            servers.heal()
            await trio.sleep(3)
        await trio.sleep(20)  # for the repeat, and for the expiry of a barred session
        with trio.fail_after(1):
            async with block(root):
                pass

    @pytest.mark.parametrize("name", ["lock", "lead"])
    async def test_a_waiter_that_gives_up_during_its_create_and_is_then_refused_leaves_no_znode(
        self, zk, root, name
    ):
        may_only_join = [client.Acl(client.Permission.CREATE, client.Id("world", "anyone"))]
        await root.ensure_path("/shop/x")
        await root.set_acls("/shop/x", may_only_join)
        await enter(BLOCKS[name](zk), trio.move_on_after(0.005))
        await trio.sleep(1)
        assert await root.get_children("/shop/x")
        await root.set_acls("/shop/x", client.OPEN_ACL)
        await trio.sleep(6)
        assert not await root.get_children("/shop/x")

    @pytest.mark.parametrize("name", ["lock", "barrier"])
    async def test_many_refused_callers_that_gave_up_cost_no_more_than_one(
        self, servers, zk, root, caplog, name
    ):
        async with revoked_grant(None, root):
            for _ in range(20):
                await enter(BLOCKS[name](zk), trio.move_on_after(0.005))
            await trio.sleep(1)
            assert len(zk._janitor._repeats) == 20
            servers.requests.clear()
            await trio.sleep(5)
            assert servers.requests.total() < 10
        await trio.sleep(11)
        assert not zk._janitor._repeats
        assert "coord rm" not in caplog.text  # the znode at that path would be another client's

    async def test_a_caller_that_stays_refused_holds_up_no_release(self, zk, root):
        ticket = await zk.reserve("/shop/x", 600)
        unlisted = [client.Acl(client.Permission.DELETE, client.Id("world", "anyone"))]
        async with revoked_grant(None, root):
            await enter(zk.lock("/shop/x"), trio.move_on_after(0.005))
            zk._take_back(ticket)
            await trio.sleep(1)
            await root.set_acls("/shop/x", unlisted)
        assert await root.reserve("/shop/x", 1, timeout=6)


async def test_a_ticket_that_reached_no_caller_is_released_after_a_refusal(zk, root):
    ticket = await zk.reserve("/shop/x", 600)
    async with revoked_grant(None, root):
        zk._take_back(ticket)
        await trio.sleep(1)
    assert await root.reserve("/shop/x", 1, timeout=6)


async def test_a_waiter_gets_the_lock_after_the_acls_were_opened_from_the_top(
    servers, zk, root, nursery
):
    async def wait():
        async with servers.connect(auth=SHOP) as other, other.lock("/shop/x"):
            ended.set()

    ended = trio.Event()
    async with zk.lock("/shop/x"):
        nursery.start_soon(wait)
        await trio.sleep(1)
        await set_acls(root, "/shop/x", CLOSED)
    await root.set_acls("/shop/x", client.OPEN_ACL)
    closed = await root.get_children("/shop/x")
    await trio.sleep(6)
    assert await root.get_children("/shop/x") == closed  # ZooKeeper would hide a delete for good
    await set_acls(root, "/shop/x", client.OPEN_ACL)
    with trio.fail_after(30):
        await ended.wait()


@pytest.mark.parametrize("mistake", [dropped_password, revoked_grant])
async def test_a_barrier_opens_even_in_a_later_session(servers, zk, root, mistake):
    await (block := BLOCKS["barrier"](zk)).__aenter__()
    async with mistake(servers, root):
        await trio.sleep(3)
        await block.__aexit__(None, None, None)
    await trio.sleep(20)
    assert not await root.exists("/shop/x")


async def test_the_znode_of_a_member_that_has_joined_again_stays(zk, root):
    await leave_behind(BLOCKS["member"](zk), root)
    async with BLOCKS["member"](zk) as me:
        token = me.token
        await trio.sleep(12)
        assert me.token == token
    assert not await root.exists(me.path)


async def test_an_unhealthy_member_that_could_not_withdraw_goes_later(zk, root):
    async def check():
        return is_healthy

    is_healthy = True
    with pytest.raises(client.NoAuth):
        async with zk.member("/shop/x", check=check, check_seconds=1) as me:
            await me.registered()
            await root.set_acls("/shop/x", CLOSED)
            is_healthy = False
            await trio.sleep(9)
    await root.set_acls("/shop/x", client.OPEN_ACL)
    await trio.sleep(6)
    assert not await root.exists(me.path)


async def test_the_lock_of_a_killed_client_goes_after_its_heir_was_refused(servers, root):
    async with servers.connect(auth=SHOP, session_timeout=10) as killed:
        exported = killed.export_session()
        name = f"/shop/x/_c_{'f' * 32}-lock-0000000000"
        await killed.create(name, ephemeral=True, makepath=True)
    async with servers.connect(auth=SHOP, session_timeout=10, session=exported):
        await trio.sleep(1)
        async with closed_acls(servers, root):
            await trio.sleep(12)
        assert await root.exists(name)
        await trio.sleep(6)
        assert not await root.exists(name)


async def test_a_kept_znode_goes_long_before_it_would_expire(zk, root):
    await leave_behind(zk.keep("/shop/x", seconds=600), root)
    await trio.sleep(6)
    assert not await root.exists("/shop/x")


async def test_the_znode_of_a_later_keeper_with_the_same_data_stays(zk, root):
    async with zk.keep("/shop/x") as kept:
        await set_acls(root, "/shop", CLOSED)
        with pytest.raises(client.NoAuth):
            await kept.update(b"")
    await set_acls(root, "/shop", client.OPEN_ACL)
    async with root.keep("/shop/x"):
        await trio.sleep(6)
        assert await root.exists("/shop/x")


async def test_the_repeats_end_with_the_session(servers, zk, root):
    async with zk.lock("/shop/x"):
        await set_acls(root, "/shop", CLOSED)
    await servers.expire(zk)
    await trio.sleep(6)
    assert not zk._janitor._repeats


async def test_a_close_does_not_wait_for_a_repeat_that_has_no_connection(servers, root):
    async with servers.connect(auth=SHOP) as zk:
        await leave_behind(zk.lock("/shop/x"), root)
        servers.stop(1)
        await trio.sleep(6)
        began = trio.current_time()
    assert trio.current_time() == began
