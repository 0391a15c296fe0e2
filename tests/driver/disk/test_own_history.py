"""Recording and querying a replica's history when the disk is full, fails or hangs."""

import io
import json
import os
import sys
import threading
from contextlib import asynccontextmanager, contextmanager
from types import SimpleNamespace

import attrs
import pytest
import trio

from coord.base.host import unix
from coord.base.wire.numbers import OpCode
from coord.base.wire.requests import ForgetRequest
from coord.core.replica.disk_reserve import MIB, DiskReserve, Space
from coord.core.state import unwritten_changes
from coord.core.state.permissions import SUPER
from coord.server.driver.disk import history_answers, own_history
from coord.server.driver.disk.own_history import HistoryKeeper, HistoryQueries
from coord.server.history.queries import request_for
from coord.server.history.segments import LASTING, Removed, batches_in, segments_in, size_of
from tests.driver.disk.checkpoints import apply, held
from tests.history.own_folders import ANY_TIME, own
from tests.replica.disk_space import ROOMY

__all__ = ["held", "own"]


@pytest.fixture
def keeper(held, own, tmp_path):
    own.folder = tmp_path / "history"
    replica = SimpleNamespace(
        machine=own.machine,
        settings=SimpleNamespace(history=own.unwritten),
        disk_reserve=DiskReserve(),
        configuration=b"",
    )
    return HistoryKeeper(own.folder, own.bounds.all, held, replica, lambda _line: None)


@asynccontextmanager
async def running(keeper):
    async with trio.open_nursery() as nursery:
        nursery.start_soon(keeper.run)
        yield nursery
        nursery.cancel_scope.cancel()


async def until(keeper, condition):
    with trio.fail_after(50):
        while not condition():
            keeper.wake_if_behind()
            await trio.sleep(own_history.POLL_S)


async def answer_of(queries, path):
    request = request_for(path, ANY_TIME, ANY_TIME, is_recursive=False)
    caller = SimpleNamespace(session_id=1, identities=(SUPER,))
    answer = b""
    with trio.fail_after(50):
        while (piece := queries.piece(caller, attrs.evolve(request, offset=len(answer)))) != b"":
            answer += piece or b""
            await trio.sleep(own_history.POLL_S)
    return json.loads(answer)


def with_free(free_bytes):
    """Return the `Space` of a 256 MiB volume, with 150 MiB of reusable pages in the tree's file."""
    return Space(256 * MIB, free_bytes, 150 * MIB, 0)


def forget(own, held, path):
    own.shell.connection(1).ask(OpCode.FORGET, ForgetRequest(path, is_recursive=False))
    apply(held, 1)


@pytest.mark.skipif(sys.platform != "linux", reason="it needs /dev/full")
async def test_a_full_disk_fails_the_history_query_without_crashing_the_replica(
    keeper, own, held, monkeypatch
):
    monkeypatch.setattr("tempfile.TemporaryFile", lambda **_: open("/dev/full", "r+b"))  # noqa: SIM115
    monkeypatch.setattr(history_answers, "BUFFER_BYTES", 1000)
    own.shell.run(f"create /a {'x' * 1000}")
    apply(held, 1)
    async with running(keeper) as nursery:
        assert "No space left" in (await answer_of(HistoryQueries(keeper, nursery), "/a"))["error"]


@contextmanager
def file_calls():
    """Yield a list that records this thread's file operations during the block, by name.

    It covers six functions of `os`, such as `os.open`, and the methods of writable binary files.
    """
    calls = []
    functions = (os.open, os.stat, os.scandir, os.listdir, os.mkdir, os.unlink)

    def note(_frame, event, function):
        if event != "c_call":
            return
        owner = getattr(function, "__self__", None)
        if function in functions or isinstance(owner, io.BufferedRandom | io.BufferedWriter):
            calls.append(function.__name__)

    sys.setprofile(note)
    try:
        yield calls
    finally:
        sys.setprofile(None)


async def test_the_loop_touches_no_file_to_record_compact_or_answer(keeper, own, held, monkeypatch):
    monkeypatch.setattr(history_answers, "BUFFER_BYTES", 1000)
    own.shell.run(f"create /a {'x' * 3000}; create /db secret")
    forget(own, held, "/db")
    with file_calls() as calls:
        async with running(keeper) as nursery:
            queries = HistoryQueries(keeper, nursery)
            answers = [await answer_of(queries, path) for path in ("/a", "/db")]
    assert calls == []
    assert [len(str(each)) > 3000 for each in answers] == [True, False]
    assert not own.holds(b"secret")


async def test_a_write_that_hangs_leaves_a_bounded_backlog_and_recording_resumes(
    keeper, own, held, monkeypatch
):
    frozen, thawed = threading.Event(), threading.Event()

    def hang(_descriptor):
        frozen.set()
        thawed.wait(50)

    monkeypatch.setattr("coord.server.history.segments.flush_data", hang)
    monkeypatch.setattr(unwritten_changes, "BYTES_MAX", 10_000)
    own.shell.run("create /a")
    async with running(keeper):
        await until(keeper, frozen.is_set)
        for _ in range(100):
            own.shell.run(f"set /a {'x' * 1000}")
            apply(held, 1)
            keeper.wake_if_behind()
            await trio.lowlevel.checkpoint()
        backlog_bytes = own.unwritten.size
        thawed.set()
        assert 20_000 < backlog_bytes < 23_000
        assert not await keeper.wait_until_written()
        own.shell.run("set /a afterwards")
        apply(held, 1)
        assert not await keeper.wait_until_written()
        assert own.holds(b"afterwards")


@pytest.mark.parametrize("free_bytes", [36 * MIB, 64 * MIB + 50_000])
async def test_the_backlog_waits_until_it_fits_on_the_volume_itself(keeper, own, held, free_bytes):
    keeper.replica.disk_reserve.measured(with_free(free_bytes))
    own.shell.run(f"create /backlog {'x' * 100_000}")
    apply(held, 1)
    async with running(keeper):
        assert "nearly full" in await keeper.wait_until_written()
        assert not own.holds(b"/backlog")
        keeper.replica.disk_reserve.measured(with_free(65 * MIB))
        await until(keeper, lambda: held.history_index == held.applied_index)
        assert own.holds(b"/backlog")


async def test_an_unexpected_error_pauses_history_recording_and_unblocks_checkpoints(keeper, held):
    keeper.replica.settings = None
    apply(held, 1)
    async with running(keeper):
        assert "paused" in await keeper.wait_until_written()
    assert held.history_index == sys.maxsize


async def test_a_nearly_full_disk_defers_recording_but_still_erases_forgotten_values(
    keeper, own, held
):
    async with running(keeper):
        own.shell.run("create /db written")
        apply(held, 1)
        assert not await keeper.wait_until_written()
        keeper.replica.disk_reserve.measured(with_free(MIB))
        own.shell.run("set /db waiting; set /db harmless; create /other later")
        forget(own, held, "/db")
        await until(keeper, lambda: not keeper.new_marks())
        assert [own.holds(each) for each in (b"written", b"later")] == [False, False]
        keeper.replica.disk_reserve.measured(ROOMY)
        await until(keeper, lambda: held.history_index == held.applied_index)
        assert [own.holds(each) for each in (b"waiting", b"later")] == [False, True]


async def test_a_forget_newer_than_the_last_recorded_change_is_applied_again_after_a_restart(
    keeper, own, held
):
    own.folder.mkdir()
    Removed(forgotten_zxid=own.machine.zxid + 2).write(own.folder)
    async with running(keeper):
        own.shell.run("create /db secret")
        apply(held, 1)
        await keeper.wait_until_written()
        forget(own, held, "/db")
        await keeper.wait_until_written()
        assert not own.holds(b"secret")


async def test_history_stops_growing_while_compaction_fails_and_catches_up_afterwards(
    keeper, own, held, monkeypatch
):
    monkeypatch.setattr(own_history, "PAUSE_S", 0)
    async with running(keeper):
        await until(keeper, keeper.folder.exists)
        with monkeypatch.context() as broken:
            broken.setattr(own_history, "_command", lambda _module: [str(own.folder / "none")])
            for number in range(30):
                own.shell.run(f"create /a{number} {'x' * 100_000}")
                apply(held, 1)
                await keeper.wait_until_written()
                await trio.sleep(own_history.POLL_S)
            assert size_of(segments_in(own.folder, LASTING)) < 2 * own.bounds.all
        await until(keeper, lambda: held.history_index == held.applied_index)
        assert own.holds(b"/a29")


async def test_compaction_waits_for_the_folder_lock_held_by_an_earlier_compaction_process(
    keeper, own, held, monkeypatch
):
    monkeypatch.setattr(own_history, "WRITTEN_WITHIN_S", 3)
    async with running(keeper):
        own.shell.run("create /db secret")
        apply(held, 1)
        await until(keeper, lambda: held.history_index)
        unix.flock(earlier := os.open(own.folder, os.O_RDONLY), unix.LOCK_EX)
        forget(own, held, "/db")
        assert await keeper.wait_until_written()
        assert own.holds(b"secret")
        os.close(earlier)
        await until(keeper, lambda: not keeper.new_marks())
        assert not own.holds(b"secret")


async def test_small_batches_are_merged_after_a_start_and_then_regularly(
    keeper, own, held, monkeypatch
):
    def batch_count():
        return sum(1 for each in segments_in(own.folder, LASTING) for _ in batches_in(each))

    monkeypatch.setattr(own_history, "MERGE_BYTES_MIN", 0)
    own.folder.mkdir()
    own.restart()
    for _ in range(20):
        own.shell.run("create:1 /lock; delete /lock")
        own.write(own.unwritten.take(), ensemble=0)
    async with running(keeper):
        await until(keeper, lambda: batch_count() == 1)
        monkeypatch.setattr(own_history, "MERGE_EVERY", 5)
        for count in range(1, 6):
            assert batch_count() == count
            own.shell.run("create:1 /lock; delete /lock")
            apply(held, 1)
            await keeper.wait_until_written()
        await until(keeper, lambda: batch_count() == 1)


async def test_a_busy_ephemeral_znode_fills_only_its_share_and_evicts_only_itself(
    keeper, own, held
):
    own.shell.run("create:1 /nightly; delete /nightly; create:1 /busy")
    own.shell.run("; ".join([f"set /busy {'x' * 1000}"] * 200))
    apply(held, 1)
    async with running(keeper):
        await until(keeper, lambda: Removed.read(own.folder).fleeting_evictions)
        await until(keeper, lambda: not keeper._is_compacting)
    assert size_of([*own.folder.iterdir()]) < own.bounds.all // 4
    assert len(own.changes("/nightly")) == 2
