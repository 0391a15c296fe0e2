"""Instruments, the client's monitoring hooks: which calls they get, and what if one raises."""

import logging

import pytest
import trio

from coord import client
from coord.base.wire.numbers import EventType, OpCode

NO_NODE, LOST = client.NoNode.code, client.ConnectionLoss.code


class Recorder(client.Instrument):
    def __init__(self):
        self.heard: list[tuple[object, ...]] = []
        for name in ("watch", "state", "lock_waited", "lock_held", "lock_lost"):
            setattr(self, name, lambda *told, name=name: self.heard.append((name, *told)))

    def request(self, call):
        self.heard.append(("request", call.number, call.opcode, call.path))

    def reply(self, call, error, seconds):
        self.heard.append(("reply", call.number, error, seconds))

    def about(self, name):
        return [each[1:] for each in self.heard if each[0] == name]


@pytest.fixture
def recorder():
    return Recorder()


@pytest.fixture
def counting():
    return client.CountingInstrument()


@pytest.fixture
async def zk(fake, recorder, counting):
    async with fake.connect(instruments=[recorder, counting]) as connected:
        yield connected


async def test_instruments_see_the_requests_of_a_batch_and_their_replies(zk, recorder):
    async with zk.batch() as batch:
        _answers = batch.create("/c"), batch.get("/b")
    assert recorder.about("request") == [(1, OpCode.CREATE, "/c"), (2, OpCode.GET_DATA, "/b")]
    assert recorder.about("reply") == [(1, 0, 0.0), (2, NO_NODE, 0.0)]


async def test_instruments_see_lost_and_abandoned_replies(fake, zk, recorder, counting):
    fake.mute = {OpCode.GET_DATA}
    with trio.move_on_after(1):
        await zk.get("/")
    fake.mute = {OpCode.EXISTS}
    async with trio.open_nursery() as nursery:
        nursery.start_soon(zk.exists, "/")
        await trio.sleep(2)
        assert counting.counts().under_way == 1
        fake.mute = set()
        fake.cut()
    with pytest.raises(client.NoNode):
        await zk.delete("/a")
    replies = recorder.about("reply")
    assert replies == [(1, None, 1.0), (2, LOST, 2.0), (3, 0, 0.0), (4, NO_NODE, 0.0)]
    counts = counting.counts()
    assert counts.requests == {
        "exists": client.Timing(2, 2.0),  # the lost request and its retry
        "delete": client.Timing(1, 0.0),
    }
    assert counts.errors == {"exists": 1, "delete": 1}
    assert (counts.given_up, counts.under_way) == (1, 0)
    assert counts.states == {"connected": 2, "away": 1}


async def test_instruments_see_watch_events(zk, recorder, counting):
    async with zk.watch("/a") as states:
        await anext(states)
        await zk.create("/a")
        await anext(states)
    assert recorder.about("watch") == [(EventType.NODE_CREATED, "/a")]
    assert counting.counts().events == {"node_created": 1}


async def test_instruments_see_holds(fake, zk, recorder, counting):
    async def hold():
        async with zk.lock("/l"):
            await trio.sleep(2)

    async with fake.connect() as other, trio.open_nursery() as nursery, other.lock("/l"):
        with trio.move_on_after(1):
            await zk.lock("/l").__aenter__()
        nursery.start_soon(hold)
        await trio.sleep(3)
    with pytest.raises(client.LockLost):
        async with zk.lock("/l") as held:
            fake.tree.delete(held.guard().path)
            await trio.sleep_forever()
    first, second = recorder.about("lock_waited")
    [(_, token, seconds)] = recorder.about("lock_held")
    assert first == ("/l", token, pytest.approx(3, abs=0.1))
    assert seconds == pytest.approx(2, abs=0.1)
    assert recorder.about("lock_lost") == [("/l", second[1], "the holder's znode was deleted")]
    counts = counting.counts()
    assert (counts.lock_waits.count, counts.lock_holds.count, counts.lock_losses) == (2, 1, 1)


@pytest.mark.parametrize("is_lost", [False, True])
@pytest.mark.parametrize("kind", ["lock", "read_lock", "lead"])
async def test_a_cancelled_hold_counts_once_as_released_or_as_lost(fake, kind, is_lost):
    async with fake.connect(instruments=[counting := client.CountingInstrument()]) as zk:
        with trio.CancelScope() as outside:
            async with getattr(zk, kind)("/l") as held:
                if is_lost:
                    held._lose("a test says so")
                outside.cancel()
                await trio.sleep_forever()
    counts = counting.counts()
    assert (counts.lock_holds.count, counts.lock_losses) == ((0, 1) if is_lost else (1, 0))


async def test_an_instrument_that_fails_is_not_called_again(fake, caplog):
    class Broken(client.Instrument):
        calls = 0

        def request(self, call):
            self.calls += 1
            raise KeyError

    broken = Broken()
    async with fake.connect(instruments=[broken]) as zk:
        await zk.create("/a")
        await zk.create("/b")
    assert broken.calls == 1
    (complaint,) = caplog.records
    assert complaint.name == "coord.client.instruments"
    assert "Broken" in complaint.message


async def test_the_logging_instrument_logs_every_event(fake, caplog):
    caplog.set_level(logging.DEBUG, "app")
    logger = client.LogInstrument(logging.getLogger("app"))
    async with fake.connect(instruments=[logger]) as zk:
        await zk.create("/a")
    logger.lock_waited("/x", 7, 0.5)
    logger.lock_held("/x", 7, 2.0)
    logger.lock_lost("/x", 7, "gone")
    logger.watch(EventType.NODE_DELETED, "/b")
    assert [record.message for record in caplog.records if record.name == "app"] == [
        "the client's state is now: connected",
        "request #1 begins: CREATE2 /a",
        "request #1 succeeded after 0.0 ms",
        "the client's state is now: closed",
        "acquired /x (token 7) after waiting 0.500 s",
        "released /x (token 7) after holding it for 2.000 s",
        "lost /x (token 7): gone. The work that needs it must stop",
        "watch event NODE_DELETED for /b",
    ]


async def test_a_failing_instrument_does_not_make_the_next_one_miss_the_call(fake):
    class FailingAtRequests(client.Instrument):
        def request(self, call):
            raise KeyError

    counting = client.CountingInstrument()
    async with fake.connect(instruments=[FailingAtRequests(), counting]) as zk:
        await zk.sync()
        assert counting.counts().under_way == 0
