"""A session sends its host name and process id to coord's servers once it locks, writes or lasts.

If the reply is lost, the session sends them again on its next connection.
"""

import os
import socket

import pytest
import trio

from coord.base.wire.numbers import OpCode
from coord.programs.admin_requests import whereabouts
from tests.client.conftest import at_real_servers
from tests.client.support.waiting import until_quiet
from tests.support.servers import ZooKeeperEnsemble


async def lock(zk):
    async with zk.lock("/x"):
        await until_quiet()


async def idle(_zk):
    await trio.sleep(5.5)


CAUSES = {
    "a lock": lock,
    "a write": lambda zk: zk.set("/", b""),
    "five seconds": idle,
}


@pytest.mark.coord_only
@pytest.mark.parametrize("cause", CAUSES)
async def test_a_session_sends_its_host_and_pid_once(fake, zk, cause):
    for _ in range(3):
        await CAUSES[cause](zk)
        await until_quiet()
        assert fake.requests[OpCode.INTRODUCE] == 1


@pytest.mark.coord_only
async def test_a_short_session_that_only_reads_sends_nothing_else(fake, zk):
    await zk.get("/", sync=True)
    await trio.sleep(4)
    assert (fake.requests[OpCode.GET_DATA], fake.requests[OpCode.INTRODUCE]) == (1, 0)


@pytest.mark.coord_only
@pytest.mark.parametrize("cause", CAUSES)
async def test_host_and_pid_are_sent_again_after_a_lost_reply(fake, zk, cause):
    fake.drop_reply(OpCode.INTRODUCE)
    for _ in range(3):
        await CAUSES[cause](zk)
        await trio.sleep(1)
    assert fake.requests[OpCode.INTRODUCE] == 2


@at_real_servers
async def test_a_holders_host_and_pid_are_sent_to_coord_but_not_to_zookeeper(
    fake, zk, other, real_server
):
    detached = zk.session.detached
    async with zk.lock("/x", layout="kazoo"):
        await zk.sync()
        [name] = await other.get_children("/x", sync=True)
        known = await whereabouts(other, [f"/x/{name}", "/missing"])
    told = [(each.host, each.pid) for each in known.values()]
    is_zookeeper = isinstance(real_server, ZooKeeperEnsemble)
    assert told == ([] if is_zookeeper else [(socket.gethostname(), os.getpid())])
    assert not detached.is_set()


async def test_pending_omits_the_internal_requests_that_send_host_and_pid(zk):
    async with zk.lock("/x"):
        assert zk.pending() == []


@pytest.mark.coord_only
@pytest.mark.parametrize("in_flight", [1, 4])
async def test_a_writer_that_fills_all_request_slots_introduces_itself(fake, in_flight):
    async with fake.connect(in_flight=in_flight) as zk, trio.open_nursery() as nursery:
        for _ in range(200):
            nursery.start_soon(zk.set, "/", b"")
    assert fake.requests[OpCode.INTRODUCE] == 1
