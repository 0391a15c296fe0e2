"""A replica reads a large tree back into the page cache, or warns that memory is too small.

These tests fake the memory. `python -m tests.machines guest` uses real limits.
"""

import errno
import os
import sys
import threading
from contextlib import closing
from functools import partial

import pytest

from coord.base.host.memory import Memory
from coord.core.consensus.log import LogPosition
from coord.core.status.event_log import Level
from coord.server.backups.catch_up import write_checkpoint
from coord.server.driver.disk import resident_tree
from coord.server.driver.disk.checkpointer import Checkpointer
from coord.server.driver.disk.resident_tree import (
    MIB,
    STEP_BYTES,
    ReadBack,
    ResidentTree,
    read_step,
)
from coord.server.storage.storage import Storage
from tests.driver.disk.checkpoints import HeldJobs, install_tree
from tests.storage.samples import plant
from tests.support.processes import wait_for

FILE_MIB = 64
PLENTY = Memory(1024 * MIB, 1024 * MIB)


class Kernel:
    """A fake kernel for `ReadBack`: its memory, and one file's page cache, empty at first."""

    def __init__(self, path):
        self.path = path
        self.memory = PLENTY
        self.cached = set()
        self.step_s = 0.001
        self.reader = ReadBack(lambda: self.memory, self.read)

    def read(self, _descriptor, _sink, offset):
        if offset in self.cached:
            return 0, 0.0
        self.cached.add(offset)
        return STEP_BYTES, self.step_s

    def rests(self):
        return [*self.reader.one_pass(self.path)]


@pytest.fixture
def kernel(tmp_path):
    with (tmp_path / "file").open("wb") as file:
        file.truncate(FILE_MIB * MIB)
    return Kernel(tmp_path / "file")


def test_an_evicted_file_is_read_back_at_32_mib_a_second(kernel):
    *rests, _ = kernel.rests()
    assert len(kernel.cached) == FILE_MIB
    assert sum(rests) + FILE_MIB * kernel.step_s == pytest.approx(FILE_MIB / 32)


def test_a_slow_disk_rests_as_long_as_it_reads(kernel):
    kernel.step_s = 0.5
    assert set(kernel.rests()[:-1]) == {0.5}


def test_a_slow_disk_also_rests_if_its_reads_are_not_counted(kernel):
    kernel.reader = ReadBack(lambda: PLENTY, lambda *_: (0, 0.5))
    assert set(kernel.rests()[:-1]) == {0.5}


def test_a_cached_file_wakes_the_thread_once_in_30_s(kernel):
    kernel.rests()
    assert kernel.rests() == [30]


def test_nothing_is_read_until_the_whole_file_has_room(kernel):
    kernel.memory = Memory(PLENTY.total_bytes, FILE_MIB * MIB)
    assert (kernel.rests(), kernel.cached) == ([30], set())
    kernel.memory = PLENTY
    kernel.rests()
    assert len(kernel.cached) == FILE_MIB


def test_a_pass_ends_when_memory_becomes_short(kernel):
    for _ in kernel.reader.one_pass(kernel.path):
        kernel.memory = Memory(PLENTY.total_bytes, MIB)
    assert len(kernel.cached) == 8


def test_a_pass_that_ends_early_counts_as_an_eviction(kernel):
    os.truncate(kernel.path, 400 * MIB)
    kernel.rests()
    kernel.cached.clear()
    rests = kernel.reader.one_pass(kernel.path)
    next(rests)
    kernel.memory = Memory(PLENTY.total_bytes, MIB)
    assert [*rests][-1] == 120


def test_a_deleted_file_is_read_no_further(kernel):
    for _ in kernel.reader.one_pass(kernel.path):
        kernel.path.unlink(missing_ok=True)
    assert (kernel.rests(), len(kernel.cached)) == ([30], 8)


def test_passes_become_rare_while_the_file_is_evicted_again_and_again(kernel):
    for rest_s in (30, 120, 480, 900, 900):
        kernel.cached.clear()
        assert kernel.rests()[-1] == rest_s
    kernel.cached.pop()
    assert kernel.rests()[-1] == 30, "a few missing pages are normal"


@pytest.mark.skipif(sys.platform != "linux", reason="only Linux sends a file to a file")
def test_a_step_reads_its_piece_of_the_file(tmp_path):
    piece = os.urandom(STEP_BYTES)
    (tmp_path / "file").write_bytes(b"before" + piece + b"after")
    with (tmp_path / "file").open("rb") as file, (tmp_path / "sink").open("wb") as sink:
        read_step(file.fileno(), sink.fileno(), len(b"before"))
    assert (tmp_path / "sink").read_bytes() == piece


class Host:
    """A `ResidentTree` on real storage, on a fake host whose memory the test sets."""

    def __init__(self, storage):
        self.storage = storage
        self.memory = lambda: PLENTY
        self.lines = []
        self.tree = ResidentTree(storage, self.lines.append, lambda: self.memory())

    def keep_znodes(self, count):
        """Keep `count` znodes (at most 4) of 900 kB, then let `ResidentTree` check the size."""
        tree = self.storage.tree
        if not tree.get(b"/"):
            plant(tree)
        for number in range(4):
            if number < count:
                tree.put(b"/%d" % number, bytes(900_000))
            elif tree.get(b"/%d" % number):
                tree.delete(b"/%d" % number)
        write_checkpoint(tree, LogPosition(tree.point.index + 1, 1, 1), b"")
        self.tree.look()


def readers():
    return [each for each in threading.enumerate() if each.name == "tree reader"]


def wait_for_no_reader():
    wait_for(lambda: not readers(), "the thread ends")


@pytest.fixture
def host(tmp_path, monkeypatch):
    monkeypatch.setattr(resident_tree, "SMALL_BYTES", MIB)
    with closing(Storage.open(tmp_path, 1)) as storage:
        made = Host(storage)
        yield made
        made.tree.stop()
    wait_for_no_reader()


def test_a_small_tree_needs_no_thread_and_no_job(host):
    jobs = HeldJobs()
    host.tree.look(jobs.submit)
    assert (jobs, readers()) == ([], [])


@pytest.mark.parametrize(
    ("is_cgroup", "bound", "remedy"),
    [(False, "host has", "Add memory"), (True, "cgroup allows", "Raise the memory limit")],
)
def test_a_tree_over_half_of_the_memory_is_warned_of_once(host, is_cgroup, bound, remedy):
    host.keep_znodes(4)
    host.memory = lambda: Memory(6 * MIB, 6 * MIB, is_cgroup)
    for _ in range(2):
        host.tree.look()
    (line,) = host.lines
    assert (line.level, line.text) == (Level.WARNING, host.tree.warning)
    assert line.text.startswith("the tree of 4 MiB needs 8 MiB of memory")
    assert f"{bound} only 6 MiB" in line.text
    assert remedy in line.text
    wait_for_no_reader()


@pytest.mark.parametrize("left", [0, 2])
def test_deleting_znodes_ends_the_warning_though_the_file_stays_large(host, left):
    host.memory = lambda: Memory(6 * MIB, 6 * MIB)
    host.keep_znodes(4)
    host.keep_znodes(left)
    assert [line.level for line in host.lines] == [Level.WARNING, Level.INFO]
    assert not host.tree.warning


def test_the_log_says_once_that_a_file_of_mostly_free_pages_is_not_read_back(host):
    host.memory = lambda: Memory(6 * MIB, 3 * MIB)
    host.keep_znodes(4)
    host.keep_znodes(2)
    host.tree.look()
    assert [line.text for line in host.lines[2:]] == [resident_tree.NO_ROOM]


def test_the_log_says_once_for_each_shortage_of_memory_that_the_tree_is_not_read_back(host):
    host.keep_znodes(4)
    for available_mib, lines in ((3, 1), (4, 1), (3, 1), (100, 1), (0, 2)):
        host.memory = partial(Memory, PLENTY.total_bytes, available_mib * MIB)
        host.tree.look()
        assert [line.text for line in host.lines] == [resident_tree.NO_ROOM] * lines


def test_unknown_available_memory_causes_no_reading_and_no_advice(host):
    host.memory = lambda: Memory(PLENTY.total_bytes, 0, tells_available=False)
    host.keep_znodes(4)
    assert (host.lines, readers()) == ([], [])


def test_a_failed_measurement_changes_nothing(host):
    def fail():
        raise OSError(errno.EMFILE, "Too many open files")

    host.memory = lambda: Memory(MIB, MIB)
    host.keep_znodes(2)
    host.memory = fail
    host.tree.look()
    assert host.tree.warning


def test_one_thread_reads_a_tree_until_a_snapshot_replaces_that_tree(host):
    host.keep_znodes(2)
    (first,) = readers()
    host.tree.look()
    assert readers() == [first]
    install_tree(Checkpointer(host.storage, HeldJobs()))
    host.keep_znodes(2)
    assert len({*readers()} - {first}) == 1
    wait_for(lambda: not first.is_alive(), "the first thread ends")


def test_a_thread_that_hangs_delays_neither_a_stop_nor_the_exit(host):
    released = threading.Event()

    def hang_in_the_reader():
        if threading.current_thread() in readers():
            released.wait()
        return PLENTY

    host.memory = hang_in_the_reader
    host.keep_znodes(2)
    host.tree.stop()
    left = readers()
    released.set()
    assert [each.daemon for each in left] == [True]
