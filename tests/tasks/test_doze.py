"""A loop that dozes keeps no other task waiting."""

import signal
import socket
import threading

import pytest
import trio
import trio.testing

from coord.tasks.readiness import TURN_S, Doze, descriptor_of_trio, seconds_free

FOR_EVER_MS = 600_000


@pytest.fixture
def pair():
    ours, theirs = socket.socketpair()
    with ours, theirs:
        yield ours, theirs


async def test_it_wakes_for_its_descriptor_and_at_its_time_without_trio(pair):
    doze = Doze(pair[0].fileno())
    await trio.testing.wait_all_tasks_blocked()
    assert doze.wait(1)
    pair[1].send(b"x")
    assert doze.wait(FOR_EVER_MS)


async def test_it_gives_way_to_a_task_that_can_run_and_to_a_deadline(pair, nursery):
    doze = Doze(pair[0].fileno())
    nursery.start_soon(trio.lowlevel.checkpoint)
    assert not doze.wait(FOR_EVER_MS)
    await trio.testing.wait_all_tasks_blocked()
    with trio.move_on_after(0.01):
        assert not doze.wait(FOR_EVER_MS)
        await trio.sleep_forever()


@pytest.mark.parametrize("cause", ["socket", "thread", "signal"])
async def test_it_gives_way_to_whatever_wakes_another_task(pair, nursery, cause):
    token = trio.lowlevel.current_trio_token()
    causes = {
        "socket": lambda: pair[0].send(b"x"),
        "thread": lambda: token.run_sync_soon(int),
        "signal": lambda: signal.raise_signal(signal.SIGWINCH),
    }
    nursery.start_soon(trio.lowlevel.wait_readable, pair[1])
    await trio.testing.wait_all_tasks_blocked()
    with trio.open_signal_receiver(signal.SIGWINCH):  # which ends nobody
        thread = threading.Thread(target=causes[cause])
        thread.start()
        assert not Doze(pair[0].fileno()).wait(FOR_EVER_MS)
        thread.join()
    nursery.cancel_scope.cancel()
    await trio.testing.wait_all_tasks_blocked()


async def test_a_task_that_has_yet_to_run_in_this_turn_is_not_kept_waiting(pair):
    answers = []

    async def look():
        answers.append(Doze(pair[0].fileno()).wait(0))

    async with trio.open_nursery() as nursery:
        nursery.start_soon(look)
        nursery.start_soon(look)
    assert answers == [False, True]


async def test_with_another_trio_it_waits_briefly_and_not_while_a_task_can_run(
    monkeypatch, nursery, mock_clock
):
    def free_s():
        with monkeypatch.context() as patch:
            patch.setattr(trio.lowlevel, "current_task", object)
            assert descriptor_of_trio() is None
            return seconds_free()

    await trio.testing.wait_all_tasks_blocked()
    assert free_s() == TURN_S
    with trio.move_on_after(TURN_S / 2):
        assert free_s() == TURN_S / 2
        await trio.lowlevel.checkpoint()
    nursery.start_soon(trio.lowlevel.checkpoint)
    assert free_s() == 0
