"""The poller runs callbacks for sockets and other threads without a turn of Trio's loop.

It must not delay Trio's own tasks, timers or sockets.
"""

import os
import select
import socket
import threading
from contextvars import ContextVar

import pytest
import trio
from trio.testing import wait_all_tasks_blocked

from coord import client
from coord.client._base.runtime.poller import POLLER, install_poller
from coord.client._flavours import bridge
from coord.client._flavours.mailbox import Mailbox
from tests.support.processes import PATIENCE_S

pytestmark = pytest.mark.skipif(
    not (hasattr(select, "epoll") and hasattr(os, "eventfd")), reason="only Linux has the poller"
)


def polled(test):
    """Decorate a test to run in its own `trio.run`, in real time, with a poller and two sockets."""

    async def main():
        poller = await install_poller()
        ours, theirs = socket.socketpair()
        with ours, theirs, trio.fail_after(PATIENCE_S):
            async with trio.open_nursery() as nursery:
                await test(poller, nursery, ours, theirs)
                nursery.cancel_scope.cancel()

    return lambda: trio.run(main)


@polled
async def test_a_whole_exchange_needs_no_turn_of_trio(poller, nursery, ours, theirs):
    def read():
        heard.append(ours.recv(1))
        mailbox.put(theirs.send, b"x") if len(heard) < 100 else done.set()

    heard = []
    done = trio.Event()
    mailbox = Mailbox(poller.ring)
    nursery.start_soon(poller.serve, ours.fileno(), read)
    nursery.start_soon(done.wait)
    await wait_all_tasks_blocked()
    theirs.send(b"x")
    poller.get_events(PATIENCE_S)  # one wait of Trio's loop
    assert len(heard) == 100


@polled
async def test_a_flood_holds_up_no_timer_thread_or_socket_of_trio(poller, nursery, ours, theirs):
    def ring_again():
        mailbox.put(ring_again)

    theirs.send(b"never read")
    nursery.start_soon(poller.serve, ours.fileno(), int)
    (mailbox := Mailbox(poller.ring)).put(ring_again)
    await trio.sleep(0.001)
    assert await trio.to_thread.run_sync(int, "7") == 7
    one, other = trio.socket.socketpair()
    with one, other:
        nursery.start_soon(one.send, b"for a task")
        assert await other.recv(99) == b"for a task"


@polled
async def test_a_deadline_that_a_callback_sets_is_kept(poller, nursery, ours, theirs):
    await wait_all_tasks_blocked()
    with trio.CancelScope() as scope:
        Mailbox(poller.ring).put(setattr, scope, "deadline", trio.current_time() + 0.02)
        poller.get_events(PATIENCE_S)  # in this suite, Trio itself never waits that long
        await trio.sleep_forever()
    assert scope.deadline <= trio.current_time() < scope.deadline + PATIENCE_S / 2


@polled
async def test_busy_tasks_hold_up_no_caller(poller, nursery, ours, theirs):
    called = []
    Mailbox(poller.ring).put(called.append, 1)
    for _ in range(3):
        await trio.lowlevel.checkpoint()
    assert called == [1]


@polled
async def test_bytes_that_came_before_a_call_are_read_before_it(poller, nursery, ours, theirs):
    async def read_in_a_task():
        while True:
            await trio.lowlevel.wait_readable(theirs)
            order.append(theirs.recv(9))

    order = []
    nursery.start_soon(poller.serve, ours.fileno(), lambda: order.append(ours.recv(9)))
    nursery.start_soon(read_in_a_task)
    for sender in (ours, theirs):
        await wait_all_tasks_blocked()
        Mailbox(poller.ring).put(order.append, "call")  # epoll reports this first
        sender.send(b"event")
    await wait_all_tasks_blocked()
    assert order == [b"event", "call"] * 2


@polled
async def test_the_error_of_a_callback_is_raised_in_its_task(poller, nursery, ours, theirs):
    theirs.send(b"x")
    with pytest.raises(ZeroDivisionError):
        await poller.serve(ours.fileno(), lambda: 1 / 0)
    Mailbox(poller.ring).put(int, "no number")
    with pytest.raises(ValueError, match="no number"):
        await poller.answer()


@polled
async def test_a_reader_runs_in_the_context_of_its_task(poller, nursery, ours, theirs):
    (variable := ContextVar("variable")).set("the task's")
    theirs.send(b"x")
    with pytest.raises(KeyError, match="the task's"):
        await poller.serve(ours.fileno(), lambda: {}[variable.get()])


@polled
async def test_a_socket_that_another_task_closes_is_read_no_longer(poller, nursery, ours, theirs):
    stream = trio.SocketStream(trio.socket.from_stdlib_socket(ours.dup()))
    nursery.start_soon(stream.aclose)
    with pytest.raises(trio.ClosedResourceError):
        await poller.serve(stream.socket.fileno(), pytest.fail)
    theirs.send(b"for the copy, which keeps the socket open")
    assert poller._epoll.poll(0) == []


def test_the_thread_of_the_clients_has_a_poller():
    assert bridge.trio_thread().ask(POLLER.get) is not None


def test_without_a_name_of_trio_the_thread_works_with_tasks(monkeypatch):
    monkeypatch.setattr(trio.lowlevel, "current_task", object)
    assert trio.run(install_poller) is None
    monkeypatch.undo()
    monkeypatch.delattr(os, "eventfd")
    assert bridge.TrioThread.begin().ask(POLLER.get) is None


def test_an_instrument_hears_of_events_in_a_task(hosts):
    class Tasks(client.Instrument):
        def watch(self, _event, _path):
            trio.lowlevel.current_task()
            heard.set()

    heard = threading.Event()
    with client.blocking.connect(hosts, instruments=[Tasks()]) as zk, zk.lock("/x"):
        zk.create("/x/child")
        assert heard.wait(PATIENCE_S)
