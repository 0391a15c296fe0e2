"""How a Trio task or callbacks run a lock's steps, and how a task takes over from callbacks.

The *steps* are a generator that takes or releases the lock, and yields whatever it has to wait for.
The timers that the callbacks use are tested here too.
"""

import pytest
import trio

from coord.client._requests.steps import Flag, Run, Timers
from tests.client.support.waiting import until_quiet


def taking(*steps, log=None):
    """A generator of steps that yields each given step, and returns the list of their results."""
    results = []
    for step in steps:
        results.append((yield step))
        if log is not None:
            log.append(step)
    return results


async def seven():
    await trio.lowlevel.checkpoint()
    return 7


async def failing():
    raise ZeroDivisionError


def at_once(function):
    function()


# Run.


async def test_a_task_waits_for_flags_and_passes_on_the_results_of_detours(nursery):
    async def set_soon():
        flag.set()

    flag = Flag()
    nursery.start_soon(set_soon)
    assert await Run(taking(flag, None, seven)).finish() == [None, None, 7]


async def test_the_steps_get_the_error_of_a_detour_and_can_go_on():
    def recovering():
        try:
            yield failing
        except ZeroDivisionError:
            return (yield seven)

    assert await Run(recovering()).finish() == 7


@pytest.mark.parametrize("step", [None, Flag(), seven], ids=["none", "flag", "detour"])
async def test_a_cancelled_task_stops_at_a_step(step):
    log = []
    with trio.CancelScope() as scope:
        scope.cancel()
        await Run(taking(step, log=log)).finish()
    assert (scope.cancelled_caught, log) == (True, [])


def test_callbacks_take_all_steps_but_detours():
    flag, calls = Flag(), []
    run = Run(taking(None, flag, None))
    run.start(at_once, lambda: calls.append(run.result))
    assert calls == []
    flag.set()
    assert (calls, run.has_returned) == ([[None] * 3], True)


def test_callbacks_go_on_only_after_all_news_that_came_together():
    flag, later = Flag(), []
    (run := Run(taking(flag))).start(later.append, list)
    flag.set()
    assert not run.has_ended
    later.pop()()
    assert run.has_ended


async def test_a_task_goes_on_at_the_first_detour():
    calls, log = [], []
    (run := Run(taking(None, seven, log=log))).start(at_once, lambda: calls.append(run.has_ended))
    assert (calls, log) == ([False], [None])
    assert await run.finish() == [None, 7]
    assert calls == [False]


async def test_an_error_of_the_steps_is_kept_for_the_task():
    def raising():
        yield None
        raise ZeroDivisionError

    (run := Run(raising())).start(at_once, list)
    assert (run.has_ended, run.has_returned, run.result) == (True, False, None)
    with pytest.raises(ZeroDivisionError):
        await run.finish()


@pytest.mark.parametrize("is_set_first", [False, True])
async def test_after_a_pause_only_a_task_takes_steps(is_set_first):
    flag, later = Flag(), []
    (run := Run(taking(flag))).start(later.append, pytest.fail)
    for act in (flag.set, run.pause) if is_set_first else (run.pause, flag.set):
        act()
    for each in later:
        each()
    assert not run.has_ended
    assert await run.finish() == [None]


# Flag.


async def test_a_cancelled_task_goes_on_waiting_for_a_shielded_flag(nursery, autojump_clock):
    flag = Flag(is_shielded=True)
    Timers(nursery).add(5, flag.set)
    with trio.move_on_after(1):
        await Run(taking(flag)).finish()
    assert trio.current_time() == 5


async def test_a_wait_for_a_flag_ends_at_its_deadline(autojump_clock, nursery):
    flag = Flag()
    await Run(Timers(nursery).waiting(flag, 3)).finish()
    flag.set()  # wakes nobody
    await trio.sleep(1)
    assert trio.current_time() == 4


# Timers.


async def test_timers_fire_at_their_times_in_whatever_order_they_come(nursery, autojump_clock):
    timers, fired = Timers(nursery), []
    for at in (5, 2, 9):
        timers.add(at, lambda: fired.append(trio.current_time()))
        await until_quiet()
    await trio.sleep(10)
    assert fired == [2, 5, 9]


async def test_a_discarded_timer_does_not_fire_even_if_it_is_due(nursery, autojump_clock):
    timers = Timers(nursery)
    timers.add(1, lambda: timers.discard(pytest.fail))
    timers.add(1, pytest.fail)
    await trio.sleep(2)


async def test_discarded_timers_do_not_pile_up_behind_one_that_waits(nursery, autojump_clock):
    timers, fired = Timers(nursery), []
    for at in (7, 5, 6):
        timers.add(at, lambda: fired.append(trio.current_time()))
    for _ in range(1000):
        timers.add(3600, pytest.fail)
        timers.discard(pytest.fail)
    assert len(timers._heap) < 100
    await trio.sleep(4000)
    assert fired == [5, 6, 7]


async def test_one_task_serves_all_timers_and_only_while_there_are_any(nursery, autojump_clock):
    timers, fired = Timers(nursery), []
    for now in (0, 2):
        for _ in range(3):
            timers.add(now + 1, lambda: fired.append(trio.current_time()))
        assert len(nursery.child_tasks) == 1
        await trio.sleep(2)
        assert not nursery.child_tasks
    assert fired == [1, 1, 1, 3, 3, 3]
