"""How the znodes of holds are deleted after outages, or by the client that resumes the session.

The tests also check when the log names a znode that stays behind.
"""

import attrs
import pytest
import trio
import trio.testing

from coord import client
from coord.base.wire.numbers import OpCode
from coord.client._locks.queue.own_znodes import OwnZnode
from tests.client.support.waiting import contenders, is_waited_for, leave, until_quiet


async def test_an_inherited_lock_stays_for_the_timeout_of_its_earlier_client(fake):
    async with fake.connect(close_timeout=0.1) as killed:
        exported = attrs.evolve(killed.export_session(), timeout=30)
        with pytest.raises(ZeroDivisionError):
            async with killed.lock("/x"):
                leave(fake)
                raise ZeroDivisionError
    fake.down = set()
    async with fake.connect(session=exported) as resumed:
        await trio.sleep(29)
        assert await resumed.get_ephemerals() != []
        await trio.sleep(2)
        assert await resumed.get_ephemerals() == []


async def test_a_reconnect_restarts_the_delay_before_a_resumed_sessions_old_locks_are_deleted(fake):
    async with fake.connect(close_timeout=0.1) as killed:
        exported = attrs.evolve(killed.export_session(), timeout=30)
        with pytest.raises(ZeroDivisionError):
            async with killed.lock("/x"):
                leave(fake)
                raise ZeroDivisionError
    fake.down = set()
    async with fake.connect(session=exported) as resumed:
        await trio.sleep(20)
        fake.cut()
        await trio.sleep(29)
        assert await resumed.get_ephemerals() != []
        await trio.sleep(5)
        assert await resumed.get_ephemerals() == []


async def test_resuming_a_session_deletes_its_half_acquired_lock_but_keeps_new_locks(fake):
    async with fake.connect(close_timeout=0.1) as killed:
        exported = killed.export_session()
        await killed.create("/x")
        fake.defer_request(OpCode.MULTI)
        fake.down = {-1}
        assert await is_waited_for(killed.lock("/x"))
    fake.down = set()
    async with fake.connect(session=exported) as resumed, resumed.lock("/y"):
        fake.drop_reply(OpCode.DELETE)
        await trio.sleep(100)
        await resumed.sync()
        assert fake.tree.names("/x") == []


async def test_a_failed_cleanup_of_a_resumed_session_is_logged_and_blocks_no_new_lock(fake, caplog):
    async with fake.connect() as earlier:
        exported = earlier.export_session()
    fake.refuse_next(OpCode.GET_EPHEMERALS, client.NoAuth.code)
    async with fake.connect(session=exported) as resumed:
        assert not await is_waited_for(resumed.lock("/x"))
    assert "left in this resumed session: NoAuth" in caplog.text


@pytest.mark.parametrize(
    ("error", "is_owned", "is_logged"),
    [
        (client.AuthFailed, True, False),
        (client.AuthFailed, False, True),
        (client.NoAuth, True, True),
    ],
)
async def test_a_refused_delete_is_logged_unless_the_znode_goes_with_the_session(
    zk, caplog, error, is_owned, is_logged
):
    class Undeletable(OwnZnode):
        async def take_away(self, calls):
            raise error

    assert await zk._janitor.remove(Undeletable(zk.session, "/x", "a", "/x/a", is_owned=is_owned))
    assert ("/x/a stays behind" in caplog.text) is is_logged


async def test_a_release_that_is_repeated_spares_the_next_hold_of_the_same_session(fake, zk):
    async with zk.lock("/x"):
        fake.drop_reply(OpCode.MULTI)
    async with zk.lock("/x") as held:
        await trio.sleep(5)
        held.check()
        assert len(contenders(fake, "/x")) == 1
        fake.refuse_next(OpCode.MULTI, client.ThrottledOp.code)
    assert fake.tree.names("/x") == []  # a throttled delete is retried


async def test_a_release_is_waited_for_again_after_an_outage(fake, zk):
    async with zk.lock("/x"):
        leave(fake, 2)
    await trio.sleep(4)
    async with zk.lock("/x"):
        pass
    assert fake.tree.names("/x") == []


async def test_a_release_passes_the_requests_that_wait_for_room(fake):
    async with fake.connect(in_flight=2) as zk, trio.open_nursery() as writers:
        async with zk.lock("/a"):
            for _ in range(100):
                writers.start_soon(zk.set, "/a", b"")
            await trio.lowlevel.checkpoint()
            await trio.lowlevel.checkpoint()
            assert len(zk.pending()) > 90
        assert fake.requests[OpCode.SET_DATA] < 10


async def test_a_lock_goes_on_as_soon_as_its_session_is_no_longer_inherited(zk, nursery):
    zk.session.is_inherited = True
    nursery.start_soon(is_waited_for, zk.lock("/x"), 60)
    await until_quiet()
    assert await zk.exists("/x") is None
    zk._calls.loop.own(zk.session)
    await until_quiet()
    assert await zk.exists("/x") is not None


@pytest.mark.parametrize("is_exported", [True, False])
async def test_a_closing_client_names_the_znodes_that_outlive_it(fake, caplog, is_exported):
    async with fake.connect(close_timeout=1) as zk, zk.lock("/x"):
        if is_exported:
            zk.export_session()
        leave(fake)
    assert ("stays behind" in caplog.text) is is_exported
