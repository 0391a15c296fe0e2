"""Ctrl-C in a Trio program spares the client's own tasks, but can interrupt the user's code."""

import itertools
import re
import signal
import sys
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


class CtrlC:
    """Sends SIGINT at one step of a program, and frees the program if it hangs then."""

    def __init__(self, step):
        self.steps_left = step
        self.has_hung = False

    def step(self, *_):
        self.steps_left -= 1
        if self.steps_left == 0:
            signal.raise_signal(signal.SIGINT)

    async def free(self, main):
        await trio.sleep(600)
        self.has_hung = True
        tasks = [main]
        while tasks:
            for nursery in tasks.pop().child_nurseries:
                nursery.cancel_scope.cancel()
                tasks += nursery.child_tasks


class AtTaskSteps(CtrlC):
    at_checkpoints = True
    before_task_step = task_spawned = CtrlC.step

    def begin(self):
        trio.lowlevel.add_instrument(self)

    def end(self):
        trio.lowlevel.remove_instrument(self)


class InsideStart(CtrlC):
    """Its steps are the calls that `nursery.start` and `task_status.started` make."""

    at_checkpoints = False

    def begin(self):
        sys.setprofile(self.profile)

    def end(self):
        sys.setprofile(None)

    def profile(self, frame, event, _argument):
        if event != "call" or (caller := frame.f_back) is None:
            return
        is_trios = caller.f_globals.get("__name__", "").startswith("trio.")
        if is_trios and caller.f_code.co_name in ("start", "started"):
            self.step()


@pytest.fixture
def sigint():
    before = signal.signal(signal.SIGINT, signal.default_int_handler)  # pytest-xdist ignores it
    yield
    signal.signal(signal.SIGINT, before)


@pytest.mark.usefixtures("sigint")
@pytest.mark.parametrize("kind", [AtTaskSteps, InsideStart])
def test_ctrl_c_at_any_step_ends_a_program_while_it_connects_or_closes(kind):
    async def program(ctrl_c):
        trio.lowlevel.spawn_system_task(ctrl_c.free, trio.lowlevel.current_task())
        ctrl_c.begin()
        try:
            async with testing.ensemble(1) as servers, servers.connect():
                pass
        finally:
            ctrl_c.end()

    for step in itertools.count(1):
        ctrl_c = kind(step)
        clock = MockClock(autojump_threshold=0)
        is_interrupted = False
        try:
            trio.run(
                program,
                ctrl_c,
                clock=clock,
                restrict_keyboard_interrupt_to_checkpoints=kind.at_checkpoints,
            )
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
