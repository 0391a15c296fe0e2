"""With `sync=True` a read sees every earlier write, in one round trip."""

import pytest
import trio

from coord import client
from coord.base.wire.numbers import OpCode
from coord.client import testing
from tests.client.conftest import at_real_servers
from tests.client.support.waiting import until_quiet


async def by_batch(zk):
    async with zk.batch(sync=True) as batch:
        answer = batch.get("/a")
    return answer.result().data


async def by_snapshot(zk):
    snapshot = zk.snapshot(sync=True)
    snapshot.get("/a")
    return (await snapshot.read())[0].data


READS = {
    "get": lambda zk: zk.get("/a", sync=True),
    "exists": lambda zk: zk.exists("/a", sync=True),
    "get_children": lambda zk: zk.get_children("/a", sync=True),
    "get_acls": lambda zk: zk.get_acls("/a", sync=True),
    "get_all_children_number": lambda zk: zk.get_all_children_number("/a", sync=True),
    "typed": lambda zk: zk.typed("/a", int).get(sync=True),
    "counter": lambda zk: zk.counter("/a").get(sync=True),
    "batch": by_batch,
    "snapshot": by_snapshot,
}
each_read = pytest.mark.parametrize("read", READS.values(), ids=READS)


@each_read
async def test_a_replica_that_lags_answers_only_once_it_has_the_write(autojump_clock, read):
    async with testing.ensemble() as servers:
        leader = await servers.elected()
        lagging = next(each for each in servers.replicas if each != leader)
        async with servers.connect(leader) as writer, servers.connect(lagging) as zk:
            servers.cut(lagging, *(each for each in servers.replicas if each != lagging))
            await writer.create("/a", b"1")
            await writer.create("/a/b")
            assert await zk.exists("/a") is None
            servers.heal()
            assert await read(zk)


@each_read
async def test_the_read_does_not_wait_for_the_reply_to_its_sync(fake, zk, read):
    fake.mute = set(OpCode)
    fake.requests.clear()
    with trio.move_on_after(1):
        await read(zk)
    assert (fake.requests[OpCode.SYNC], fake.requests.total()) == (1, 2)
    fake.mute = set()


@at_real_servers
@each_read
async def test_after_a_reconnect_the_sync_is_sent_again(fake, zk, read):
    await zk.create("/a", b"1")
    await zk.create("/a/b")
    fake.drop_request(OpCode.SYNC)
    assert await read(zk)
    assert fake.requests[OpCode.SYNC] == 2


@each_read
async def test_a_read_fails_if_its_sync_is_refused(fake, zk, read):
    await zk.create("/a", b"1")
    fake.refuse_next(OpCode.SYNC, client.NotReadOnly.code)
    with pytest.raises(client.NotReadOnly):
        await read(zk)


async def test_reads_of_a_batch_that_follow_a_lost_sync_get_another(fake):
    async with fake.connect(in_flight=1) as zk:
        await zk.create("/a", b"1")
        fake.drop_request(OpCode.SYNC)
        assert await by_batch(zk) == b"1"
    assert fake.requests[OpCode.SYNC] == 2


async def test_the_client_of_a_hold_syncs_too(fake, zk):
    async with zk.lock("/a") as held:
        await until_quiet()
        before = fake.requests[OpCode.SYNC]
        await held.client.get("/a", sync=True)
        assert fake.requests[OpCode.SYNC] == before + 1


def test_threads_take_the_option():
    with client.blocking.entered(testing.ensemble(1)) as servers, servers.connect() as zk:
        zk.create("/a", b"1")
        assert zk.get("/a", sync=True) == zk.get("/a", sync=False)
