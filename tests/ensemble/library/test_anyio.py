"""The guide's cleanups keep their lock under AnyIO, which cancels each `await` of a `finally`."""

import asyncio  # noqa: TID251  (the examples are written with it)
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from contextvars import ContextVar

import anyio
import pytest

from coord.client.asyncio import in_thread
from tests.client.flavours.clients import in_asyncio
from tests.support.pages import example, page
from tests.support.processes import PATIENCE_S

CHILD = """
import signal, socket, sys

signal.pthread_sigmask(signal.SIG_BLOCK, {signal.SIGTERM})
test = socket.create_connection(("127.0.0.1", int(sys.argv[1])))
signal.sigwait({signal.SIGTERM})
test.send(b"!")
test.recv(1)
"""
"""Connects to the test, reports its SIGTERM, and exits when the test disconnects."""


def copied(program, name):
    """Return a function of an example, without running the example's `main`."""
    exec(program.partition("async def main")[0], names := {})
    return names[name]


async def hold(zk, scope, work):
    with scope:
        async with zk.lock("/job"):
            await work


async def stays_held(zk):
    """Whether the lock is held after enough round trips for a release."""
    for _ in range(10):
        await zk.sync()
    return bool((await zk.describe_lock("/job")).holders)


@pytest.mark.skipif(sys.platform == "win32", reason="the child waits for SIGTERM")
@pytest.mark.parametrize("canceller", ["anyio", "asyncio", "asyncio twice"])
def test_the_lock_is_held_until_the_subprocess_has_ended(canceller):
    run = copied(example(page("guide/flavours"), "subprocess-asyncio"), "run")

    async def program(zk):
        callers, scope = asyncio.Queue(), anyio.CancelScope()
        server = await asyncio.start_server(lambda *ends: callers.put_nowait(ends), "127.0.0.1")
        async with server:
            port = str(server.sockets[0].getsockname()[1])
            holder = asyncio.create_task(hold(zk, scope, run(sys.executable, "-c", CHILD, port)))
            from_child, to_child = await callers.get()
            (scope if canceller == "anyio" else holder).cancel()
            assert await from_child.read(1) == b"!"
            if canceller == "asyncio twice":
                holder.cancel()
            was_held = await stays_held(zk)
            to_child.close()
            await asyncio.wait([holder])
        assert was_held
        assert not await stays_held(zk)

    in_asyncio(program)


def test_in_thread_keeps_the_lock_until_its_thread_has_ended_and_waits_idly():
    may_end = threading.Event()

    async def program(zk):
        runs, scope, loop = asyncio.Event(), anyio.CancelScope(), asyncio.get_running_loop()

        def work():
            loop.call_soon_threadsafe(runs.set)
            may_end.wait(PATIENCE_S)

        holder = asyncio.create_task(hold(zk, scope, in_thread(work)))
        await runs.wait()
        scope.cancel()
        was_held, cancellations = await stays_held(zk), holder.cancelling()
        may_end.set()
        await holder
        assert was_held
        assert cancellations == 1
        assert not await stays_held(zk)

    in_asyncio(program)


def test_in_thread_works_where_anyio_is_not_installed(monkeypatch):
    monkeypatch.setitem(sys.modules, "anyio", None)
    assert asyncio.run(in_thread(abs, -1)) == 1


def test_in_thread_passes_on_arguments_context_and_errors():
    async def main():
        variable.set("mine")
        assert await in_thread(variable.get) == "mine"
        assert await in_thread(dict, function=1) == {"function": 1}
        with pytest.raises(ZeroDivisionError):
            await in_thread(divmod, 1, 0)

    variable = ContextVar("variable")
    asyncio.run(main())


def test_in_thread_begins_no_work_after_a_cancellation():
    async def main():
        loop = asyncio.get_running_loop()
        loop.set_default_executor(ThreadPoolExecutor(1))
        busy = loop.run_in_executor(None, may_end.wait, PATIENCE_S)
        with pytest.raises(TimeoutError):
            await asyncio.wait_for(in_thread(calls.append, "late"), 0.01)
        may_end.set()
        assert await busy

    may_end, calls = threading.Event(), []
    asyncio.run(main())
    assert calls == []
