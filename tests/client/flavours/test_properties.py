"""Threads and asyncio read properties while the client's thread is busy.

The tests also check that the `zxid` of a cache or change stream does not run ahead of its changes.
"""

import asyncio
import inspect
import sys
import threading
from contextlib import ExitStack, contextmanager

import pytest

from coord import client
from coord.base.host.clock import boottime
from coord.client import blocking, testing
from coord.client._flavours.asyncio_tasks import ASYNCIO
from coord.client._flavours.proxies import FOR_TRIO, is_remote
from coord.client._flavours.threads import THREADS
from tests.client.flavours.stubs import CLASSES
from tests.support.processes import PATIENCE_S


def properties_of(cls):
    """Map the getter of each public property of `cls` to its name, except those only for Trio.

    The getter is the key, so that an inherited property is the same in all subclasses.
    """
    found = inspect.getmembers_static(cls, lambda each: isinstance(each, property))
    return {each.fget: name for name, each in found if name[0] != "_" and name not in FOR_TRIO}


@contextmanager
def objects_of_every_class(zk):
    zk.put_many({"/app/settings": b"{}", "/web/a": client.Instance("a:1").encode()})
    (queue := zk.queue("/queue")).put(b"job")
    ticket = zk.reserve("/reserved", 60)
    stop, shards = threading.Event(), []
    zk.run_shards("/w", 1, lambda shard: (shards.append(shard), stop.set()), stop=stop)
    with ExitStack() as stack:
        blocks = [
            *(zk.lock("/lock"), zk.read_lock("/table"), zk.lead("/leader"), zk.lease("/lease", 60)),
            *(zk.reservation("/reserved", ticket.id), queue.claim(), zk.member("/group")),
            *(zk.cache("/app"), zk.discover("/web"), zk.config("/app/settings", dict)),
            *(zk.watch("/app"), zk.watch_children("/app"), zk.watch_tree("/app")),
            *(zk.events("/other"), zk.changes("/app"), zk.members("/group"), zk.observe("/leader")),
        ]
        entered = [stack.enter_context(each) for each in blocks]
        yield [zk, *shards, *entered]


@contextmanager
def kept_busy(thread):
    is_busy, may_go_on = threading.Event(), threading.Event()
    has_ended = []
    thread.soon(lambda: (is_busy.set(), has_ended.append(may_go_on.wait(PATIENCE_S))))
    assert is_busy.wait(PATIENCE_S)
    try:
        yield has_ended
    finally:
        may_go_on.set()


@pytest.mark.parametrize("flavour", [THREADS, ASYNCIO], ids=["threads", "asyncio"])
def test_every_property_of_every_object_is_read_while_the_clients_thread_is_busy(flavour):
    read = set()
    with (
        blocking.entered(testing.ensemble(replicas=1)) as servers,
        servers.connect(session_timeout=40, clock=boottime) as zk,
        objects_of_every_class(zk) as objects,
    ):
        for each in objects:
            if isinstance(each._target, client.ConfigWatch):
                each.ready()
        proxies = [flavour.remote_class(type(x._target))(x._target, x._thread) for x in objects]
        with kept_busy(zk._thread) as has_waited:
            for proxy in proxies:
                for function, name in properties_of(type(proxy._target)).items():
                    getattr(proxy, name)
                    assert not has_waited, f"{function.__qualname__} has waited"
                    read.add(function)
    handed_out = [getattr(client, name) for name in CLASSES if hasattr(client, name)]
    wanted = {each for cls in handed_out if is_remote(cls) for each in properties_of(cls)}
    assert len(wanted) > 20
    assert {each.__qualname__ for each in wanted - read} == set(), "add an object of that class"


def test_a_streams_zxid_does_not_pass_a_change_whose_consumer_was_cancelled():
    async def consume(stream, thread):
        waiting = asyncio.create_task(anext(stream))
        await asyncio.sleep(0)
        while stream._target._reader.fetched:  # blocks the loop, so the task cannot take the change
            thread.ask(int)
        zk.sync()
        with kept_busy(thread):
            waiting.cancel()
            await asyncio.wait([waiting])
            assert waiting.cancelled()
            return stream.zxid

    with (
        blocking.entered(testing.ensemble(replicas=1)) as servers,
        servers.connect(session_timeout=40, clock=boottime) as zk,
    ):
        zk.create("/a")
        since = zk.exists("/a").mzxid
        written = [zk.set("/a", b"").mzxid for _ in range(2)]
        with zk.changes("/a", since=since) as stream:
            assert next(stream).zxid == written[0]
            same = ASYNCIO.remote_class(type(stream._target))(stream._target, zk._thread)
            assert asyncio.run(consume(same, zk._thread)) < written[1]
            assert next(stream).zxid == written[1]


async def test_no_zxid_runs_ahead_of_its_changes_wherever_the_clients_thread_is_interrupted(
    autojump_clock,
):
    """The `zxid` of a cache or change stream never covers a write that it has not yet delivered.

    Another thread may read it between any two lines of the client, as the trace function does here.
    """
    of_cache, of_stream = set(), set()

    def read(frame, _event, _argument):
        of_cache.add((cache.zxid, cache["/"].stat.mzxid))
        of_stream.add((stream.zxid, yielded))
        return read if frame.f_globals.get("__name__", "").startswith("coord.client") else None

    async with testing.ensemble(replicas=1) as servers, servers.connect() as zk:
        await zk.create("/a")
        written, yielded = [], (await zk.exists("/a")).mzxid
        async with zk.cache("/a") as cache, zk.changes("/a", since=yielded) as stream:
            before = sys.gettrace()
            for _ in range(3):
                sys.settrace(read)
                try:
                    written.append((await zk.set("/a", b"")).mzxid)
                    await zk.create("/elsewhere", sequence=True)
                    while not stream._reader.fetched:
                        await stream._reader.work()
                finally:
                    sys.settrace(before)
                yielded = (await anext(stream)).zxid
    for claimed, present in of_cache | of_stream:
        assert not [each for each in written if present < each <= claimed]
    assert max(of_cache)[0] > written[-1] > max(of_stream)[0] >= written[-2]
