"""The test kit's network: its streams, its links, and the requests and replies that it drops."""

import struct
from types import SimpleNamespace

import pytest
import trio
import trio.testing

from coord import client
from coord.base.wire.frames import encode_frame
from coord.base.wire.numbers import OpCode
from coord.client.testing.connections import ClientStream, Mishap

pytestmark = pytest.mark.short


async def test_a_request_on_a_connection_that_has_broken_uses_up_no_mishap(servers):
    async with servers.connect() as zk:
        old = zk._calls.loop.stream
        servers.drop_next_reply(zk)
        await zk.exists("/")
        dropped = servers.drop_next_request(zk)
        # like a request still in transit
        old.up.send(encode_frame(struct.pack(">ii", 9, OpCode.EXISTS)))
        assert not dropped.is_set()
        await zk.exists("/")
        assert dropped.is_set()


async def test_a_request_right_behind_a_dropped_one_uses_up_no_mishap(servers):
    async with servers.connect() as zk:
        dropped = [servers.drop_next_request(zk) for _ in range(2)]
        zk._calls.loop.stream.up.send(2 * encode_frame(struct.pack(">ii", 9, OpCode.EXISTS)))
        assert [each.is_set() for each in dropped] == [True, False]


async def test_a_dropped_reply_follows_an_applied_request_and_a_dropped_request_is_not_applied(
    servers,
):
    async with servers.connect() as zk, servers.connect() as other:
        dropped = servers.drop_next_reply(zk)
        await other.create("/other")
        assert not dropped.is_set()
        with pytest.raises(client.OutcomeUnknown):
            await zk.create("/q-", sequence=True)
        assert dropped.is_set()
        assert [name for name in await other.get_children("/") if name.startswith("q-")]
        await zk.create("/a")
        dropped = servers.drop_next_request(zk, OpCode.SET_DATA)
        asked = servers.requests[OpCode.SET_DATA]
        stat = await zk.set("/a", b"1", version=0)
        assert dropped.is_set()
        assert stat.version == 1
        assert servers.requests[OpCode.SET_DATA] == asked + 2
        servers.refuse_next(client.NoAuth.code, zk)
        with pytest.raises(client.NoAuth):
            await zk.create("/refused")
        await zk.create("/refused")


async def test_a_link_that_a_replica_closes_ends_at_both_ends_and_is_dialed_again(servers):
    ends = servers._world._ends
    here, there = ends[2, 1], ends[1, 2]
    here.close()
    await trio.sleep(1)
    assert [each.is_open for each in (here, there, ends[2, 1], ends[1, 2])] == [0, 0, 1, 1]


async def test_closing_a_stream_wakes_its_reader(servers):
    async def read():
        with pytest.raises(trio.ClosedResourceError):
            await stream.receive_some()

    stream = await servers.open_stream("any", 1)
    servers.pause(1)
    with trio.fail_after(1):
        async with trio.open_nursery() as readers:
            readers.start_soon(read)
            await trio.sleep(0.1)
            await stream.aclose()


def test_a_mishap_waits_for_its_own_client_and_lets_pings_pass():
    ours, other = object(), object()
    mishap = Mishap("ignore", ours, None)
    assert mishap.meets(ours, OpCode.CREATE)
    assert not mishap.meets(other, OpCode.CREATE)
    assert not mishap.meets(ours, OpCode.PING)
    assert Mishap("ignore", None, OpCode.PING).meets(other, OpCode.PING)


async def test_a_stream_yields_all_its_data_before_its_end():
    stream = ClientStream()
    stream.arrived(b"abc")
    stream.arrived(None)
    assert [await stream.receive_some(2) for _ in range(3)] == [b"ab", b"c", b""]


async def test_a_closed_stream_neither_sends_nor_receives():
    stream, sent = ClientStream(), []
    stream.up = SimpleNamespace(send=sent.append)
    stream.arrived(b"abc")
    await stream.aclose()
    with pytest.raises(trio.ClosedResourceError):
        await stream.send_all(b"d")
    with pytest.raises(trio.ClosedResourceError):
        await stream.receive_some()
    assert sent == [None]
