"""Recording and querying a replica's history when the disk is full or fails."""

import json
import os
import sys
from contextlib import asynccontextmanager
from functools import partial
from types import SimpleNamespace

import pytest
import trio

from coord.driver.disk import own_history
from coord.driver.disk.own_history import HistoryKeeper, HistoryQueries
from coord.history.queries import request_for
from coord.history.segments import LASTING, Removed, batches_in, segments_in, size_of
from coord.host import unix
from coord.replica.disk_reserve import DiskReserve
from coord.state.permissions import SUPER
from coord.wire.numbers import OpCode
from coord.wire.requests import ForgetRequest
from tests.driver.disk.checkpoints import apply, held
from tests.history.own_folders import ANY_TIME, own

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


async def answer_of(keeper, nursery, path):
    request = request_for(path, ANY_TIME, ANY_TIME, is_recursive=False)
    caller = SimpleNamespace(session_id=1, identities=(SUPER,))
    piece = partial(HistoryQueries(keeper, nursery).piece, caller, request)
    await until(keeper, piece)
    return json.loads(piece())


def forget(own, held, path):
    own.shell.connection(1).ask(OpCode.FORGET, ForgetRequest(path, is_recursive=False))
    apply(held, 1)


@pytest.mark.skipif(sys.platform != "linux", reason="it needs /dev/full")
async def test_a_full_disk_fails_the_history_query_without_crashing_the_replica(
    keeper, monkeypatch
):
    monkeypatch.setattr("tempfile.TemporaryFile", lambda **_: open("/dev/full", "r+b"))  # noqa: SIM115
    async with running(keeper) as nursery:
        keeper.folder.mkdir(exist_ok=True)
        assert "No space left" in (await answer_of(keeper, nursery, "/"))["error"]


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
        keeper.replica.disk_reserve.data.is_filling = True
        own.shell.run("set /db waiting; set /db harmless; create /other later")
        forget(own, held, "/db")
        await until(keeper, lambda: not keeper.new_marks())
        assert [own.holds(each) for each in (b"written", b"later")] == [False, False]
        keeper.replica.disk_reserve.data.is_filling = False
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
