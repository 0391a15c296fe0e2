"""Durability: what is acknowledged has been synced, as strace and a simulated power cut show."""

import math
import re
import shutil
import subprocess
import sys
import time

import pytest

from coord.server.storage.write_ahead import AHEAD, FILE_BYTES
from tests.ensemble.support.powercut import (
    TracedDisk,
    replies,
    strace_missing,
    tracer,
    wait_until_complete,
)
from tests.support import frames
from tests.support.probe import Probe
from tests.support.processes import wait_for
from tests.support.servers import CoordEnsemble

pytestmark = pytest.mark.skipif(strace_missing() is not None, reason=str(strace_missing()))

PROGRAM = """
import os, sys
folder = sys.argv[1]
os.mkdir(folder)
with open(folder + "/unsynced", "w") as file:
    file.write("lost")
with open(folder + "/synced", "w") as file:
    file.write("kept")
    file.flush()
    os.fsync(file.fileno())
    file.write(" but for this")
os.write(os.open(folder + "/direct", os.O_WRONLY | os.O_CREAT | os.O_DSYNC), b"kept, too")
"""


def test_a_simulated_power_cut_keeps_exactly_the_synced_data(tmp_path):
    """This tests the power-cut simulation itself, on a small program instead of a replica."""
    trace, folder, after = tmp_path / "trace", tmp_path / "data", tmp_path / "after"
    process = subprocess.Popen([*tracer(trace), sys.executable, "-c", PROGRAM, str(folder)])
    process.wait(30)
    wait_until_complete(trace, process.pid)
    disk = TracedDisk.at(time.time(), trace, folder)
    disk.write_to(after)
    assert (folder / "unsynced").read_text() == "lost"
    found = {path.name: path.read_text() for path in after.iterdir()}
    assert found == {"unsynced": "", "synced": "kept", "direct": "kept, too"}
    assert [data for _, data in disk.flushes] == [b"kept", b"kept, too"]


WRITES = 50


class PowerCut:
    """A coord ensemble under strace that takes writes until the power fails everywhere."""

    durable_on = 2
    """How many replicas must have flushed a write before its reply."""

    def __init__(self, folder):
        self.traces = {i: folder / f"trace.{i}" for i in (1, 2, 3)}
        self.ensemble = CoordEnsemble(folder, wrapper=lambda i: tracer(self.traces[i]))
        with self.ensemble:
            self.home = self.ensemble.leader()
            wait_for(lambda: all(map(self._writes_ahead, self.ensemble.ids)), "that file")
            with Probe(self.ensemble.address(self.home)) as probe:
                self.port = probe.socket.getsockname()[1]
                self.begun = time.time()
                self.acknowledged = write(probe, range(WRITES))
                self.ended = time.time()
            with Probe(self.ensemble.address(self.ensemble.ids[-1])) as probe:
                self.acknowledged += write(probe, range(WRITES, WRITES + 10))
                self.moment = time.time()
                """The wall-clock time of the simulated power cut."""
                # Send more writes, which come after the power cut.
                late = [frames.create_body(f"/late{number}", b"", 0) for number in range(20)]
                for xid in [probe.send(frames.CREATE, body) for body in late]:
                    probe.reply_to(xid)
                self._stop()

    def data(self, replica):
        return self.ensemble.folder / str(replica) / "data"

    def _writes_ahead(self, replica):
        """Return whether a replica has created its write-ahead file at full size.

        Creating the file causes flushes of its own, once, which the tests must not count.
        """
        file = self.data(replica) / "log" / AHEAD
        return file.exists() and file.stat().st_size == FILE_BYTES

    def lose_what_was_not_synced(self):
        """Replace each data folder with what the power cut would leave, and turn off strace."""
        self.ensemble.wrapper = lambda _: ()
        for i, process in self.ensemble.processes.items():
            disk = TracedDisk.at(self.moment, self.traces[i], self.data(i))
            shutil.rmtree(self.data(i))
            disk.write_to(self.data(i))
            process.command = self.ensemble.command(i)

    def _stop(self):
        """Kill all replicas, and wait until their strace logs are complete."""
        pids = {i: self.ensemble.processes[i].pid for i in self.ensemble.ids}
        self.ensemble.stop()
        for i, pid in pids.items():
            wait_until_complete(self.traces[i], pid)


@pytest.fixture(scope="module")
def cut(tmp_path_factory):
    return PowerCut(tmp_path_factory.mktemp("cut"))


def write(probe, numbers):
    return [probe.create(f"/n{number:05d}", b"x" * 100) for number in numbers]


def test_each_reply_comes_when_a_replication_quorum_has_the_write_on_its_disks(cut):
    # Skip the first message, the connect response, and the last ones, which end the session.
    _, *sent = replies(cut.traces[cut.home], cut.port)[: WRITES + 1]
    assert len(sent) == WRITES
    durable: list[dict[bytes, float]] = [{} for _ in cut.ensemble.ids]
    for since, i in zip(durable, cut.ensemble.ids, strict=True):
        for at, data in TracedDisk.at(math.inf, cut.traces[i], cut.data(i)).flushes:
            for path in re.findall(rb"/n\d{5}", data):
                since.setdefault(path, at)
    for path, reply in zip(cut.acknowledged, sent, strict=False):
        holders = [since.get(path.encode(), math.inf) < reply for since in durable]
        assert sum(holders) >= cut.durable_on, path


def test_a_write_waits_for_the_device_once_on_each_replica(cut):
    """A write costs each replica about one flush of its log at most.

    The three replicas together must flush at least twice per write, not three times, because a
    replica that lags may cover several writes with one flush.
    """
    logs = [TracedDisk.at(cut.ended, cut.traces[i], cut.data(i) / "log") for i in cut.ensemble.ids]
    counts = [sum(cut.begun < at for at, _ in log.flushes) for log in logs]
    assert max(counts) <= WRITES + 2
    assert sum(counts) >= WRITES * cut.durable_on


def test_acknowledged_writes_survive_a_power_cut_of_every_replica(cut):
    cut.lose_what_was_not_synced()
    with cut.ensemble as ensemble:
        for i in ensemble.ids:
            with Probe(ensemble.address(i)) as probe:
                probe.sync()
                names = set(probe.children("/")[0])
                assert {path[1:] for path in cut.acknowledged} <= names
                assert "late0" not in names, "the cut has lost nothing"
