"""When `coord backup --follow` takes a backup, fetches entries, scrubs, and runs its hook.

A *scrub* searches the backup folder for damage. The *hook* is the user's `--hook` command, which
usually copies the folder elsewhere.
"""

from types import SimpleNamespace

import attrs
import pytest
import trio

from coord.base.wire.errors import BadArguments
from coord.base.wire.numbers import OpCode
from coord.client.testing import ensemble
from coord.core.consensus.log import LogPosition
from coord.programs.backup_service import following
from coord.server.backups.followed_backup import FollowedBackupError, Stretch, backups_in
from coord.server.backups.followed_files import Damage, path_of
from coord.server.driver.disk.live_backups import LiveBackups
from tests.backup_service.warning import WarningFollowing
from tests.driver.disk.live_backups import (
    FlushingClient,
    ManualCheckpointer,
    backup_writer,
    entries,
    guarded,
    offer,
    replica_of,
)
from tests.support.super_user import with_super_user

__all__ = ["backup_writer", "guarded", "with_super_user"]


class ScriptedFollowing(WarningFollowing):
    """A `coord backup --follow` that only records when it would take a backup.

    `backups` counts these times.
    """

    def __init__(self, backup_writer):
        super().__init__(None, backup_writer, 1e9, 7, None)
        self.backups = 0

    async def _back_up(self):
        self.backups += 1


@pytest.mark.parametrize(
    ("older_by", "exists", "is_replaced"), [(0, False, True), (1, True, True), (1, False, False)]
)
async def test_a_damaged_backup_is_replaced_unless_it_is_old_and_gone(
    guarded, backup_writer, older_by, exists, is_replaced
):
    await WarningFollowing(FlushingClient(guarded), backup_writer, 1e9, 7, None)._bridge_gap()
    path = path_of(backup_writer.folder, backup_writer.newest.number - older_by, "backup")
    path.touch() if exists else path.unlink(missing_ok=True)
    follower, found = ScriptedFollowing(backup_writer), [Damage(path, "is damaged")]
    await follower._repair(found)
    assert follower.backups == is_replaced


@pytest.mark.parametrize(
    ("ends", "backups", "resumes_at"),
    [([4], 0, None), ([5], 1, None), ([4, 6], 1, None), ([4, 7, 8], 0, 7)],
)
async def test_damage_is_fetched_again_or_else_passed_by_a_backup(
    tmp_path, ends, backups, resumes_at
):
    """Damaged log entries in the backup folder are fetched again if the ensemble still has them.

    Otherwise a new backup is taken, unless the newest one already covers the damage. `ends` has the
    last intact entry before each damaged place. The newest backup is at entry 5, and the ensemble
    can still send the entries after 7.
    """

    async def entries_after(stretch):
        return [b"entry"] if stretch.end.index >= 7 else None

    resumed = [None]
    summary = SimpleNamespace(taken_ms=0, ensemble="a")
    newest = SimpleNamespace(number=1, position=LogPosition(5, 1, 1), summary=summary)
    follower = ScriptedFollowing(
        SimpleNamespace(
            folder=tmp_path, newest=newest, go_on_at=lambda at: resumed.append(at.index)
        )
    )
    follower._entries_after = entries_after
    follower._cut = [Stretch(newest, LogPosition(end, 1, 1), 0, "damaged") for end in ends]
    await follower._fetch_again()
    assert (follower.backups, resumed[-1]) == (backups, resumes_at)


async def test_a_scrub_repairs_at_the_start_ignores_torn_ends_and_pauses_at_most_a_minute(
    backup_writer, monkeypatch, autojump_clock
):
    async def look_for_10_s(*_, **_options):
        await trio.sleep(10)
        looks.append(trio.current_time())
        return [Damage(backup_writer.folder / "1.log", "ends early", is_torn_end=True)]

    async def repair(found):
        repairs.append(found)

    looks, repairs, follower = [], [], ScriptedFollowing(backup_writer)
    follower._repair = repair
    monkeypatch.setattr(trio.to_thread, "run_sync", look_for_10_s)
    with trio.move_on_after(100):
        await follower._scrub()
    assert (looks, repairs) == ([10, 80], [[]])


async def test_a_large_log_forces_a_backup_and_each_backup_restarts_the_period(
    guarded, backup_writer, monkeypatch, autojump_clock
):
    follower = WarningFollowing(FlushingClient(guarded), backup_writer, 60, 7, None)
    await follower._bridge_gap()
    backup_writer.log_bytes = following.LOG_BYTES_MAX + 1
    for seconds, count in ((50, 2), (20, 3)):
        with trio.move_on_after(seconds):
            await follower._keep_backups()
        assert len(backups_in(backup_writer.folder)) == count


async def test_backups_are_copied_in_turn_and_only_a_whole_one_pushes_out_another(
    guarded, backup_writer, monkeypatch, autojump_clock
):
    async def fail_slowly(*_):
        await trio.sleep(1)
        raise BadArguments

    async def back_up():
        with pytest.raises(BadArguments):
            await follower._back_up()

    follower = WarningFollowing(FlushingClient(guarded), backup_writer, 1e9, 2, None)
    for _ in range(2):
        await follower._back_up()
    monkeypatch.setattr(following, "copy", fail_slowly)
    begun_s = trio.current_time()
    async with trio.open_nursery() as nursery:
        for _ in range(2):
            nursery.start_soon(back_up)
    assert (trio.current_time() - begun_s, len(backups_in(backup_writer.folder))) == (
        pytest.approx(2),
        2,
    )


async def test_a_backup_after_a_gap_stays_if_the_next_gap_is_a_removed_log(guarded, backup_writer):
    follower = WarningFollowing(FlushingClient(guarded), backup_writer, 1e9, 7, None)
    for _ in range(2):
        await follower._bridge_gap()
    guarded.run("set /secret later")
    told = entries(guarded, backup_writer.position.index)
    backup_writer.append(told.ensemble, told.entries)
    max(backup_writer.folder.glob("*.log")).unlink()
    await follower._bridge_gap()
    assert len(backups_in(backup_writer.folder)) == 3


async def test_a_follower_that_is_behind_does_not_pause(guarded, backup_writer, autojump_clock):
    class OneByOneClient(FlushingClient):
        async def read(self, kind, request):
            reply = await super().read(kind, request)
            return attrs.evolve(reply, entries=reply.entries[:1])

    await WarningFollowing(FlushingClient(guarded), backup_writer, 1e9, 7, None)._bridge_gap()
    guarded.run("set /secret 1; set /secret 2")
    with trio.move_on_after(following.POLL_S / 2):
        await WarningFollowing(OneByOneClient(guarded), backup_writer, 1e9, 7, None)._follow()
    assert backup_writer.position.index == guarded.storage.log.last_index


async def test_the_hook_waits_for_the_first_backup_and_runs_at_most_once_a_minute(
    guarded, backup_writer, monkeypatch, autojump_clock
):
    async def fail(command, **_options):
        runs.append(command)
        return SimpleNamespace(returncode=1)

    runs, follower = [], WarningFollowing(FlushingClient(guarded), backup_writer, 1e9, 7, "upload")
    monkeypatch.setattr(trio, "run_process", fail)
    for count in (0, 2):
        with trio.move_on_after(100):
            await follower._run_hook()
        assert len(runs) == count
        await follower._back_up()


@pytest.mark.parametrize(
    ("runs", "each_minute"),
    [
        pytest.param([(1, 0)], [0, 0, 0], id="works"),
        pytest.param([(1, 1), (1, 1), (1, 1)], [1, 2, 3], id="fails"),
        pytest.param([(3600, 0)], [1, 2, 3], id="hangs"),
        pytest.param([(1, 1), (90, 0)], [1, 2, 0], id="recovers"),
    ],
)
async def test_the_replica_learns_how_long_the_hook_has_failed_or_hung(
    guarded, backup_writer, monkeypatch, autojump_clock, runs, each_minute
):
    """`coord backup --follow` tells its replica for how long its `--hook` has failed or hung.

    `runs` has the seconds and the exit status of each run of the hook. `each_minute` has the time
    that the replica must know after 1, 2 and 3 minutes, rounded to minutes.
    """

    async def run_process(_command, **_options):
        seconds, status = next(coming)
        await trio.sleep(seconds)
        return SimpleNamespace(returncode=status)

    coming, seen = iter(runs), []
    monkeypatch.setattr(trio, "run_process", run_process)
    follower = WarningFollowing(FlushingClient(guarded), backup_writer, 1e9, 7, "upload")
    await follower._bridge_gap()
    async with trio.open_nursery() as nursery:
        nursery.start_soon(follower._follow)
        nursery.start_soon(follower._run_hook)
        for _ in each_minute:
            await trio.sleep(60)
            seen.append(round(guarded.server.machine._view.access.backups.uncopied_s / 60))
        nursery.cancel_scope.cancel()
    assert seen == each_minute


@pytest.mark.parametrize("task", [WarningFollowing._follow, WarningFollowing._back_up])
@pytest.mark.parametrize("lead", [1, 0], ids=["longer", "overtaken"])
async def test_a_folder_that_is_ahead_of_its_ensemble_is_an_error_and_stays_whole(
    guarded, backup_writer, autojump_clock, task, lead
):
    follower = WarningFollowing(FlushingClient(guarded), backup_writer, 1e9, 1, None)
    await follower._bridge_gap()
    backup_writer.go_on_at(LogPosition(backup_writer.position.index + lead, 1, 1))
    before = sorted(backup_writer.folder.iterdir())
    with trio.fail_after(1), pytest.raises(FollowedBackupError, match="ahead of its ensemble"):
        await task(follower)
    assert sorted(backup_writer.folder.iterdir()) == before


async def test_a_replica_whose_log_lags_does_not_put_the_folder_ahead(
    guarded, backup_writer, autojump_clock
):
    class LaggingClient(FlushingClient):
        async def read(self, kind, request):
            reply = await super().read(kind, request)
            return attrs.evolve(reply, entries=()) if kind == OpCode.ENTRIES else reply

    with trio.move_on_after(20):
        await WarningFollowing(LaggingClient(guarded), backup_writer, 1e9, 7, None)._follow()
    assert len(backups_in(backup_writer.folder)) == 1


@pytest.mark.usefixtures("with_super_user")
@pytest.mark.parametrize("fault", ["withholds entries", "answers no sync", None])
async def test_a_follower_leaves_only_a_replica_that_does_not_keep_up(
    guarded, backup_writer, autojump_clock, capsys, fault
):
    """The client of `coord backup --follow` moves on if its replica withholds entries or a sync.

    All replicas in memory serve their entries from one stored log, the fixture `guarded`.
    """
    await WarningFollowing(FlushingClient(guarded), backup_writer, 1e9, 7, None)._bridge_gap()
    async with (
        ensemble() as servers,
        servers.connect(auth=[("digest", "super:secret")], session_timeout=40) as zk,
        trio.open_nursery() as nursery,
    ):
        await trio.sleep(10)  # the session's introduction is a write that `guarded` lacks
        first, logs = replica_of(zk), {i: ManualCheckpointer(guarded) for i in servers.replicas}
        for replica, log in logs.items():
            offer(servers, replica, LiveBackups(log))
        nursery.start_soon(WarningFollowing(zk, backup_writer, 1e9, 7, None)._follow)
        await trio.sleep(1)
        if fault:
            logs[first].stuck_index = backup_writer.position.index
        guarded.run("set /secret later")
        if fault == "answers no sync":
            servers.ignore_next_request(zk, OpCode.SYNC)
        else:
            await zk.create("/later")
        await trio.sleep(15)
        assert backup_writer.position.index == guarded.storage.log.last_index
        assert (replica_of(zk) != first) == bool(fault)
        assert ("tries another replica" in capsys.readouterr().err) == bool(fault)
        nursery.cancel_scope.cancel()
