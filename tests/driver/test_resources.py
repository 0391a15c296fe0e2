"""A replica's use of system resources: free disk space, returning memory, and open files."""

import gc
import weakref
from pathlib import Path
from types import SimpleNamespace

import pytest

from coord.base.host.descriptors import take_descriptors
from coord.core.replica.disk_reserve import MIB, DiskReserve
from coord.server.driver import resources
from coord.server.driver.resources import (
    WORTH_BYTES,
    DiskSpace,
    MemoryTrimmer,
    disk_use,
    own_bytes,
    trim,
)
from coord.server.storage.storage import Storage

TIB = 1 << 40


def stored(path, file_space):
    """Return a fake `Storage` with only the path and the sizes that `DiskSpace` reads."""
    tree = SimpleNamespace(file=SimpleNamespace(reusable_bytes=7), unflushed_bytes=5)
    folder = SimpleNamespace(path=path)
    log = SimpleNamespace(reusable_bytes=3 * MIB)
    return SimpleNamespace(folder=folder, tree=tree, log=log, map_space=lambda: file_space)


def look(path, file_space=(TIB, TIB), room=None) -> DiskReserve:
    room = room or DiskReserve()
    DiskSpace(stored(path, file_space), room).measure()
    return room


def test_free_space_is_read_from_the_volume_of_the_data_folder(tmp_path):
    room = look(tmp_path)
    known = room.data.space
    assert 0 < known.free_bytes <= known.total_bytes
    assert (known.reusable_bytes, known.unflushed_bytes) == (7, 5)
    assert look(tmp_path / "gone", room=room).data.space is known


def test_a_volume_that_reports_no_size_counts_as_not_full():
    room = look(Path("/proc"))
    assert not room.is_refused
    assert not room.data.is_filling
    assert room.under_way_bytes_max == DiskReserve().under_way_bytes_max


def test_a_log_with_a_volume_of_its_own_is_as_a_full_disk_when_that_is_full(tmp_path, monkeypatch):
    free = {tmp_path: TIB, tmp_path / "log": 2 * MIB}
    monkeypatch.setattr(resources, "volume_bytes", lambda path: (TIB, free[path]))
    (tmp_path / "log").mkdir()
    assert not look(tmp_path).is_refused, "it has none"
    (tmp_path / "log").rmdir()
    (tmp_path / "log").symlink_to("/proc")  # which is another volume everywhere
    room = look(tmp_path)
    assert room.is_refused
    (warning,) = room.warnings()
    assert warning.startswith("the log's disk is nearly full: 2 MiB are free on its volume and 3 ")


def test_a_log_behind_a_symlink_counts_with_the_same_size(tmp_path):
    Storage.open(tmp_path / "data", 1).close()
    log = tmp_path / "data" / "log"
    before = disk_use(log.parent)
    log.symlink_to(log.rename(tmp_path / "elsewhere"))
    assert disk_use(log.parent) == before


def test_a_disk_with_little_room_is_looked_at_more_often(tmp_path, monkeypatch):
    free = {tmp_path: TIB, tmp_path / "log": TIB}
    monkeypatch.setattr(resources, "volume_bytes", lambda path: (TIB, free[path]))
    (tmp_path / "log").symlink_to("/proc")
    space = DiskSpace(stored(tmp_path, (TIB, TIB)), DiskReserve())
    for volume in free:
        assert space.measure() == resources.ROOMY_EVERY_S
        free[volume] = resources.ROOMY_BYTES
        assert space.measure() == resources.DISK_EVERY_S
        free[volume] += 1


def test_a_file_that_cannot_grow_is_as_a_full_disk(tmp_path):
    """The disk counts as nearly full when the tree's file nears the size limit of its memory map.

    With a small address space, that happens before the volume fills.
    """
    room = look(tmp_path, file_space=(64 * MIB, MIB))
    assert room.is_short
    assert (room.data.space.total_bytes, room.data.space.free_bytes) == (64 * MIB, MIB)


PIECE_BYTES = 100_000
PIECES = 400


def test_free_memory_below_a_used_block_is_returned_to_the_system(monkeypatch):
    monkeypatch.setattr(resources, "monotonic", lambda: 0.0)
    trim()  # otherwise the memory that other tests have freed would be used first
    memory = MemoryTrimmer()
    before = own_bytes()
    pieces = []
    kept = []
    for _ in range(PIECES):
        pieces.append(b"x" * PIECE_BYTES)
        kept.append(b"x" * 1000)
    assert own_bytes() > before + PIECES * PIECE_BYTES // 2
    memory.trim_if_grown()  # frees nothing: the memory is in use
    pieces.clear()
    memory.trim_if_grown()
    assert own_bytes() < before + WORTH_BYTES
    assert len(kept) == PIECES


class GrowingProcess:
    """A fake process with a memory size and a clock. Giving free memory back takes it 10 ms."""

    def __init__(self) -> None:
        self.taken = 100 << 20
        self.now = 0.0
        self.given_at: list[float] = []

    def give_back(self) -> None:
        self.given_at.append(self.now)
        self.now += 0.01


def test_a_few_cycles_are_freed_without_waiting_for_more():
    gc.collect(0)  # so that no collection comes by itself in between
    process = GrowingProcess()
    process.itself = process
    alive = weakref.ref(process)
    del process
    assert alive() is not None
    assert resources.collect_young() <= 60
    assert alive() is None


def test_memory_is_trimmed_only_after_growth_and_for_a_small_share_of_the_time(monkeypatch):
    process = GrowingProcess()
    monkeypatch.setattr(resources, "own_bytes", lambda: process.taken)
    monkeypatch.setattr(resources, "trim", process.give_back)
    monkeypatch.setattr(resources, "monotonic", lambda: process.now)
    memory = MemoryTrimmer()
    for size in 0, WORTH_BYTES, WORTH_BYTES // 2:
        process.taken = (100 << 20) + size
        memory.trim_if_grown()
    assert process.given_at == []
    process.taken += 2 * WORTH_BYTES
    while process.now < 100:
        memory.trim_if_grown()
        process.now += 1
    assert len(process.given_at) == 100 * resources.SHARE / 0.01


@pytest.mark.parametrize(("allowed", "taken"), [(1 << 30, 1 << 30), (10_240, 8192), (1024, 1024)])
def test_the_limit_on_open_files_is_raised_as_far_as_the_system_lets(monkeypatch, allowed, taken):
    def set_limit(_kind, wanted):
        if wanted[0] > allowed:
            raise ValueError("not allowed")
        limits[:] = wanted

    limits = [1024, 1 << 30]
    system = SimpleNamespace(RLIMIT_NOFILE=0, getrlimit=lambda _: limits, setrlimit=set_limit)
    monkeypatch.setattr(resources, "unix", system)
    monkeypatch.setattr("coord.base.host.descriptors.unix", resources.unix)
    take_descriptors()
    assert (limits, resources.client_descriptors()) == ([taken, 1 << 30], taken - 64)
    limits[0] = 100
    assert resources.client_descriptors() == 75
