"""A thread or task asks for a lock that it, or its parent, already holds.

The client refuses the call if it can tell that the caller would wait for itself. Otherwise the
caller waits, as when another thread or task could still leave the first block. If that wait lasts
and looks like a deadlock, the client logs a warning.
"""

import asyncio
import gc
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import AsyncExitStack, ExitStack, asynccontextmanager, contextmanager, suppress
from contextvars import Context

import pytest

from coord import client
from coord.base.host.clock import monotonic
from coord.client import blocking, testing
from coord.client._base.diagnosis import standstill
from coord.client._base.diagnosis.self_deadlock import PARENTS, PARENTS_MAX, note_parent
from coord.client._flavours import bridge, thread_calls
from tests.client.flavours.asyncio_loop import in_asyncio
from tests.client.support.waiting import compute_until


@pytest.fixture
def servers():
    with blocking.entered(testing.ensemble(replicas=1)) as ensemble:
        yield ensemble


@pytest.fixture
def zk(servers):
    with servers.connect() as connected:
        yield connected


@pytest.fixture
def pool():
    """A pool with one started thread, e.g. to release a lock that another thread has acquired."""
    with ThreadPoolExecutor(1, "pool") as threads:
        threads.submit(int).result()
        yield threads


@pytest.fixture
def named(monkeypatch, caplog):
    """A function that returns the "possible deadlock" warnings so far. Checks run every 10 ms."""
    monkeypatch.setattr(standstill, "PATIENCE_SECONDS", 0.01)
    return lambda: [line for line in caplog.messages if " waits for " in line]


@pytest.fixture
def until_named(monkeypatch, named):
    """Make a thread's time limit expire as soon as a "possible deadlock" warning is logged."""
    monkeypatch.setattr(thread_calls, "LOOK_SECONDS", 0.01)
    monkeypatch.setattr(thread_calls, "monotonic", lambda: monotonic() + 60 * len(named()))


@contextmanager
def wrapped(zk):
    with zk.lock("/lock") as held:
        yield held


@asynccontextmanager
async def awrapped(zk):
    async with zk.lock("/lock") as held:
        yield held


def is_waited_for(zk, seconds=0.05):
    try:
        with blocking.fail_after(seconds), zk.lock("/lock"):
            return False
    except TimeoutError:
        return True


@pytest.mark.parametrize("make", [lambda zk: zk.lock("/lock"), wrapped], ids=["plain", "generator"])
def test_a_thread_waits_for_a_block_that_it_has_passed_on(zk, pool, make):
    (block := make(zk)).__enter__()
    assert is_waited_for(zk)
    pool.submit(block.__exit__, None, None, None)
    assert not is_waited_for(zk, 60)


def test_a_dispatcher_passes_on_one_stack_after_the_other(zk, pool):
    with ExitStack() as stack:
        stack.enter_context(zk.lock("/lock"))
        passed = stack.pop_all()
        with pytest.raises(TimeoutError), blocking.fail_after(0.05):
            stack.enter_context(zk.lock("/lock"))
        pool.submit(passed.close)
        stack.enter_context(zk.lock("/lock")).check()


def test_a_thread_that_is_certain_to_wait_for_itself_is_refused(zk, pool):
    def twice():
        with zk.lock("/lock"), zk.lock("/lock"):
            yield

    def twice_by_a_function():
        with zk.lock("/lock"):
            yield is_waited_for(zk, 60)

    refused = pytest.raises(RuntimeError, match="would wait for itself")
    with blocking.fail_after(60):
        with refused, wrapped(zk), wrapped(zk):
            pass
        with refused:
            next(twice())
        with refused:
            next(twice_by_a_function())
        with refused, ExitStack() as stack:
            for _ in "12":
                stack.enter_context(zk.lock("/lock"))
        with refused:
            zk.run_leader("/lock", lambda _term: zk.run_leader("/lock", print))


def test_the_only_thread_is_refused_whatever_kind_of_block_it_has_open(zk, monkeypatch):
    monkeypatch.setattr(threading, "enumerate", lambda: [threading.current_thread()])
    with ExitStack() as stack, pytest.raises(RuntimeError, match="would wait for itself"):
        stack.enter_context(zk.lock("/lock"))
        is_waited_for(zk, 60)


def test_a_time_limit_ends_with_its_block_in_whichever_thread(pool):
    pool.submit((limit := blocking.fail_after(0)).__enter__).result()
    limit.__exit__(None, None, None)
    assert pool.submit(thread_calls.seconds_left).result() is None


def test_a_block_that_was_passed_on_writes_nothing_after_a_loss(servers, zk, pool):
    held = pool.submit((block := zk.lock("/lock")).__enter__).result()
    zk.delete("/lock", recursive=True)
    with pytest.raises(client.LockLost):
        held.client.create("/late")
    with pytest.raises(client.LockLost):
        block.__exit__(None, None, None)
    assert zk.exists("/late") is None


def test_a_thread_of_a_pool_that_waits_for_its_parent_is_named(zk, pool, named, until_named):
    with zk.lock("/lock"):
        assert pool.submit(is_waited_for, zk, 60).result()
    (line,) = named()
    assert line.startswith("possible deadlock: the thread pool_0 (at ")
    assert "waits for /lock, which is held by the thread MainThread (at " in line
    assert "pool.submit(is_waited_for" in line


def test_a_thread_that_waits_for_a_block_it_left_open_is_named(zk, pool, named, until_named):
    with ExitStack() as stack:
        stack.enter_context(zk.lock("/lock"))
        assert is_waited_for(zk, 60)
    (line,) = named()
    assert line.startswith("possible deadlock: the thread MainThread (at ")
    assert "waits for /lock, which it holds itself in a block" in line


def test_requests_that_take_turns_in_a_pool_are_not_named(zk, pool, named):
    pool.submit(Context().run, (block := wrapped(zk)).__enter__).result()
    assert pool.submit(Context().run, is_waited_for, zk, 0.2).result()
    assert is_waited_for(zk, 0.2)
    block.__exit__(None, None, None)
    assert named() == []


async def is_awaited(zk, seconds=0.05):
    try:
        async with asyncio.timeout(seconds), zk.lock("/lock"):
            return False
    except TimeoutError:
        return True


@in_asyncio
async def test_a_task_waits_for_a_block_that_it_has_passed_on(servers, zk):
    async def leave():
        await may_leave.wait()
        await block.__aexit__(None, None, None)

    await (block := awrapped(zk)).__aenter__()
    may_leave, leaving = asyncio.Event(), asyncio.create_task(leave())
    assert await is_awaited(zk)
    may_leave.set()
    assert not await is_awaited(zk, 60)
    await leaving


@in_asyncio
async def test_a_task_that_is_certain_to_wait_for_itself_is_refused(servers, zk):
    other = asyncio.create_task(asyncio.Event().wait())
    refused = pytest.raises(RuntimeError, match="would wait for itself")
    with refused:
        async with awrapped(zk), awrapped(zk):
            pass
    with refused:
        async with AsyncExitStack() as stack:
            for _ in "12":
                await stack.enter_async_context(zk.lock("/lock"))
    other.cancel()


def test_a_child_task_that_waits_for_its_parent_is_named(named):
    @in_asyncio
    async def parent(servers, zk):
        asyncio.current_task().set_name("parent")
        async with zk.lock("/lock"):
            child = asyncio.create_task(is_awaited(zk, 60), name="child")
            await asyncio.to_thread(compute_until, named)
        assert not await child

    parent()
    (line,) = named()
    assert line.startswith("possible deadlock: the task child")
    assert "waits for /lock, which is held by the task parent (at " in line


def test_a_lock_in_a_fixture_brings_no_advice_until_it_is_lost(servers, caplog):
    async def fixture():
        async with theirs.connect() as zk, zk.lock("/lock") as held:
            yield zk, held

    async def step():
        return await anext(generator)

    async def lose():
        await zk.delete("/lock", recursive=True)
        while held.lost is None or not caplog.messages:  # noqa: ASYNC110
            await asyncio.sleep(0.01)

    theirs, generator = client.asyncio.ASYNCIO.wrap(servers._target, servers._thread), fixture()
    with asyncio.Runner() as runner:  # a new task for each step, as in pytest-asyncio
        zk, held = runner.run(step())
        runner.run(held.client.create("/written"))
        assert caplog.messages == []
        runner.run(asyncio.wait_for(lose(), 60))
        with pytest.raises(client.LockLost):
            runner.run(step())
    assert "/lock is no longer held, but the client cannot cancel" in caplog.messages[0]


def test_blocks_last_from_one_loop_to_the_next_while_the_program_has_them(servers, zk, monkeypatch):
    async def enter():
        ours = await stack.enter_async_context(theirs.connect())
        await stack.enter_async_context(ours.lock("/lock"))
        return ours

    async def forget():
        await (await theirs.connect().__aenter__()).create("/forgotten", ephemeral=True)

    monkeypatch.setattr(bridge, "LOOK_SECONDS", 0.01)
    theirs, stack = client.asyncio.ASYNCIO.wrap(servers._target, servers._thread), AsyncExitStack()
    ours = asyncio.run(enter())
    asyncio.run(forget())
    gc.collect()
    with blocking.fail_after(60):
        assert None in zk.watch("/forgotten")
    assert is_waited_for(zk, 0.2)
    assert asyncio.run(ours.create("/later")) == "/later"
    asyncio.run(stack.aclose())
    assert not is_waited_for(zk, 60)
    with pytest.raises(client.ClientClosed, match=r"several loops, call client\.asyncio\.shared"):
        asyncio.run(ours.get("/later"))


def test_a_block_that_ended_with_its_loop_can_be_left_in_another(zk, monkeypatch):
    async def enter():
        await lock.__aenter__()
        loop.stop()  # before the task's callbacks, so the block stays with the task

    async def leave():
        with suppress(bridge.Abandoned):
            async with asyncio.timeout(60):
                await lock.__aexit__(None, None, None)

    monkeypatch.setattr(bridge, "LOOK_SECONDS", 0.01)
    lock = client.asyncio.ASYNCIO.wrap(zk._target, zk._thread).lock("/lock")
    task = (loop := asyncio.new_event_loop()).create_task(enter())
    loop.run_forever()
    loop.close()
    task.result()
    compute_until(lambda: lock._block.life.outcome)
    asyncio.run(leave())
    assert not is_waited_for(zk, 60)


def test_a_task_that_leaves_the_block_of_a_cancelled_one_can_be_cancelled(monkeypatch):
    async def enter_in_cleanup(lock):
        asyncio.current_task().cancel()
        with suppress(asyncio.CancelledError):
            await asyncio.sleep(0)
        await lock.__aenter__()

    @in_asyncio
    async def hand_over(servers, zk):
        await asyncio.create_task(enter_in_cleanup(lock := zk.lock("/lock")))
        leaving = asyncio.create_task(lock.__aexit__(None, None, None))
        await asyncio.sleep(0)
        leaving.cancel()
        await asyncio.wait([leaving])
        assert leaving.cancelled()

    monkeypatch.setattr(standstill, "PATIENCE_SECONDS", 0)
    hand_over()


def test_a_chain_of_holders_remembers_only_the_last_parents():
    holders, context = [object() for _ in range(PARENTS_MAX + 1)], Context()
    for holder in holders:
        context.run(note_parent, holder)
    assert context[PARENTS] == tuple(id(each) for each in reversed(holders[1:]))
