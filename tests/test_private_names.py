"""Private names of Trio and CPython that coord reads: tests that they exist, and of the fallbacks.

No public API gives the same information. coord reads no private name of pytest or setuptools.

* Trio: `_run._r`, `_ALLOW_DETERMINISTIC_SCHEDULING`, in client/testing/chance.py
  Use: a seed decides the order of tasks.
  Without it: the test kit warns that a seed may not replay. coord's own tests need these names.
* Trio: `Task._runner` and its parts, such as `io_manager` and `runq`, in
  client/_base/runtime/poller.py
  Use: the client's own Trio thread handles replies, and calls from other threads and from asyncio,
  without waking a Trio task for each.
  Without it: Trio tasks do that work, at more cost (`tests/client/base/runtime/test_poller.py`).
* Trio: the class `SystemClock`, in coord/base/host/clock.py
  Use: `connect` changes the class of the run's default clock, even in the user's own run, so that
  freezegun cannot stop it.
  Without it: under freezegun, the client's pings and timers stop.
* Trio: `THREAD_CACHE._idle_workers`, in client/_process/worker_threads.py
  Use: a forked child forgets Trio's idle worker threads, which exist only in its parent.
  Without it: the child relies on Trio's own hook for forks.
* asyncio: `_must_cancel`, `_fut_waiter`, `_children`, `_tasks`, the frames of `TaskGroup` and
  `wait_for`, in client/_flavours/asyncio_cancelling.py
  Use: coord repeats a cancellation that a task ignores. These names show whether the task has yet
  to receive the cancellation, or waits for cancelled tasks. It is then not cancelled again.
  Without it: such a task may be cancelled again too, and every repeat waits for a fixed delay.
* `sys._current_frames`, in client/_base/diagnosis/standstill.py
  Use: finds the line that another thread is running.
  Without it: warnings and errors name the thread, but not its line.
* `ExitStack._exit_callbacks`, in client/_base/diagnosis/self_deadlock.py
  Use: finds which stack owns a lock's `with` block after `pop_all`.
  Without it: the first stack counts as the block's owner, so a new request through it is refused as
  a deadlock.
* the bytecode of `with`, in client/_base/diagnosis/self_deadlock.py
  Use: finds a thread that asks for a lock inside its own `with` block of that lock.
  Without it: the thread gets an error only if the program has no other thread. Otherwise it waits.
  Under `asyncio.gather`, a block that begins and ends inside an `__aenter__` is refused.
* `multiprocessing.util.Finalize`, in client/_process/exit_and_fork.py
  Use: closes sessions when a worker process exits.
  Without it: the sessions expire, except in Celery's workers, which have their own hook.
* `_config` of a `multiprocessing.Process`, in client/testing/interception.py
  Use: tells a worker that it has started inside `servers.intercept()`.
  Without it: such a worker reaches real servers (`tests/ensemble/library/test_process_pools.py`).
* `_strptime`, in coord/server/driver/lifecycle.py
  Use: a replica imports this module early, before an upgrade can replace its file.
  Without it: Python imports what it needs later.
* `Popen._handle`, on Windows, in coord/cli/child/windows_jobs.py
  Use: puts a child process into a Windows job object.
  Without it: coord opens the process by its id (`tests/cli/child/test_windows_jobs.py`).
"""

import asyncio  # noqa: TID251 - the client reads its names
import multiprocessing.util
import random
import sys
import threading
from contextlib import AsyncExitStack, ExitStack, suppress
from types import SimpleNamespace

import pytest
import trio

from coord import client
from coord.client import blocking, testing
from coord.client._base.diagnosis import self_deadlock, standstill
from coord.client._flavours.asyncio_cancelling import Cancellation
from coord.client._process import exit_and_fork, worker_threads
from coord.client.testing.chance import decided_by
from coord.server.driver import lifecycle
from tests.support.plugins.stalls import SystemClock

pytestmark = [pytest.mark.short, pytest.mark.sampled]


def clock_under_a_lock(clock):
    async def main():
        async with testing.ensemble(replicas=1) as servers, servers.connect() as zk, zk.lock("/a"):
            return type(trio.lowlevel.current_clock()).__name__

    return trio.run(main, clock=clock)


def test_the_client_replaces_trios_default_clock_only_if_it_recognizes_the_class(monkeypatch):
    assert clock_under_a_lock(SystemClock()) == "SteadyClock"
    monkeypatch.setattr(SystemClock, "__module__", "elsewhere")
    assert clock_under_a_lock(SystemClock()) == "SystemClock"


async def test_trio_has_the_names():
    assert trio._core._thread_cache.THREAD_CACHE._idle_workers.clear
    assert isinstance(trio._core._run._r, random.Random)
    assert isinstance(trio._core._run._ALLOW_DETERMINISTIC_SCHEDULING, bool)


def test_python_has_the_names():
    async def in_asyncio():
        task = asyncio.current_task()
        assert (task._must_cancel, task._fut_waiter) == (False, None)
        assert asyncio.TaskGroup()._tasks == set()
        both = asyncio.gather(asyncio.sleep(0), asyncio.sleep(0))
        assert len(both._children) == 2
        await both

    asyncio.run(in_asyncio())
    assert [len(stack()._exit_callbacks) for stack in (ExitStack, AsyncExitStack)] == [0, 0]
    assert threading.get_ident() in sys._current_frames()
    assert multiprocessing.util.Finalize
    assert testing.interception.__name__ in vars(multiprocessing.Process())["_config"]
    assert all(map(__import__, lifecycle.LATE_IMPORTS))


def test_without_trios_generator_the_kit_warns_and_seeds_the_rest(monkeypatch):
    def draws():
        with pytest.warns(RuntimeWarning, match="cannot seed the scheduler"), decided_by(1) as own:
            return own.random(), random.random()

    monkeypatch.delattr(trio._core._run, "_r")
    assert draws() == draws()


def test_without_trios_cache_of_threads_a_fork_goes_on(monkeypatch):
    monkeypatch.delattr(trio._core, "_thread_cache")
    worker_threads._forget_workers()
    assert trio.run(worker_threads.run_blocking, int, "7") == 7


class TaskWithoutPrivateNames(asyncio.Task):
    def __getattribute__(self, name):
        if name in ("_must_cancel", "_fut_waiter"):
            raise AttributeError(name)
        return super().__getattribute__(name)


def test_without_asyncios_names_a_body_that_drops_its_cancellation_is_cancelled_again():
    async def body():
        with suppress(asyncio.CancelledError):
            await asyncio.Event().wait()
        await asyncio.Event().wait()

    async def main():
        task = TaskWithoutPrivateNames(body())
        await asyncio.sleep(0)
        Cancellation(task, lambda: True, None)
        await asyncio.wait([task], timeout=60)
        assert task.cancelled()

    asyncio.run(main())


@pytest.fixture
def zk():
    with blocking.entered(testing.ensemble(replicas=1)) as servers, servers.connect() as connected:
        yield connected


def test_without_the_frames_of_threads_a_thread_is_named_without_its_line(monkeypatch):
    asker = self_deadlock.ThreadAsker(threading.current_thread())
    assert __file__ in asker.describe()
    monkeypatch.setattr(standstill, "sys", SimpleNamespace())
    assert asker.describe() == f"the thread {threading.current_thread().name}"
    assert not asker.waits_for_a_thread()


def test_without_the_callbacks_of_a_stack_the_stack_itself_owns_the_block(zk, monkeypatch):
    class Stack:
        def enter_context(self, block):
            return type(block).__enter__(block)

    monkeypatch.setattr(self_deadlock, "_STACKS", (Stack.enter_context.__code__,))
    stack = Stack()
    block = zk.lock("/a")
    stack.enter_context(block)
    with pytest.raises(RuntimeError, match="/a"):
        stack.enter_context(zk.lock("/a"))
    block.__exit__(None, None, None)


def test_with_other_bytecode_a_lock_still_excludes(zk, monkeypatch):
    monkeypatch.setattr(self_deadlock, "opname", ["UNKNOWN"] * 256)
    with zk.lock("/a"), pytest.raises((client.TimedOut, RuntimeError)):
        zk.lock("/a", timeout=0.05).__enter__()
    with zk.lock("/a") as held:
        held.check()


def test_without_finalizers_of_multiprocessing_celery_is_still_heard(monkeypatch):
    heard = []
    signals = SimpleNamespace(worker_process_shutdown=SimpleNamespace(connect=heard.append))
    monkeypatch.setitem(sys.modules, "celery.signals", signals)
    monkeypatch.setattr(multiprocessing.process, "parent_process", object)
    monkeypatch.delattr(multiprocessing.util, "Finalize")
    exit_and_fork._watch_worker()
    assert heard == [exit_and_fork.PROCESS.end_worker]


def test_without_a_late_import_a_replica_finishes_loading(monkeypatch):
    done = []
    collector = SimpleNamespace(collect=int, freeze=lambda: done.append(1), set_threshold=max)
    monkeypatch.setattr(lifecycle, "gc", collector)
    monkeypatch.setitem(sys.modules, "_strptime", None)
    lifecycle.finish_loading()
    assert done == [1]
