"""Ctrl-C in a Trio program spares the client's own tasks, but can interrupt the user's code."""

import itertools
import re
import signal
from dataclasses import dataclass

import pytest
import trio
from trio.testing import MockClock

from coord import client
from coord.client import testing
from tests.client.support.cancelling import ephemerals
from tests.support.pages import ROOT


async def test_ctrl_c_while_the_reader_runs_leaves_no_lock_held(fake):
    class Interrupt(client.Instrument):
        def watch(self, *_event):
            if not trio.lowlevel.currently_ki_protected():
                # like Trio's signal handler, which otherwise raises in the main task
                raise KeyboardInterrupt

    with pytest.raises(KeyboardInterrupt):
        async with fake.connect(instruments=[Interrupt()]) as zk, zk.lock("/lock"):
            await zk.add_watch("/a")
            await zk.create("/a")
            raise KeyboardInterrupt
    assert ephemerals(fake) == []


class CtrlC(trio.abc.Instrument):
    """Sends SIGINT as a task is spawned or takes a step, and frees a program that hangs then."""

    def __init__(self, step):
        self.steps_left = step
        self.has_hung = False

    def before_task_step(self, _task):
        self.steps_left -= 1
        if self.steps_left == 0:
            signal.raise_signal(signal.SIGINT)

    task_spawned = before_task_step

    async def free(self, main):
        await trio.sleep(600)
        self.has_hung = True
        tasks = [main]
        while tasks:
            for nursery in tasks.pop().child_nurseries:
                nursery.cancel_scope.cancel()
                tasks += nursery.child_tasks


@pytest.fixture
def sigint():
    before = signal.signal(signal.SIGINT, signal.default_int_handler)  # pytest-xdist ignores it
    yield
    signal.signal(signal.SIGINT, before)


@pytest.mark.usefixtures("sigint")
def test_ctrl_c_at_any_step_ends_a_program_while_it_connects_or_closes():
    async def program(ctrl_c):
        trio.lowlevel.spawn_system_task(ctrl_c.free, trio.lowlevel.current_task())
        trio.lowlevel.add_instrument(ctrl_c)
        async with testing.ensemble(1) as servers, servers.connect():
            pass
        trio.lowlevel.remove_instrument(ctrl_c)

    for step in itertools.count(1):
        ctrl_c = CtrlC(step)
        clock = MockClock(autojump_threshold=0)
        is_interrupted = False
        try:
            trio.run(program, ctrl_c, clock=clock, restrict_keyboard_interrupt_to_checkpoints=True)
        except* KeyboardInterrupt:
            is_interrupted = True
        assert (is_interrupted, ctrl_c.has_hung) == (ctrl_c.steps_left <= 0, False), step
        if not is_interrupted:
            break
    assert step > 20


async def test_ctrl_c_can_end_an_endless_loop_in_a_validator(fake):
    @dataclass
    class Settings:
        rate: int

        def __post_init__(self):
            self.is_interruptible = not trio.lowlevel.currently_ki_protected()

    async with fake.connect() as zk, zk.config("/settings", Settings) as config:
        await zk.put("/settings", b'{"rate": 1}')
        await config.ready()
        assert config.current.is_interruptible


def test_no_task_is_started_plainly_unless_it_runs_the_users_code():
    in_other_threads = ("_flavours/", "testing/")
    plain = {
        started
        for path in (ROOT / "client").rglob("*.py")
        if not path.relative_to(ROOT / "client").as_posix().startswith(in_other_threads)
        for started in re.findall(r"\.start_soon\(([\w.]+)", path.read_text(encoding="utf-8"))
    }
    assert plain == {"_protected", "_reported", "self._call_back"}
