"""Group members: registration, updates, new sessions, health checks, and leaving the group."""

from functools import partial

import pytest
import trio
import trio.testing

from coord import client
from coord.base.wire.numbers import OpCode
from coord.client import testing
from coord.client._recipes.membership import HealthCheck
from tests.client.conftest import at_real_servers
from tests.client.support import fault_injection
from tests.client.support.cancelling import leaving_soon
from tests.client.support.waiting import leave, until_quiet

PATH = "/group/me"

STRANGER = 77
"""The owner of znodes that another client has created."""


@at_real_servers
async def test_a_member_is_seen_while_its_block_runs(fake, zk, other):
    async with other.members("/group") as states:
        assert await anext(states) == {}
        async with zk.member("/group", b"1", name="me") as member:
            assert await anext(states) == {"me": b"1"}
            node = fake.tree[PATH]
            assert (node.owner, node.czxid) == (zk.session.id, member.token)
            assert (member.path, member.name, member.is_registered) == (PATH, "me", True)
            await member.update(b"2")
            assert await anext(states) == {"me": b"2"}
            async with zk.member("/group", b"3") as nameless:
                assert await anext(states) == {"me": b"2", nameless.name: b"3"}
            assert await anext(states) == {"me": b"2"}
        assert await anext(states) == {}


@at_real_servers
async def test_a_new_session_registers_the_member_with_its_latest_data(fake, zk):
    async with zk.member("/group", b"1", name="me") as member:
        await member.update(b"2")
        token = member.token
        fake.expire(zk.session.id)
        await trio.sleep(1)
        node = fake.tree[PATH]
        assert (node.data, node.owner) == (b"2", zk.session.id)
        assert member.token == node.czxid > token


async def test_a_member_knows_when_it_is_not_registered_and_removes_its_own_remainder(fake, zk):
    async with zk.member("/group", name="me") as member:
        fake.down = {-1}
        fake.expire(zk.session.id)
        fake.down = {1, 2}
        fake.mute = {OpCode.CREATE2}
        await trio.sleep(5)
        assert not member.is_registered
        fake.mute = set()
        fake.cut()
        await member.registered()
        assert fake.tree[PATH].owner == zk.session.id
        # The server silently answers the resume with a new session, so the old one still lives
        # there.
        before = zk.session.id
        fake.greet_with_new_session = True
        fake.cut()
        await trio.sleep(1)
        fake.greet_with_new_session = False
        await member.registered()
        assert fake.tree[PATH].owner == zk.session.id != before


async def test_an_update_is_written_after_an_outage_and_foreign_data_stay(fake, zk):
    async with zk.member("/group", b"1", name="me") as member:
        leave(fake)
        with pytest.raises(trio.TooSlowError), trio.fail_after(1):
            await member.update(b"2")
        fake.down = set()
        await trio.sleep(3)
        assert fake.tree[PATH].data == b"2"
        fake.tree.delete(PATH)
        await until_quiet()
        assert fake.tree[PATH].owner == zk.session.id
        fake.tree.put(PATH, b"drained by the operator")
        await trio.sleep(1)
        assert fake.tree[PATH].data == b"drained by the operator"
        await member.update(b"3")
        assert fake.tree[PATH].data == b"3"


async def test_the_znode_of_an_earlier_process_is_waited_for(fake, zk):
    leaving_soon(fake, PATH)
    async with zk.member("/group", b"1", name="me"):
        assert trio.current_time() >= 1
        assert fake.tree[PATH].owner == zk.session.id


async def test_the_znode_of_an_earlier_process_is_taken_over_with_its_session(fake):
    async with fake.connect() as zk:
        exported = zk.export_session()
        await zk.create(PATH, ephemeral=True, makepath=True)
    async with fake.connect(session=exported) as zk:
        async with zk.member("/group", b"1", name="me"):
            assert fake.tree[PATH].data == b"1"
        assert fake.tree.names("/group") == []


async def test_a_member_that_leaves_does_not_delete_another_clients_znode(fake, zk):
    async with zk.member("/group", name="me"):
        leave(fake)
        fake.tree.delete(PATH)
        fake.tree.put(PATH, b"other", owner=99)
        await trio.sleep(0.5)
        fake.down = set()
        await trio.sleep(3)
    assert fake.tree[PATH].owner == 99


async def test_a_client_is_a_member_once_by_one_name(zk):
    for _ in range(2):
        async with zk.member("/group", name="me"):
            with pytest.raises(RuntimeError, match="already"):
                await zk.member("/group", name="me").__aenter__()


async def test_a_refusal_ends_the_block(fake, zk):
    fake.refuse_next(OpCode.CREATE2, client.NoAuth.code)
    with pytest.raises(client.NoAuth):
        await zk.member("/", name="me").__aenter__()
    with pytest.raises(KeyError) as caught:
        async with zk.member("/group", name="me"):
            fake.refuse_next(OpCode.CREATE2, client.NoAuth.code)
            fake.tree.delete(PATH)
            try:
                await trio.sleep_forever()
            finally:
                raise KeyError("mine")
    assert "NoAuth" in caught.value.__notes__[0], "it does not hide why the block had to end"


@pytest.mark.parametrize("kind", fault_injection.KINDS)
async def test_a_lost_reply_leaves_one_znode_with_the_latest_data(fake, zk, kind):
    requests = (OpCode.CREATE2, OpCode.SET_DATA, OpCode.EXISTS, OpCode.SYNC, OpCode.DELETE)
    for name, mishap in fault_injection.everywhere(requests, kind):
        mishap(fake)
        async with zk.member("/group", b"1", name="me") as member:
            await member.update(b"2")
            assert fake.tree[PATH].data == b"2", name
            assert fake.tree[PATH].owner == zk.session.id
        fake.forget_mishaps()
        await zk.sync()
        assert fake.tree.names("/group") == [], name


async def test_a_member_is_not_registered_once_its_session_has_ended(fake, zk):
    async with zk.member("/group") as me:
        fake.expire(zk.session.id)
        zk.session.end("it has expired")  # as if the client had just learned of the expiry
        assert not me.is_registered


async def test_a_member_whose_check_fails_leaves_the_znode_that_has_just_replaced_its_own(fake, zk):
    async def check():
        return trio.current_time() < began + 1

    def replace():
        fake.tree.delete("/group/me")
        fake.tree.put("/group/me", b"", STRANGER)

    began = trio.current_time()
    async with zk.member("/group", name="me", check=check, check_seconds=2) as me:
        await me.registered()
        await me.update(b"busy")
        fake.before(OpCode.DELETE, replace)
        await trio.sleep(3)
    assert fake.tree["/group/me"].owner == STRANGER


async def test_a_program_may_edit_the_members_that_it_was_given(fake, zk):
    await zk.create("/group")
    async with zk.members("/group") as groups:
        (await anext(groups))["a"] = b""
        fake.tree.put("/group/a", b"")
        assert await anext(groups) == {"a": b""}


async def test_an_update_during_the_write_of_another_is_written_too(fake, zk):
    async with zk.member("/group", name="me") as me, trio.open_nursery() as nursery:
        fake.before(OpCode.SET_DATA, partial(nursery.start_soon, me.update, b"second"))
        await me.update(b"first")
        await until_quiet()
        assert fake.tree["/group/me"].data == b"second"


async def test_an_update_without_a_connection_returns_once_the_check_fails(fake, zk):
    async def check():
        return not fake.down

    async with zk.member("/group", name="me", check=check, check_seconds=2) as me:
        await me.registered()
        leave(fake, 4)
        with trio.fail_after(3):
            await me.update(b"new")
        await me.registered()
        assert fake.tree["/group/me"].data == b"new"


async def test_each_spell_of_failed_checks_is_logged_once(caplog):
    verdicts = [False, False, True, False, False]

    async def check():
        return verdicts.pop(0)

    health = HealthCheck(check, 1)
    assert [await health.passes("/me") for _ in range(5)] == [False, False, True, False, False]
    assert [each.rpartition(": ")[2] for each in caplog.messages] == [
        "the check returned False"
    ] * 2


async def test_a_member_whose_znode_goes_as_its_check_fails_is_not_registered(fake, zk):
    async def check():
        if fake.tree.get("/group/me") is None:
            return True
        fake.tree.delete("/group/me")
        return False

    async with zk.member("/group", name="me", check=check, check_seconds=2) as me:
        await me.registered()
        await trio.sleep(3)
        assert (me.is_registered, me.token) == (False, 0)


async def test_an_update_of_a_member_that_has_failed_raises_the_cause(fake, zk):
    with pytest.raises(client.NoAuth):
        async with zk.member("/g") as me:
            fake.refuse_next(OpCode.SET_DATA, client.NoAuth.code)
            await me.update(b"a")
    with pytest.raises(client.NoAuth):
        await me.update(b"b")


async def test_a_member_is_not_registered_in_a_new_session_until_it_has_a_znode(fake, zk):
    async with zk.member("/group") as member:
        fake.mute = {OpCode.EXISTS}
        fake.expire(zk.session.id)
        await trio.sleep(1)
        assert (zk.state, member.is_registered) == (client.State.CONNECTED, False)


@pytest.mark.parametrize("is_replaced", [False, True])
async def test_a_member_is_not_registered_while_its_znode_is_gone(fake, zk, is_replaced):
    async with zk.member("/group", name="me") as member:
        await until_quiet()
        fake.mute = {OpCode.CREATE2}
        fake.tree.delete("/group/me")
        if is_replaced:
            fake.tree.put("/group/me", b"", owner=99)
        await until_quiet()
        assert not member.is_registered


async def test_a_member_is_not_seen_before_its_first_check_nor_checked_after_its_block(fake, zk):
    async def check():
        checks.append(trio.current_time())
        await trio.sleep(0.5)
        return True

    checks = []
    async with zk.member("/group", name="me", check=check):
        await until_quiet()
        assert "/group/me" not in fake.tree
        await trio.sleep(0.6)
        assert "/group/me" in fake.tree
    await trio.sleep(60)
    assert checks == [0]


async def test_closed_members_give_up_their_watch(fake, zk):
    async with zk.members("/group") as members:
        await anext(members)
    await trio.sleep(6)
    assert fake.connections[0].watched() == set()


async def test_a_member_registers_in_a_new_session_that_has_the_id_of_its_old_one(autojump_clock):
    """A group member registers again in a new session, even if that has the old session's id.

    A restored or replaced ensemble can give out the same session ids again.
    """
    async with testing.ensemble(1) as old, testing.ensemble(1) as new:
        serving = old

        async def open_stream(host, port):
            return await serving.open_stream(host, port)

        async with old.connect(open_stream=open_stream) as zk, zk.member("/web") as me:
            first, serving = zk.session, new
            old.stop(1)
            with trio.fail_after(30):
                await me.update(b"back")
            assert first.ended
            assert (zk.session.id, me.is_registered) == (first.id, True)
