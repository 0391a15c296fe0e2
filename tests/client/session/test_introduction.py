"""With its first lock, a session sends its host name and process id to coord's servers.

If the reply is lost, the session sends them again with its next lock.
"""

import os
import socket

import pytest
import trio

from coord.admin_requests import whereabouts
from coord.wire.numbers import OpCode
from tests.client.conftest import at_real_servers
from tests.client.support.waiting import until_quiet
from tests.support.servers import ZooKeeperEnsemble


@pytest.mark.coord_only
async def test_a_session_sends_its_host_and_pid_only_with_its_first_lock(fake, zk):
    await zk.create("/x")
    assert fake.requests[OpCode.INTRODUCE] == 0
    for _ in range(3):
        async with zk.lock("/x"):
            await until_quiet()
    assert fake.requests[OpCode.INTRODUCE] == 1


@pytest.mark.coord_only
async def test_host_and_pid_are_sent_again_with_the_next_lock_after_a_lost_reply(fake, zk):
    fake.drop_reply(OpCode.INTRODUCE)
    for _ in range(3):
        async with zk.lock("/x"):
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
