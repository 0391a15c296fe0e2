"""Fake child processes and guardians, to test `coord lock` and `watch` on a virtual clock.

A *guardian* is the process that ends the command of `coord lock` before the lock can be lost.
"""

import signal
import subprocess
from contextlib import asynccontextmanager, nullcontext
from functools import partial
from types import SimpleNamespace

import pytest
import trio
import trio.testing

from coord.cli.child import guardian
from coord.cli.locks.hold import Holding
from coord.cli.znodes.watch import Watching

TIMEOUT_S = 20
GRACE_S = 2


class NotedChild:
    """A fake child of `coord lock`, or a fake replica process, which records its signals."""

    group = 7

    def __init__(self, returncode=None):
        self.returncode = returncode
        self.signals = []
        self.signal = self.send_signal = self.signals.append

    @property
    def has_left_some(self):
        return signal.SIGKILL not in self.signals

    def poll(self):
        return self.returncode

    def wait(self, timeout=None):
        if self.returncode is None and timeout is not None:
            raise subprocess.TimeoutExpired("replica", timeout)

    def kill(self):
        self.signals.append(signal.SIGKILL)


class ScriptedChild(nullcontext):
    """A fake child process that exits after `runs_s`, and ignores all signals but SIGKILL.

    It leaves processes behind that run `rest_s` longer.
    """

    group = 7
    spares = False
    has_left_only_sleeps = False

    def __init__(self, runs_s, status=0, rest_s=0):
        super().__init__()
        self._runs_s = runs_s
        self._status = status
        self._rest_s = rest_s
        self._killed = trio.Event()
        self.signals = []

    def start(self, variables):
        self.variables = variables
        self.exits_at = trio.current_time() + self._runs_s
        return self

    @property
    def status(self):
        if trio.current_time() >= self.exits_at:
            return self._status
        return 137 if self._killed.is_set() else None

    @property
    def has_left_some(self):
        return not self._killed.is_set() and trio.current_time() < self.exits_at + self._rest_s

    def signal(self, number):
        self.signals.append(number)
        if number == signal.SIGKILL:
            self._killed.set()

    def describe_unkillable(self):
        return ""

    def describe_leftovers(self):
        return "process 8 (tar)" if self.status is not None and self.has_left_some else ""

    def return_terminal(self):
        pass

    def spare_daemons(self):
        self.spares = True

    async def wait(self):
        with trio.move_on_at(self.exits_at):
            await self._killed.wait()
        return self.status


class FrailChild(ScriptedChild):
    """A fake child process that any signal kills, together with the processes that it started."""

    def signal(self, _number):
        super().signal(signal.SIGKILL)


class SleepyChild(ScriptedChild):
    """A fake child process that leaves a `sleep` behind, and other processes for `working_s`."""

    def __init__(self, status, working_s):
        super().__init__(2, status, rest_s=300)
        self._working_s = working_s

    @property
    def has_left_only_sleeps(self):
        return trio.current_time() >= self.exits_at + self._working_s


class ForeignChild(ScriptedChild):
    """A fake child process that runs as another user, so signals do not reach it."""

    def signal(self, _number):
        pass

    def describe_unkillable(self):
        return "process 8 (tar)" if self.has_left_some else ""


class ScriptedGuardian(nullcontext):
    """A fake of the process that ends the command of `coord lock` before the lock can be lost.

    It sends no signal. `finish` returns `loss`: why the lock was lost, or None.
    """

    loss = None
    pid = 6

    def __init__(self, children, grace_s):
        super().__init__(self)
        self._children = children
        self.grace_s = grace_s

    def start(self, _command, variables, _until):
        return self._children.pop(0).start(variables)

    def entrust(self, _session):
        pass

    def tell(self, _line):
        return True

    def finish(self):
        return self.loss


@pytest.fixture
async def stage(servers, monkeypatch, autojump_clock):
    """Run `coord lock` and `coord watch` with fake children, on an ensemble in memory.

    The commands start the fakes in `children` in turn, and receive the signals passed to `send`.
    `zk` is a second client, which can compete for the lock.
    """
    send, arriving = trio.open_memory_channel(9)
    children = []
    monkeypatch.setattr(trio, "open_signal_receiver", lambda *_: nullcontext(arriving))
    monkeypatch.setattr(guardian, "clock", trio.current_time)
    monkeypatch.setattr("coord.cli.locks.hold.start_guardian", partial(ScriptedGuardian, children))
    monkeypatch.setattr(
        "coord.cli.znodes.watch.Child", lambda _c, env, _in: children.pop(0).start(env)
    )
    monkeypatch.setattr(
        "coord.cli.child.running.connected",
        lambda _config: servers.connect(session_timeout=TIMEOUT_S),
    )
    async with servers.connect() as zk:
        yield SimpleNamespace(zk=zk, children=children, send=send.send_nowait)


def fail_after_connect(servers, monkeypatch):
    """Stop all replicas as soon as the command of `stage` has its session."""

    @asynccontextmanager
    async def connected(_config):
        async with servers.connect(session_timeout=TIMEOUT_S) as zk:
            for replica in servers.replicas:
                servers.stop(replica)
            yield zk

    monkeypatch.setattr("coord.cli.child.running.connected", connected)


def holding(**changed):
    options = {"hosts": "a:1", "path": "/a", "command": ["job"], "what": "lock", "data": "me"}
    return Holding(**options | {"layout": "coord", "wait": True, "session_timeout": None} | changed)


def watching(*command, **flags):
    flags = {"as_json": False, "once": False, "fail": False} | flags
    return Watching(hosts="a:1", path="/a", command=command, **flags)


async def status_of(run, meanwhile=trio.lowlevel.checkpoint):
    """Run a `coord lock` or `watch`, and return its exit status. Start `meanwhile` after 1 s."""

    async def later():
        await trio.sleep(1)
        await meanwhile()

    with trio.fail_after(100):
        async with trio.open_nursery() as nursery:
            nursery.start_soon(later)
            return await run.run()
