"""A client that follows the ensemble's members also connects to servers that join later."""

import trio
import trio.testing

from coord import client
from coord.base.wire.address import members
from coord.base.wire.numbers import OpCode
from tests.client.support.waiting import leave, until_quiet
from tests.operations.server import TIME_MS, Fan, configuration


async def test_a_client_that_may_not_read_the_members_warns_and_goes_on(fake, caplog):
    fake.refuse_next(OpCode.GET_DATA, client.NoAuth.code)
    async with fake.connect(follow_members=True) as zk:
        await until_quiet()
        assert "cannot read the ensemble's members" in caplog.text
        assert await zk.create("/a") == "/a"


async def test_the_members_of_the_ensemble_are_tried_beside_the_name_given(fake):
    async def open_stream(host, port):
        tried.add(host)
        return await fake.open_stream(host, port)

    tried: set[str] = set()
    async with fake.connect("zk:1", follow_members=True, open_stream=open_stream) as zk:
        for ids in ((1, 2, 3), (2, 4)):
            fake.tree.machine.configure(configuration(ids=ids), TIME_MS, Fan(fake.tree))
            await until_quiet()
            tried.clear()
            leave(fake)
            await trio.sleep(3)
            assert tried == {"zk", *(f"10.0.0.{number}" for number in ids)}
            fake.down = set()
            await zk.sync()


async def test_a_client_that_follows_members_works_at_a_server_without_a_configuration(fake):
    for opcode in (OpCode.GET_DATA, OpCode.EXISTS):
        fake.refuse_next(opcode, client.NoNode.code)
    async with fake.connect(follow_members=True) as zk:
        await until_quiet()
        assert await zk.exists("/") is not None


def test_client_addresses_are_read_from_the_ensembles_configuration():
    text = """server.1=[::1]:2888:3888:participant;[::1]:2181
server.2=h2:2888:3888:participant;0.0.0.0:2182
server.3=[2001:db8::3]:2888:3888|h3:2888:3888:participant;[0:0:0:0:0:0:0:0]:2183
server.4=h4:2888:3888:observer;2184
server.5=h5:2888:3888:observer
version=100"""
    assert [*map(str, members(text))] == ["[::1]:2181", "h2:2182", "[2001:db8::3]:2183", "h4:2184"]
