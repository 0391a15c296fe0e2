"""Proxies of the client's objects, as threads and asyncio tasks use them."""

import asyncio
import gc
import pickle
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest
import trio

from coord import client
from coord.client import blocking, testing
from coord.client._flavours import asyncio_tasks, bridge, threads
from tests.support.processes import wait_for


@pytest.fixture
def servers():
    with blocking.entered(testing.ensemble(replicas=1)) as ensemble:
        yield ensemble


@pytest.fixture
def zk(servers):
    """A client for threads, without an `Instrument` (a monitoring hook).

    Its simple reads therefore take the shortcut that starts no Trio task.
    """
    reach = servers.open_stream
    with blocking.connect(servers.hosts, open_stream=reach, session_timeout=40) as connected:
        yield connected


def test_a_proxy_shows_its_object_but_not_its_private_names_and_stays_in_its_process(zk):
    assert (repr(zk), hasattr(zk, "_calls")) == (repr(zk._target), False)
    with pytest.raises(TypeError, match="a Client cannot be pickled"):
        pickle.dumps(zk)


def test_the_classes_of_the_blocking_client_can_be_pickled_as_annotations():
    """joblib and Dask pickle a task's function together with its annotations."""
    classes = [each for name in client.__all__ if isinstance(each := getattr(blocking, name), type)]
    assert blocking.Client in classes
    for each in [*classes, blocking.Ensemble, blocking.Typed[int]]:
        assert pickle.loads(pickle.dumps(each)) == each


def test_a_configuration_in_a_reference_cycle_ends_when_it_is_collected(zk):
    zk.put("/a", b"1")
    cycle = [zk.config("/a", int, name="job")]
    cycle.append(cycle)
    cycle[0].ready()
    reader = cycle[0]._target._reader
    del cycle
    gc.collect()
    wait_for(lambda: reader.has_ended, "the reader ends")


def test_a_closed_iteration_ends_a_loop(zk):
    (states := zk.watch("/a")).close()
    assert list(states) == []


def test_an_error_in_a_synchronous_block_reaches_it_and_the_caller(zk):
    with zk.member("/web", client.Instance("a:1").encode(), name="a"):
        with zk.discover("/web", eject_after=1) as web:
            with pytest.raises(OSError, match="down"), web.using() as instance:
                raise OSError("down")
            assert web.is_ejected(instance)


@pytest.mark.parametrize("flavour", [threads.THREADS, asyncio_tasks.ASYNCIO])
def test_a_plain_callback_beside_a_block_returns_its_result(flavour):
    async def main():
        return flavour.beside(bridge.trio_thread(), abs)(-7)

    assert asyncio.run(main()) == 7


def test_a_callback_that_is_given_by_keyword_runs_in_the_calling_thread(zk):
    ran_in = []
    zk.put_many({"/a": b""}, progress=lambda *_: ran_in.append(threading.current_thread()))
    assert ran_in == [threading.current_thread()]


def test_a_read_of_a_hold_that_has_ended_is_refused(zk):
    with zk.lock("/lock") as held:
        pinned = held.client
    for read in (pinned.get, pinned.exists):
        with pytest.raises(client.LockLost):
            read("/")


def test_threads_that_make_a_proxy_class_together_get_the_same():
    class Meeting(threads.Threads):
        def explain(self, text):
            if text == client.Barrier.__doc__:
                both.wait(60)  # each has begun to make the class
            return text

    flavour = Meeting(object, object)
    both = threading.Barrier(2)
    with ThreadPoolExecutor(2) as pool:
        first, second = pool.map(flavour.remote_class, [client.Barrier] * 2)
    assert first is second is flavour.remote_class(client.Barrier)


def test_an_asyncio_client_connects_through_the_test_kits_open_stream():
    async def main():
        async with (
            client.asyncio.entered(testing.ensemble(replicas=1)) as servers,
            client.asyncio.connect(servers.hosts, open_stream=servers.open_stream) as zk,
        ):
            return await zk.get_children("/")

    assert asyncio.run(main()) == ["zookeeper"]


async def test_the_open_stream_of_an_ensemble_in_another_thread_is_refused():
    def connect():
        with blocking.connect(servers.hosts, open_stream=servers.open_stream):
            pytest.fail("connected")

    async with testing.ensemble(replicas=1) as servers:
        with pytest.raises(RuntimeError, match=r"entered\(testing.ensemble"):
            await trio.to_thread.run_sync(connect)
