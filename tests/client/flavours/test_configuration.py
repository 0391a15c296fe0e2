"""Caches, configurations and codecs, as threads and asyncio use them."""

import asyncio
import gc
import queue
import socket
import threading

import attrs
import pytest

from coord import client
from coord.client import blocking, testing
from coord.client._base.client_config import Hosts
from coord.client._settings.cache_file import CacheFile
from coord.client._settings.releases import Release, digest_of
from tests.client.flavours.clients import in_asyncio, zk
from tests.client.support.sample_settings import Limits
from tests.support.processes import PATIENCE_S

__all__ = ["zk"]


def test_a_callback_for_threads_may_use_the_client_and_needs_no_name_for_the_block(zk):
    told = queue.SimpleQueue()
    with zk.config("/app", Limits, on_change=lambda new: told.put((new, zk.get("/app").data))):
        gc.collect()
        zk.put("/app", b'{"rate": 1}')
        assert told.get(timeout=60) == (Limits(1), b'{"rate": 1}')


@pytest.mark.parametrize("is_async", [False, True])
def test_a_callback_for_asyncio_runs_in_the_loop(is_async):
    async def program(zk):
        def plain(new):
            told.put_nowait((new, asyncio.get_running_loop()))

        async def awaited(new):
            plain(new)

        told = asyncio.Queue()
        async with zk.config("/app", Limits, on_change=awaited if is_async else plain) as config:
            for rate in (1, 2):
                await zk.typed("/app", Limits).put(Limits(rate))
                assert await told.get() == (Limits(rate), asyncio.get_running_loop())
                assert await config.ready() == config.current == Limits(rate)

    in_asyncio(program)


@pytest.mark.parametrize("use", ["get", "put", "config", "iteration"])
def test_a_slow_validator_does_not_stop_the_client_for_other_threads(zk, use):
    is_slow, entered, may_end = threading.Event(), threading.Event(), threading.Event()

    def slow(*_):
        if is_slow.is_set():
            entered.set()
            may_end.wait(60)

    cls = attrs.make_class("Slow", {"rate": attrs.field(type=int, validator=slow)})
    typed, value = zk.typed("/app", cls), cls(1)
    typed.put(value)
    is_slow.set()
    work = {
        "get": typed.get,
        "put": lambda: typed.put(value),
        "config": lambda: zk.config("/app", cls).ready(),
        "iteration": lambda: next(zk.config("/app", cls)),
    }
    thread = threading.Thread(target=work[use])
    thread.start()
    try:
        assert entered.wait(60)
        with zk.lock("/lock") as held:
            held.check()
        assert thread.is_alive()
    finally:
        may_end.set()
        thread.join()


def test_threads_and_asyncio_start_from_the_file_while_no_server_answers(tmp_path):
    async def in_a_task():
        async with (
            client.asyncio.connect(hosts, wait=False) as away,
            away.config("/app", Limits, cache_file=file) as config,
        ):
            assert (await config.ready(), config.is_stale) == (Limits(1), True)

    file = tmp_path / "app.json"
    with socket.socket() as deaf:
        deaf.bind(("127.0.0.1", 0))
        hosts = f"127.0.0.1:{deaf.getsockname()[1]}"
        files = {"/": b'{"rate": 1}'}
        CacheFile(file, "/app", Hosts.parse(hosts)).store(Release(digest_of(files), 1), files)
        asyncio.run(in_a_task())
        shared = blocking.shared(hosts, wait=False)
        try:
            with shared.config("/app", Limits, cache_file=file) as config:
                assert (config.ready(), config.is_stale) == (Limits(1), True)
        finally:
            shared.close()


@pytest.mark.parametrize("is_shared", [False, True])
def test_each_loop_of_a_thread_sees_each_change_and_keeps_the_configuration_alive(is_shared):
    with blocking.entered(testing.ensemble(1)) as servers, servers.intercept():
        with servers.connect() as zk, blocking.fail_after(PATIENCE_S):
            config = (blocking.shared("one:1") if is_shared else zk).config("/rate", int)
            loops = [iter(config), iter(iter(config))]
            del config
            for rate in (1, 2, 3):
                zk.put("/rate", b"%d" % rate)
                assert [next(each) for each in loops] == [rate, rate]


@pytest.mark.parametrize("is_shared", [False, True])
def test_each_loop_of_an_asyncio_task_sees_each_change(is_shared):
    async def program():
        async with client.asyncio.entered(testing.ensemble(1)) as servers, servers.connect() as zk:
            with servers.intercept():
                config = (client.asyncio.shared("one:1") if is_shared else zk).config("/rate", int)
                loops = [aiter(config), aiter(config)]
                for rate in (1, 2, 3):
                    await zk.put("/rate", b"%d" % rate)
                    assert await asyncio.gather(*map(anext, loops)) == [rate, rate]
                config.stop()
                assert [await anext(each, None) for each in loops] == [None, None]

    asyncio.run(asyncio.wait_for(program(), PATIENCE_S))
