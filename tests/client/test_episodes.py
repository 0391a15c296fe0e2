"""What a client keeps after an outage, a watch, or a call from another thread.

The tests look for leftover state. `MAY_DIFFER` and `MAY_GROW` name the state that may change.
"""

import asyncio  # noqa: TID251
import threading
from functools import partial

import pytest
import trio
from outcome import Value

from coord import client
from coord.base.wire.errors import ThrottledOp
from coord.base.wire.numbers import OpCode
from coord.client import blocking, testing
from coord.client._flavours import asyncio_tasks, thread_calls
from coord.client._flavours.bridge import Body
from coord.client._process.exit_and_fork import PROCESS
from tests.client.support.waiting import compute_until, cut_off, leave, until_quiet
from tests.support.episodes import twice_async

pytestmark = pytest.mark.costly

MAY_DIFFER = {
    "since": "a clock",
    "heard_at": "a clock",
    "Session.proofs": "clocks",
    "Prover.<Proofs>": "the same object",
    "Session.id": "a new session has its own",
    "Session.password": "a new session has its own",
    "Session.is_introduced": "a session introduces itself after 5 s",
    "Session.offered_on": "the same",
    "on_write": "called once, after the first write on a connection",
    "<running>": "zxids and xids",
    "SessionLoop.<number>": "the zxid grows with each write",
    "zxid": "grows with each write",
    "SessionLoop.<count>": "numbers the requests",
    "ServerList.<number>": "failed passes: reset when the connection is lost, if it has lasted",
    "ServerList.<list>": "the next server is tried",
    "ServerList.reached": "the next server is tried",
}
MAY_GROW = {"open_stream": "the test's servers", "stream": "the same"}


async def broken(fake, zk):
    fake.cut()


async def away(fake, zk):
    leave(fake, 3)
    await zk.exists("/a")


async def expired(fake, zk):
    await zk.create("/mine", ephemeral=True)
    fake.expire(zk.session.id)


async def read_only(fake, zk):
    fake.alone = {1, 2, 3}
    fake.cut()
    await zk.exists("/a")
    assert zk.state is client.State.READ_ONLY
    fake.alone = set()


async def reply_lost(fake, zk):
    fake.drop_reply(OpCode.CREATE2)
    await zk.create("/mine", ephemeral=True)
    await zk.delete("/mine")


async def request_lost(fake, zk):
    fake.drop_request(OpCode.CREATE2)
    await zk.create("/mine", ephemeral=True)
    await zk.delete("/mine")


async def given_up_while_away(fake, zk):
    async with cut_off(fake):
        with trio.move_on_after(2):
            await zk.set("/a", b"never sent")


async def never_answered(fake, zk):
    fake.mute = {OpCode.EXISTS}
    with trio.move_on_after(1):
        await zk.exists("/a")
    fake.mute = set()
    fake.cut()


async def refused(fake, zk):
    fake.refuse_next(OpCode.SET_DATA, ThrottledOp.code)
    with pytest.raises(ThrottledOp):
        await zk.set("/a", b"")
    with pytest.raises(ValueError, match="must be bytes"):
        await zk.set("/a", "text")


async def more_than_fit(fake, zk):
    async with zk.batch() as batch:
        for _ in range(25):
            batch.exists("/a")
        leave(fake, 1)


WATCHES = {
    "data": lambda zk: zk.watch("/a"),
    "missing": lambda zk: zk.watch("/none"),
    "children": lambda zk: zk.watch_children("/a"),
    "children of none": lambda zk: zk.watch_children("/none"),
    "tree": lambda zk: zk.watch_tree("/a"),
    "events": lambda zk: zk.events("/a", recursive=True),
    "filled events": lambda zk: zk.events("/a", fill=True),
}


async def watched(watch, outage, fake, zk):
    async with watch(zk) as changes:
        await anext(changes)
        await outage(fake, zk)
        await zk.set("/a", b"changed")
        with trio.move_on_after(2):
            async for _ in changes:
                pass


async def dropped(watch, fake, zk):
    await anext(watch(zk))


OUTAGES = [broken, away, expired, read_only, reply_lost, request_lost, given_up_while_away]
EPISODES = {each.__name__: each for each in (*OUTAGES, never_answered, refused, more_than_fit)}
for name, watch in WATCHES.items():
    EPISODES[f"{name}, dropped"] = partial(dropped, watch)
    EPISODES[f"{name}, broken"] = partial(watched, watch, broken)
    EPISODES[f"{name}, expired"] = partial(watched, watch, expired)


def task_names(nursery):
    tasks = nursery.child_tasks
    below = [name for task in tasks for each in task.child_nurseries for name in task_names(each)]
    return sorted([task.name for task in tasks] + below)


@pytest.mark.parametrize("episode", EPISODES.values(), ids=EPISODES)
async def test_a_client_is_as_new_after(fake, episode):
    async def until_idle(zk):
        await episode(fake, zk)
        await trio.sleep(6)
        await zk.sync()
        await until_quiet()
        assert counting.counts().under_way == 0
        assert task_names(zk._nursery) == tasks
        assert [each.watched() for each in fake.connections if each.watched()] == []

    fake.tree.put("/a", b"")
    counting = client.CountingInstrument()
    async with fake.connect(read_only=True, in_flight=10, instruments=[counting]) as zk:
        await zk.sync()
        zk._calls.loop.live.try_pings()  # each connection learns that once
        await trio.sleep(2)  # a shorter connection would count as a failure
        tasks = task_names(zk._nursery)
        counters = {"instruments": "counters, one for each operation"}
        await twice_async(
            zk, until_idle, may_differ=MAY_DIFFER | counters, may_grow=MAY_GROW | counters
        )


# Threads and asyncio.


@pytest.fixture(scope="module")
def servers():
    with blocking.entered(testing.ensemble(replicas=1)) as ensemble:
        yield ensemble


def bridge_state(servers):
    """Return the process-wide state of the bridge between callers and the clients' Trio thread.

    A test compares it before and after a program, to find leaks.
    """
    tasks = servers._thread.ask(lambda: len(servers._thread._nursery.child_tasks))
    inside = thread_calls._inside.get(), dict(asyncio_tasks._inside)
    return tasks, inside, thread_calls.seconds_left(), len(PROCESS._clients)


def in_a_thread(servers):
    with servers.connect() as zk, servers.connect() as other:
        with zk.lock("/x"), pytest.raises(TimeoutError), blocking.fail_after(0.02):
            with other.lock("/x"):
                pass
        with pytest.raises(client.LockLost), zk.lock("/x"):
            servers.expire(zk)
            list(zk.watch("/none"))
        zk.value("/v").update(lambda data: data)


def in_a_task(servers):
    async def main():
        async with client.asyncio.entered(servers._target.connect()) as zk:
            async with zk.lock("/x"):
                await zk.value("/v").update(lambda data: data)
            with pytest.raises(client.LockLost):
                async with zk.lock("/x"):
                    servers.expire(zk)
                    await asyncio.sleep(60)
            assert asyncio.current_task().cancelling() == 0
            # the block of connect()
            assert [len(each) for each in asyncio_tasks._inside.values()] == [1]

    asyncio.run(main())


@pytest.mark.parametrize("episode", [in_a_thread, in_a_task])
def test_the_bridge_keeps_nothing_of_a_program(servers, episode):
    before = bridge_state(servers)
    for _ in range(2):
        episode(servers)
        assert bridge_state(servers) == before


def test_a_block_keeps_none_of_its_finished_calls(servers):
    with servers.connect() as zk:
        zk.sync()
        zk.get("/")
        assert [each.body.bridged_calls for each in thread_calls._inside.get()] == [set(), set()]


def test_an_item_that_arrives_as_its_task_is_cancelled_comes_again(servers):
    async def main():
        async with client.asyncio.entered(servers._target.connect()) as zk:
            events = zk.events("/")
            first = asyncio.ensure_future(anext(events))
            await asyncio.sleep(0)
            compute_until(lambda: zk._thread.ask(lambda: events._target._has_begun))
            first.cancel()
            await asyncio.wait([first])
            assert first.cancelled()
            async with asyncio.timeout(60):
                assert await anext(events) == client.Resynced(gap=False)

    asyncio.run(main())


def test_a_generator_argument_runs_in_the_calling_thread(servers):
    with servers.connect() as zk:
        zk.put_many((path, b"%d" % threading.get_ident()) for path in ["/ident"])
        assert int(zk.get("/ident").data) == threading.get_ident()


def test_a_cancellation_from_outside_is_not_taken_for_that_of_a_lost_lock(servers):
    async def hold(zk):
        async with zk.lock("/x"):
            servers.expire(zk)
            try:
                await asyncio.sleep(60)
            finally:
                asyncio.current_task().cancel()
                await asyncio.sleep(0)

    async def main():
        async with client.asyncio.entered(servers._target.connect()) as zk:
            await asyncio.wait([task := asyncio.create_task(hold(zk))])
            assert task.cancelled()

    asyncio.run(main())


def test_a_body_keeps_its_first_outcome(servers):
    body = Body(servers._thread, print)
    body.end(first := Value(1))
    body.end(Value(2))
    assert body._end is first


def test_on_lost_is_called_even_if_the_loss_came_first(servers):
    called = threading.Event()
    with servers.connect() as zk, pytest.raises(client.LockLost), zk.lock("/x") as held:
        servers.expire(zk)
        with pytest.raises(client.LockLost):
            list(zk.watch("/none"))
        held.on_lost(called.set)
    assert called.wait(60)
