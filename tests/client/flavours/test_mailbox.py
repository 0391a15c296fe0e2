"""The queue of calls to the clients' Trio thread still works after an interrupt in a caller.

A signal handler that raises in one thread must not cut off the other threads.
"""

import socket
import sys
import threading
from contextlib import suppress

import pytest
import trio
from trio.testing import wait_all_tasks_blocked

from coord.client._flavours import bridge
from coord.client._flavours.mailbox import Bell, Mailbox


def test_an_interrupt_after_any_call_into_c_keeps_no_other_thread_out(without_collector):
    def interrupt(_frame, event, _called):
        if event == "c_return" and next(left, None) is None:
            raise KeyboardInterrupt

    thread = bridge.TrioThread.begin()
    for number in range(12):
        left = iter(range(number))
        heard = threading.Event()
        with suppress(KeyboardInterrupt):
            sys.setprofile(interrupt)
            thread.soon(int)
            sys.setprofile(None)
        threading.Thread(target=thread.soon, args=(heard.set,), daemon=True).start()
        assert heard.wait(30), f"after call {number}"


def test_calls_that_wait_together_share_one_wake_up_and_keep_their_order():
    wake_ups = []
    called = []
    mailbox = Mailbox(wake_ups.append)
    for number in range(6):
        mailbox.put(called.append, number)
        if number % 3 == 2:
            wake_ups[-1]()
    assert (len(wake_ups), called) == (2, [*range(6)])


def test_a_call_that_counts_on_an_interrupted_wake_up_still_runs():
    def wake(run):
        if not tries:
            tries.append(run)
            mailbox.put(called.append, "of another thread")
            raise KeyboardInterrupt
        run()

    tries = []
    called = []
    mailbox = Mailbox(wake)
    with pytest.raises(KeyboardInterrupt):
        mailbox.put(int)
    assert called == ["of another thread"]


async def test_bytes_that_came_before_a_call_are_read_before_it(nursery):
    async def read():
        while True:
            await trio.lowlevel.wait_readable(ours)
            order.append(ours.recv(9))

    order = []
    bell = Bell()
    ours, theirs = socket.socketpair()
    with ours, theirs:
        nursery.start_soon(bell.answer)
        nursery.start_soon(read)
        for _ in range(20):  # Trio runs the tasks of one turn in a random order
            await wait_all_tasks_blocked()
            theirs.send(b"event")
            Mailbox(bell.ring).put(order.append, "call")
        await wait_all_tasks_blocked()
        nursery.cancel_scope.cancel()
    assert order == [b"event", "call"] * 20


def test_a_put_that_interrupts_another_puts_wake_up_wakes_the_loop_itself():
    def wake(run):
        if not tries:
            tries.append(run)
            (waited_for := threading.Thread(target=mailbox.put, args=(called.append, 1))).start()
            waited_for.join()
            assert called == [0, 1]
        run()

    tries = []
    called = []
    mailbox = Mailbox(wake)
    mailbox.put(called.append, 0)


def test_queued_calls_still_run_after_an_earlier_call_raises():
    wake_ups = []
    called = []
    mailbox = Mailbox(wake_ups.append)
    mailbox.put(sys.exit)
    mailbox.put(called.append, "behind")
    with pytest.raises(SystemExit):
        wake_ups.pop()()
    wake_ups.pop()()
    assert called == ["behind"]
