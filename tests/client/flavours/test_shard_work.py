"""With threads or asyncio, `zk.run_shards` gives each shard's work its own thread or task."""

import asyncio
import signal
import threading
from concurrent.futures import ThreadPoolExecutor
from queue import SimpleQueue

import pytest

from coord import client
from coord.client._flavours import asyncio_tasks, thread_calls
from tests.client.flavours.clients import in_asyncio, zk  # noqa: F401
from tests.support.processes import PATIENCE_S


def test_each_shard_has_a_thread_that_can_write_after_a_stop(zk):  # noqa: F811
    stop = threading.Event()
    all_run = threading.Barrier(50, stop.set, PATIENCE_S)

    def work(shard):
        all_run.wait()
        assert shard.wait_stopping()
        assert shard.stopping
        shard.check()
        shard.client.create(f"/done/{shard.name}")

    zk.create("/done")
    zk.run_shards("/w", 50, work=work, stop=stop, restart=None)
    assert len(zk.get_children("/done")) == 50
    assert zk.get_ephemerals() == []


def test_a_thread_is_ended_after_its_grace_and_keeps_the_lock_until_it_returns(zk):  # noqa: F811
    stop, told = threading.Event(), threading.Event()
    holders = []

    def work(shard):
        shard.on_lost(told.set)
        stop.set()
        assert told.wait(PATIENCE_S)
        with ThreadPoolExecutor() as outside:
            holders.extend(outside.submit(zk.describe_lock, shard.path).result().holders)
        with pytest.raises(client.blocking.Ended):
            shard.check()

    zk.run_shards("/w", 1, work, stop=stop, grace=0, restart=None)
    assert len(holders) == 1


def test_a_loss_stops_a_thread_and_the_work_begins_again_with_a_higher_token(zk):  # noqa: F811
    stop, told = threading.Event(), threading.Event()
    started = SimpleQueue()

    def work(shard):
        shard.on_lost(told.set)
        started.put(shard)
        shard.wait_stopping()

    with ThreadPoolExecutor() as pool:
        worker = pool.submit(zk.run_shards, "/w", 1, work, stop=stop, restart=None)
        try:
            first = started.get(timeout=PATIENCE_S)
            zk.delete(first.path, recursive=True)
            assert started.get(timeout=PATIENCE_S).token > first.token
            assert first.stopping
            assert told.wait(PATIENCE_S)
        finally:
            stop.set()
    worker.result()


@pytest.mark.parametrize("ending", ["grace", "loss"])
def test_the_log_names_the_shard_and_the_line_of_a_thread_that_goes_on(zk, caplog, ending):  # noqa: F811
    stop, logged = threading.Event(), threading.Event()

    def notice(record):
        if "goes on" in record.getMessage():
            logged.set()
        return True

    def work(shard):
        if ending == "loss":
            with ThreadPoolExecutor() as outside:
                outside.submit(zk.delete, shard.path, recursive=True).result()
        else:
            stop.set()
        logged.wait(PATIENCE_S)
        stop.set()

    with caplog.filtering(notice):
        zk.run_shards("/w", 1, work, stop=stop, grace=0, restart=None)
    line = next(each for each in caplog.messages if "goes on" in each)
    assert "/w/locks/0" in line
    assert "leader" not in line


def test_ctrl_c_stops_all_threads_and_waits_for_them(zk):  # noqa: F811
    main = threading.get_ident()
    all_run = threading.Barrier(4, lambda: signal.pthread_kill(main, signal.SIGINT), PATIENCE_S)
    ended = []

    def work(shard):
        all_run.wait()
        while not shard.stopping:
            threading.Event().wait(0.01)
        ended.append(shard.name)

    with pytest.raises(KeyboardInterrupt):
        zk.run_shards("/w", 4, work)
    assert len(ended) == 4
    assert zk.get_ephemerals() == []


def test_an_exit_in_a_thread_leaves_the_call_as_itself(zk):  # noqa: F811
    def work(_shard):
        raise SystemExit(3)

    with pytest.raises(SystemExit):
        zk.run_shards("/w", 4, work)


def test_threads_refuse_too_many_shards_and_async_work(zk):  # noqa: F811
    with pytest.raises(ValueError, match=r"limit of 1024.*a thread for each"):
        zk.run_shards("/w", 1025, print)
    with pytest.raises(ValueError, match="must not be async"):
        zk.run_shards("/w", 1, asyncio.sleep)


def test_threads_report_async_work_behind_a_lambda(zk):  # noqa: F811
    stop = threading.Event()
    with pytest.raises(ValueError, match="must not be async"):
        zk.run_shards("/w", 1, lambda _: stop.set() or asyncio.sleep(1), stop=stop, restart=None)


@pytest.mark.parametrize("ending", ["stop", "grace", "cancel"])
def test_each_shard_has_a_task_that_ends_before_the_call(ending):
    async def program(zk):  # noqa: F811
        stop, all_run = asyncio.Event(), asyncio.Barrier(5)
        ended = []

        async def work(shard):
            try:
                await all_run.wait()
                await (shard.wait_stopping() if ending == "stop" else asyncio.Event().wait())
                await shard.client.create(f"/done-{shard.name}")
                ended.append("finished")
            except asyncio.CancelledError:
                ended.append("cancelled")
                raise

        grace = 0 if ending == "grace" else PATIENCE_S
        worker = asyncio.create_task(zk.run_shards("/w", 4, work, stop=stop, grace=grace))
        await all_run.wait()
        (worker.cancel if ending == "cancel" else stop.set)()
        await asyncio.wait([worker])
        assert worker.cancelled() if ending == "cancel" else worker.result() is None
        assert ended == ["finished" if ending == "stop" else "cancelled"] * 4
        assert await zk.get_ephemerals() == []

    in_asyncio(program)


def test_a_stray_cancellation_in_a_task_is_an_error_of_that_shard_only():
    async def program(zk):  # noqa: F811
        stop = asyncio.Event()
        tokens = []

        async def work(shard):
            tokens.append(shard.token)
            if len(tokens) == 1:
                raise asyncio.CancelledError
            stop.set()

        await zk.run_shards("/w", 1, work, stop=stop)
        assert tokens[0] < tokens[1]

    in_asyncio(program)


def test_a_time_limit_around_the_call_is_no_error_of_the_work(zk, caplog):  # noqa: F811
    def work(shard):
        limits.append(thread_calls.seconds_left())
        shard.wait_stopping()

    limits = []
    with pytest.raises(TimeoutError), client.blocking.fail_after(0.5):
        zk.run_shards("/w", 8, work)
    assert (set(limits) - {None}, caplog.messages) == (set(), [])


def test_threads_hand_over_when_a_plain_check_raises(zk):  # noqa: F811
    stop, broken = threading.Event(), threading.Event()

    def check():
        if broken.is_set():
            raise ConnectionError("no route to the database")

    def work(shard):
        broken.set()
        shard.wait_stopping()
        stop.set()

    zk.run_shards("/w", 1, work, name="a", check=check, check_seconds=0.1, stop=stop, restart=None)
    assert broken.is_set()


def test_an_async_check_runs_in_the_callers_loop_and_is_cancelled_if_it_hangs(zk):  # noqa: F811
    stop, loops = threading.Event(), []

    async def check():
        loops.append(asyncio.get_running_loop())
        if len(loops) == 1:
            await asyncio.Event().wait()

    async def work(_shard):
        loops.append(asyncio.get_running_loop())
        stop.set()

    # As with a shared client, the call is made before its loop runs.
    same = asyncio_tasks.ASYNCIO.wrap(zk._target, zk._thread)
    asyncio.run(same.run_shards("/w", 1, work, check=check, check_seconds=0.1, stop=stop))
    assert len(loops) >= 3
    assert len(set(loops)) == 1


def test_in_thread_keeps_a_shard_until_its_thread_has_ended():
    stop, may_end = threading.Event(), threading.Event()

    def batch():
        stop.set()
        may_end.wait(PATIENCE_S)

    async def program(zk):  # noqa: F811
        async def work(_shard):
            started.set_result(asyncio.current_task())
            await client.asyncio.in_thread(batch)

        started = asyncio.Future()
        worker = asyncio.create_task(zk.run_shards("/w", 1, work, stop=stop, grace=0))
        task = await started
        while not task.cancelling():
            await zk.sync()
        for _ in range(3):
            task.cancel()
            assert len((await zk.describe_lock("/w/locks/0")).holders) == 1
        assert not task.done()
        may_end.set()
        await asyncio.wait([worker])
        assert await zk.get_ephemerals() == []

    in_asyncio(program)
