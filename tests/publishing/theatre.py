"""Runs `coord config` and `coord history` against replicas in memory that outlast each command.

The replicas run on a virtual clock in a second thread. That thread and the caller's take turns, so
no time passes while a command computes, and a seed decides the whole run.

    with theatre(tmp_path) as stage:
        stage.apply({"rate": b"5"})
        ended = stage.revert(fault=Fault("after", lambda session: session.interrupt()))
"""

import json
import queue
import shutil
import threading
from base64 import b64encode
from collections.abc import Callable
from contextlib import contextmanager
from typing import NamedTuple

import attrs
import outcome
import pytest
import trio
import trio.testing
from click.testing import CliRunner

from coord.base.wire.frames import FRAME_BYTES_MAX
from coord.base.wire.numbers import OpCode
from coord.cli.znodes.config import config
from coord.cli.znodes.history import history
from coord.client import testing
from coord.client.testing.connections import ClientStream
from coord.core.replica.driver_interface import ClientLimits, ReplicaSettings
from coord.core.state.permissions import SUPER
from coord.core.state.unwritten_changes import UnwrittenChanges
from coord.server.history.queries import Query, answer
from coord.server.history.segments import FLEETING, LASTING, ShareWriter, append
from tests.publishing.folders import data_below, write

LATENCY_S = 0.002
_MULTI = int(OpCode.MULTI).to_bytes(4)


class Ended(NamedTuple):
    status: int
    said: str
    """What the command wrote to standard error."""


@attrs.define
class Fault:
    """What happens at a command's transaction. Meanwhile the command reaches no replica."""

    when: str
    """Either "before" the request leaves, "during" its way, or "after" it, with the reply lost."""
    act: Callable[[Session], object] = lambda _session: None
    number: int = 1
    """Which transaction of the command it meets."""
    delay_s: float = LATENCY_S
    """For "during": how long after the request has left."""


class Session:
    """One session of a command."""

    def __init__(self, stage, fault):
        self.stage, self.fault = stage, fault
        self.zk = self.outcome = None
        self.scope = trio.CancelScope()
        self.has_stopped, self.may_go_on, self.has_ended = (trio.Event() for _ in range(3))

    def interrupt(self):
        """Press Ctrl-C."""
        self.stage.call(self.scope.cancel)

    def disconnect(self):
        if self.zk is not None:
            self.stage.call(self.stage.servers.disconnect, self.zk)

    async def run(self, work):
        async with self.stage.servers.connect() as self.zk:
            with self.scope:
                self.outcome = await outcome.acapture(work, self.zk)
            self.zk = None
        if self.scope.cancel_called:
            self.outcome = outcome.Error(KeyboardInterrupt())
        self.has_stopped.set()
        self.has_ended.set()

    async def send_transaction(self, send):
        fault = self.fault
        fault.number -= 1
        if fault.number:
            await send()
        elif fault.when == "before":
            self._stop()
            await self.may_go_on.wait()
            await send()
        else:
            self.stage.nursery.start_soon(self._stop_later, self._lost_reply())
            await send()

    def _lost_reply(self):
        is_lost = self.fault.when == "after"
        return self.stage.servers.drop_next_reply(self.zk, OpCode.MULTI) if is_lost else None

    async def _stop_later(self, lost):
        if lost is None:
            await trio.sleep(self.fault.delay_s)
        else:
            await lost.wait()
        self._stop()

    def _stop(self):
        if self.zk is not None:
            self.stage.servers.partition(self.zk)
            self.has_stopped.set()


class Stage:
    """Three replicas with a history, and the commands for the subtree /app."""

    def __init__(self, folder):
        self.folder = folder
        self.servers = self.nursery = self.zk = None
        self._jobs, self._results = queue.Queue(), queue.Queue()
        self._fault = self._armed = None
        self._shares = {}
        self._folders_made = 0
        self.requests = 0
        """How many the clients have sent."""

    def do(self, work, *arguments):
        """Run an async function beside the replicas, and return its result."""
        self._jobs.put((work, arguments))
        return self._results.get().unwrap()

    def call(self, function, *arguments):
        async def called():
            return function(*arguments)

        return self.do(called)

    def files(self):
        """Return the znodes below /app that have data."""
        found = self.do(data_below, self.zk, "/app")
        return {path[1:]: data for path, data in found.items() if data}

    def apply(self, files, *words, fault=None):
        self._folders_made += 1
        write(folder := self.folder / f"files-{self._folders_made}", files)
        words = ["apply", str(folder), "/app", "--yes", "--delete", "--hide-values", *words]
        try:
            return self.run(config, words, fault)
        finally:
            shutil.rmtree(folder)

    def revert(self, *words, path="/app", fault=None):
        return self.run(history, ["revert", path, "--recursive", "--yes", *words], fault)

    def run(self, command, words, fault=None):
        outer, self._fault = self._fault, fault
        done = CliRunner().invoke(command, [*words, "--hosts", "a:1"], catch_exceptions=False)
        self._fault = outer
        return Ended(done.exit_code, done.stderr)

    def lose_history(self):
        """Let each replica's history begin here, as after a restore."""
        self._shares.clear()
        for process in self.servers._world.running.values():
            process.replica.settings.history.take()

    def run_connected(self, _config, work):
        session = self._armed = Session(self, self._fault)
        self.call(self.nursery.start_soon, session.run, work)
        self.do(session.has_stopped.wait)
        self._armed = None
        if not session.has_ended.is_set():
            session.fault.act(session)
            self._armed = session
            self.call(self.servers.heal)
            self.call(session.may_go_on.set)
            self.do(session.has_ended.wait)
            self._armed = None
        return session.outcome.unwrap()

    async def send_all(self, send, data):
        at = 0
        while at < len(data):
            at += 4 + int.from_bytes(data[at : at + 4])
            self.requests += 1
        if data[8:12] == _MULTI and self._armed and self._armed.fault:
            await self._armed.send_transaction(send)
        else:
            await send()

    async def kept_history(self, zk, request, _given_up):
        """Answer as the leader's subprocess would."""
        await zk.sync()
        replica = self.servers._world.running[await self.servers.elected()].replica
        unwritten = replica.settings.history
        if unwritten not in self._shares:
            self._folders_made += 1
            (folder := self.folder / f"history-{self._folders_made}").mkdir()
            shares = [ShareWriter(folder, each, 1 << 30) for each in (LASTING, FLEETING)]
            self._shares[unwritten] = folder, shares
        folder, shares = self._shares[unwritten]
        append(1, unwritten.take(), *shares)
        record = replica.machine.store.get(request.path.encode())
        fields = answer(Query(folder, request, (SUPER,), replica.machine.zxid, record), dict)
        return json.dumps(fields, default=lambda data: b64encode(data).decode()).encode()

    async def _serve(self, seed):
        async with (
            testing.ensemble(3, seed=seed, latency=LATENCY_S) as self.servers,
            self.servers.connect() as self.zk,
            trio.open_nursery() as self.nursery,
        ):
            while job := self._jobs.get():  # this blocks the clock too
                self._results.put(await outcome.acapture(job[0], *job[1]))
            self.nursery.cancel_scope.cancel()

    def serve(self, seed):
        clock = trio.testing.MockClock(autojump_threshold=0)
        self._results.put(outcome.capture(trio.run, self._serve, seed, clock=clock))


@contextmanager
def theatre(folder, seed=0, request_bytes_max=FRAME_BYTES_MAX):
    """Yield a `Stage` that keeps its files in a folder."""

    def settings(**given):
        limits = ClientLimits(request_bytes_max=request_bytes_max)
        return ReplicaSettings(**given, limits=limits, history=UnwrittenChanges())

    async def send_all(stream, data):
        await stage.send_all(lambda: usual_send(stream, data), data)

    async def in_this_thread(function, *arguments, **_options):
        return function(*arguments)

    stage = Stage(folder)
    usual_send = ClientStream.send_all
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr("coord.core.virtual.ensemble.ReplicaSettings", settings)
        patch.setattr("coord.cli.znodes.reviewing.run_connected", stage.run_connected)
        patch.setattr("coord.cli.znodes.history.kept_history", stage.kept_history)
        patch.setattr("coord.programs.publishing.folder.QUIET_S", 0)
        patch.setattr(
            "coord.programs.publishing.release_folder.flush_file", lambda _descriptor: None
        )
        patch.setattr(ClientStream, "send_all", send_all)
        patch.setattr(trio.to_thread, "run_sync", in_this_thread)
        thread = threading.Thread(target=stage.serve, args=(seed,), daemon=True)
        thread.start()
        try:
            stage.do(trio.lowlevel.checkpoint)
            yield stage
        finally:
            stage._jobs.put(None)
            thread.join()
        stage._results.get_nowait().unwrap()
