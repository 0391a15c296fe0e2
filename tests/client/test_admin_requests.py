"""Administrative requests of a client: reconfigurations, backups and the history."""

import json
import math
from types import SimpleNamespace

import pytest
import trio

from coord.base import jute
from coord.base.hedging import HEDGE_AFTER_S
from coord.base.wire.connection import Reply
from coord.base.wire.numbers import OpCode
from coord.base.wire.requests import BackupReply, HistoryRequest, ReconfigRequest
from coord.client._base.errors import ReplyLost
from coord.client._connection.distances import Distances
from coord.client._connection.near_servers import NearServers
from coord.programs.admin_requests import (
    MORE_HISTORY_WITHIN_S,
    backup_pieces,
    history_answers,
    other_replicas,
)
from coord.server.driver.disk.live_backups import LiveBackups
from tests.driver.disk.live_backups import offer


@pytest.mark.parametrize(
    "missing",
    [ReplyLost(0, None), Reply(1, 0, 0, jute.encode(BackupReply(None)))],
    ids=["lost", "busy"],
)
async def test_a_backup_takes_no_piece_from_behind_a_missing_one(missing):
    async def exchange_all(asked):
        for number, each in enumerate(asked, 1):
            piece = Reply(1, 0, 0, jute.encode(BackupReply(b"%d" % number)))
            each.settle(missing if number == 3 else piece)

    zk = SimpleNamespace(_requests=SimpleNamespace(exchange_all=exchange_all))
    assert await backup_pieces(zk, 1) == [b"1", b"2"]


async def test_a_reconfiguration_names_the_version_that_it_expects(fake, zk):
    fake.mute = {OpCode.RECONFIG}
    with trio.move_on_after(1):
        await zk.reconfig("joins", "leaves", "members", 7)
    (sent,) = zk._calls.loop._connection._pending
    assert sent.request == ReconfigRequest("joins", "leaves", "members", 7)


QUERY = HistoryRequest("/", False, -1, -1, -1, -1, 0)
WHOLE = {"events": []}
WITH_GAP = {"events": [{"reason": "evicted", "until_ms": 1, "zxids": [1, 2]}]}
HUNG = WHOLE, math.inf


def keep_histories(servers, zk, *histories):
    """Give replicas scripted answers to history requests; return all replicas' addresses.

    `histories` has a pair for each replica that gets an answer, in the order of the client's server
    list: the answer, and the seconds that each byte of it takes.
    """
    began = trio.current_time()

    def sending(answer, byte_s):
        def piece(_caller, request):
            if trio.current_time() < began + (request.offset + 1) * byte_s:
                return None
            return json.dumps(answer).encode()[request.offset :][: 1 if byte_s else None]

        backups = LiveBackups(None)
        backups.history_piece = piece
        return backups

    addresses = list(zk._requests.loop.servers)
    for (_host, replica), history in zip(addresses, histories, strict=False):
        offer(servers, replica, sending(*history))
    return ["{}:{}".format(*each) for each in addresses]


async def test_the_history_comes_from_the_next_replica_if_a_disk_hangs(servers):
    async with servers.connect() as zk:
        keep_histories(servers, zk, HUNG, (WHOLE, 0), HUNG)
        with trio.fail_after(HEDGE_AFTER_S + 1):
            assert await history_answers(zk, QUERY, set()) == ([WHOLE], [])


@pytest.mark.parametrize("place", range(3))
@pytest.mark.parametrize(("answer", "asks_all"), [(WITH_GAP, False), (WHOLE, True)])
async def test_a_command_that_asks_all_replicas_waits_for_a_hung_one_only_once(
    servers, place, answer, asks_all
):
    histories, given_up = [(answer, 0)] * 2, set()
    histories.insert(place, HUNG)
    async with servers.connect() as zk:
        hung = keep_histories(servers, zk, *histories)[place]
        with trio.fail_after(HEDGE_AFTER_S + MORE_HISTORY_WITHIN_S + 1):
            found = await history_answers(zk, QUERY, given_up, asks_all=asks_all)
            assert found == ([answer] * 2, [hung])
            answers, silent = await history_answers(zk, QUERY, given_up)
            assert (answers[0], silent) == (answer, [])
    assert given_up == {hung}


async def test_a_history_that_arrives_slowly_is_not_given_up(servers):
    async with servers.connect() as zk:
        keep_histories(servers, zk, (WITH_GAP, 0), (WHOLE, HEDGE_AFTER_S - 1), (WITH_GAP, 0))
        assert await history_answers(zk, QUERY, set()) == ([WITH_GAP, WHOLE], [])


async def test_the_only_replica_with_a_history_is_awaited(servers):
    async with servers.connect() as zk:
        keep_histories(servers, zk, ({}, 2 * MORE_HISTORY_WITHIN_S))
        assert await history_answers(zk, QUERY, set()) == ([{}], [])


@pytest.mark.parametrize(("second", "others"), [("127.0.0.2", 1), ("::1", 0)])
async def test_a_name_stands_for_several_replicas_unless_it_has_one_address_per_family(
    second, others, autojump_clock
):
    async def resolve(_host, port):
        return ("127.0.0.1", port), (second, port)

    servers = NearServers((("coord", 1),), None, Distances(resolve))
    own, other = await servers.routes_of(("coord", 1))
    servers.moved_to(own)
    zk = SimpleNamespace(_requests=SimpleNamespace(loop=SimpleNamespace(servers=servers)))
    assert await other_replicas(zk) == [other] * others
