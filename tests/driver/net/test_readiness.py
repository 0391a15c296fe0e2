"""Epoll and its substitutes report readable and writable sockets, and let other tasks run."""

import os
import select
import selectors
import socket
from contextlib import ExitStack, closing

import pytest
import trio

from coord.server.driver.net.readiness import (
    READ,
    RING,
    WRITE,
    open_bell,
    open_readiness,
    until_ready,
)


@pytest.fixture(params=[(), ("epoll",), ("epoll", "kqueue"), ("epoll", "kqueue", "poll")], ids=str)
def watcher(request):
    with pytest.MonkeyPatch.context() as patch:
        for name in request.param:
            patch.delitem(vars(select), name, raising=False)
        opened = open_readiness()
    with closing(opened):
        yield opened


@pytest.fixture
def pair():
    ours, theirs = socket.socketpair()
    with ours, theirs:
        yield ours, theirs


def test_a_socket_is_ready_for_what_it_is_watched_for(watcher, pair):
    ours = pair[0].fileno()
    watcher.register(ours, READ)
    assert watcher.poll(0, 9) == []
    pair[1].send(b"x")
    for events in (READ, 0, READ | WRITE, WRITE, 0):
        watcher.modify(ours, events)
        assert watcher.poll(0, 9) == ([(ours, events)] if events else [])
    watcher.unregister(ours)
    assert watcher.poll(0, 9) == []


def test_more_ready_sockets_than_a_round_serves_take_turns(watcher):
    with ExitStack() as stack:
        ends = [stack.enter_context(end) for _ in range(3) for end in socket.socketpair()]
        for end in ends:
            watcher.register(end.fileno(), WRITE)
        served = [descriptor for _ in range(3) for descriptor, _events in watcher.poll(0, 2)]
        assert sorted(served) == sorted(end.fileno() for end in ends)


def test_other_tasks_threads_and_deadlines_go_on_while_one_waits(watcher, pair):
    async def come_late():
        await trio.sleep(0.01)
        await trio.to_thread.run_sync(pair[1].send, b"x")
        watcher.register(pair[0].fileno(), READ)

    async def main():
        with trio.move_on_after(0.01) as idle:
            await until_ready(watcher)
        assert idle.cancelled_caught
        with trio.fail_after(30):
            async with trio.open_nursery() as nursery:
                nursery.start_soon(come_late)
                await until_ready(watcher)
                assert watcher.poll(0, 9) == [(pair[0].fileno(), READ)]

    trio.run(main)


@pytest.mark.parametrize("has_eventfd", [True, False])
def test_one_read_takes_all_rings_of_a_bell(monkeypatch, has_eventfd):
    if not has_eventfd:
        monkeypatch.delitem(vars(os), "eventfd", raising=False)
    bell, button = open_bell()
    with selectors.SelectSelector() as selector:
        selector.register(bell, selectors.EVENT_READ)
        assert not selector.select(0)
        os.write(button, RING)
        os.write(button, RING)
        assert selector.select(0)
        os.read(bell, 256)
        assert not selector.select(0)
    for descriptor in {bell, button}:
        os.close(descriptor)
