"""With or without an `Instrument`, waiters join a queue together and a release is not delayed.

An instrument also sees the reply to the release.
"""

import pytest
import trio

from coord import client
from coord.base.wire.numbers import OpCode
from tests.client.locks.crowds import distant_clients
from tests.client.support.waiting import contenders, enter

either_way = pytest.mark.parametrize("instruments", [[], [client.Instrument()]], ids=["no", "one"])


@either_way
async def test_waiters_join_in_one_round_trip(fake, other, instruments):
    async with (
        distant_clients(fake, 1, 0.1, instruments=instruments) as [far],
        trio.open_nursery() as nursery,
        other.lock("/x"),
    ):
        for _ in range(10):
            nursery.start_soon(enter, far.lock("/x"))
        await trio.sleep(0.35)
        assert len(contenders(fake, "/x")) == 1 + 10


@either_way
async def test_a_release_does_not_wait_for_room(fake, instruments):
    async with (
        distant_clients(fake, 1, 0.1, instruments=instruments, in_flight=4) as [far],
        trio.open_nursery() as nursery,
    ):
        async with far.lock("/x"):
            for _ in range(20):
                nursery.start_soon(far.exists, "/")
            await trio.sleep(0.01)
            ended = trio.current_time()
        assert trio.current_time() - ended < 0.15
        assert contenders(fake, "/x") == []


async def test_an_instrument_hears_of_the_release(fake):
    class Replies(client.Instrument):
        def reply(self, call, error, _seconds):
            heard.append((call.opcode, error))

    heard = []
    async with fake.connect(instruments=[Replies()]) as zk:
        async with zk.lock("/x"):
            heard.clear()
        assert heard == [(OpCode.MULTI, 0)]
