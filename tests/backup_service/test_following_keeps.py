"""What `coord backup --follow` keeps and reports around a restore, and on a full volume."""

import errno
import os
from contextlib import asynccontextmanager, closing
from itertools import pairwise
from types import SimpleNamespace

import attrs
import pytest
import trio

from coord.core.consensus.configuration import Configuration
from coord.programs.backup_service import following
from coord.server.backups import followed_backup, followed_files, followed_pruning, unfinished
from coord.server.backups.followed_backup import FollowedWriter, backups_in, stretches_in
from coord.server.backups.followed_files import Damage
from coord.server.driver.disk.live_backups import IDLE_S, LOOK_EVERY_S
from tests.backup_service.warning import WarningFollowing
from tests.driver.disk.live_backups import FlushingClient, guarded

__all__ = ["guarded"]

EVERY_S = 20
NO_ROOM = OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))


class Service:
    """Runs the command in virtual time, on a volume whose room the test decides."""

    def __init__(self, replica, folder, monkeypatch):
        self.replica, self.folder = replica, folder
        self.room_for_backups = 99
        self.deletion_s = 0
        self.hook_s, self.hook_status = 1, 0
        self.copies = 0
        self.seen = []
        """For each run of the hook: the logs' bytes, and whether they had every write."""
        self.refused_s = []
        replica.run("auth digest super:test")
        copy, flush = following.copy, followed_backup.flush_file

        async def copy_if_it_fits(*arguments):
            await trio.sleep(1)
            if len(self.backups) >= self.room_for_backups:
                self.refused_s.append(trio.current_time())
                raise NO_ROOM
            return await copy(*arguments)

        def flush_if_it_fits(descriptor):
            if len(self.backups) > self.room_for_backups:
                os.ftruncate(descriptor, os.fstat(descriptor).st_size - 3)
                raise NO_ROOM
            flush(descriptor)

        async def run_hook(_command, **_options):
            logs = {each.name: each.read_bytes() for each in self.folder.glob("*.log")}
            self.seen.append((logs, self.has_every_write()))
            await trio.sleep(self.hook_s)
            self.copies += 1
            return SimpleNamespace(returncode=self.hook_status)

        async def run_here(function, *arguments, **_options):
            await trio.sleep(self.deletion_s if function.__name__ == "delete" else 0.2)
            return function(*arguments)

        # The replica's clock stands still, so each start finds its backups new.
        stopped = SimpleNamespace(time=lambda: replica.server.time_ms / 1000)
        monkeypatch.setattr(following, "time", stopped)
        monkeypatch.setattr(followed_pruning, "time", stopped)
        monkeypatch.setattr(unfinished, "time", SimpleNamespace(time=trio.current_time))
        monkeypatch.setattr(following, "copy", copy_if_it_fits)
        monkeypatch.setattr(followed_backup, "flush_file", flush_if_it_fits)
        monkeypatch.setattr(trio, "run_process", run_hook)
        monkeypatch.setattr(trio.to_thread, "run_sync", run_here)

    @asynccontextmanager
    async def running(self, keep, every_s=EVERY_S, hook=None):
        with closing(FollowedWriter(self.folder)) as writer:
            follower = WarningFollowing(FlushingClient(self.replica), writer, every_s, keep, hook)
            async with trio.open_nursery() as nursery:
                nursery.start_soon(follower.run)
                yield follower
                nursery.cancel_scope.cancel()

    async def run(self, seconds, keep, **options):
        async with self.running(keep, **options):
            await trio.sleep(seconds)

    def replace_ensemble(self):
        machine = self.replica.server.machine
        before = Configuration.decode(machine.configuration)
        machine.configuration = attrs.evolve(before, ensemble=before.ensemble + 1).encode()
        self.replica.run("set /secret restored")
        self.replica.flush()

    @property
    def backups(self):
        return [each.number for each in backups_in(self.folder)]

    @property
    def reported_s(self):
        return self.replica.server.machine._view.access.backups.uncopied_s

    def has_every_write(self):
        ends = [(each.end.index, each.loss) for each in stretches_in(self.folder)]
        return ends == [(self.replica.storage.log.last_index, None)]


@pytest.fixture
def service(guarded, tmp_path, monkeypatch, autojump_clock):
    return Service(guarded, tmp_path / "kept", monkeypatch)


async def test_without_room_for_a_backup_the_log_and_the_hook_go_on(service, capsys):
    service.room_for_backups = 1
    async with service.running(keep=1, hook="upload"):
        await trio.sleep(EVERY_S + 10)
        service.replica.run("set /secret later")
        await trio.sleep(40)
        [old] = service.backups
        assert (service.has_every_write(), service.copies) == (True, 2)
        assert service.reported_s == pytest.approx(48, abs=2)
        assert "has no room for the next full backup" in capsys.readouterr().err
        service.room_for_backups = 2
        await trio.sleep(EVERY_S + 5)
        assert (old in service.backups, service.reported_s) == (False, 0)


@pytest.mark.parametrize("every_s", [2, EVERY_S])
@pytest.mark.parametrize("is_replaced", [False, True], ids=["the same ensemble", "a new one"])
async def test_between_failing_backups_the_replica_is_free_for_other_backups(
    service, every_s, is_replaced
):
    """A replica serves one backup at a time, and gives up an abandoned one only after IDLE_S."""
    service.room_for_backups = 1
    async with service.running(keep=1, every_s=every_s):
        await trio.sleep(2)
        if is_replaced:
            service.replace_ensemble()
        await trio.sleep(70)
    pauses = [later - earlier for earlier, later in pairwise(service.refused_s)]
    assert min(pauses) > IDLE_S + 2 * LOOK_EVERY_S


async def test_nothing_is_pruned_before_the_first_scrub(service, monkeypatch):
    await service.run(EVERY_S + 10, keep=2)
    before = service.backups

    async def never(*_arguments, **_options):
        await trio.sleep_forever()

    monkeypatch.setattr(trio.to_thread, "run_sync", never)
    await service.run(EVERY_S + 10, keep=2)
    assert (len(before), service.backups[:-1]) == (2, before)


async def test_failing_backups_come_ever_more_rarely_and_leave_no_files(service, capsys):
    service.room_for_backups = 1
    async with service.running(keep=1, every_s=1e6) as follower:
        await trio.sleep(2)
        follower._writer.log_bytes = following.LOG_BYTES_MAX + 1
        await trio.sleep(100)
    assert capsys.readouterr().err.count("has no room") == 4
    assert len(list(service.folder.glob("*.log"))) == 2


async def test_without_room_for_the_log_it_waits_and_then_catches_up(service, capsys):
    async with service.running(keep=1, every_s=1e6):
        await trio.sleep(2)
        service.room_for_backups, names = 0, os.listdir(service.folder)
        service.replica.run("set /secret later")
        await trio.sleep(20)
        assert (os.listdir(service.folder), service.has_every_write()) == (names, False)
        [said] = capsys.readouterr().err.splitlines()
        assert "has no room for the log" in said
        service.room_for_backups = 1
        await trio.sleep(1)
        assert service.has_every_write()


async def test_a_lower_keep_makes_room_on_a_volume_that_takes_no_byte_and_no_file(
    service, monkeypatch
):
    def open_no_receipt(path, *arguments):
        raise NO_ROOM

    await service.run(2.5 * EVERY_S, keep=3)
    service.replica.run("set /secret 1")
    await service.run(1, keep=3)
    service.replica.run("set /secret 2")
    before, service.room_for_backups = service.backups, 2
    full = SimpleNamespace(**vars(os) | {"open": open_no_receipt})
    monkeypatch.setattr(followed_files, "os", full)
    await service.run(3, keep=2)
    assert (len(before), service.backups, service.has_every_write()) == (3, before[1:], True)


async def test_a_lower_keep_does_not_leave_only_a_damaged_backup(service):
    await service.run(1.5 * EVERY_S, keep=2)
    before, newest = service.backups, max(service.folder.glob("*.backup"))
    newest.write_bytes(newest.read_bytes()[:-1])
    service.room_for_backups = 1
    service.replica.run("set /secret later")
    await service.run(5, keep=1)
    assert service.backups == before


async def test_without_room_for_any_backup_the_command_ends(service):
    service.room_for_backups = 0
    with pytest.RaisesGroup(OSError):
        await service.run(5, keep=1)


@pytest.mark.parametrize(
    ("room", "hook_s", "reported_s"),
    [
        pytest.param(9, 1, 0, id="healthy"),
        pytest.param(9, 99, 5 * 15 + 5, id="the hook never ends"),
        pytest.param(1, 1, 5 * 15 + 8, id="backups fail"),
    ],
)
async def test_the_replica_learns_of_failures_across_restarts(service, room, hook_s, reported_s):
    service.room_for_backups, service.hook_s = room, hook_s
    await service.run(EVERY_S + 4, keep=3)
    for _ in range(5):
        await service.run(5, keep=3, hook="upload")
        await trio.sleep(10)
    await service.run(5, keep=3, hook="upload")
    assert service.reported_s == pytest.approx(reported_s, abs=2)


async def test_a_hook_that_was_removed_is_no_longer_reported(service):
    service.hook_s = 99
    await service.run(10, keep=1, hook="upload")
    await service.run(5, keep=1)
    assert service.reported_s == 0


@pytest.mark.parametrize("after_s", [5, EVERY_S + 1, EVERY_S + 1.6])
async def test_a_new_ensemble_gets_one_backup_and_pushes_out_none_for_a_period(service, after_s):
    """The ensemble may also change just as a regular backup is due."""
    async with service.running(keep=1):
        await trio.sleep(after_s)
        [old] = service.backups
        service.replace_ensemble()
        await trio.sleep(EVERY_S - 1)
        assert service.backups == [old, old + 1]
        await trio.sleep(5)
        assert service.backups == [old + 2]


async def test_a_gap_after_a_restore_deletes_nothing(service):
    async with service.running(keep=1) as follower:
        await trio.sleep(2)
        await follower._bridge_gap()
        service.replace_ensemble()
        await trio.sleep(3)
        before = service.backups
        await follower._bridge_gap()
        assert (len(before), service.backups[:-1]) == (2, before)


async def test_a_folder_that_was_copied_back_stays_whole_at_a_restore(service):
    await service.run(2.5 * EVERY_S, keep=3)
    before = service.backups
    service.replace_ensemble()
    for _ in range(2):
        await service.run(5, keep=1)
        assert (len(before), service.backups[:-1]) == (3, before)


async def test_restores_that_keep_postponing_the_regular_backup_do_not_fill_the_volume(service):
    async with service.running(keep=2):
        for _ in range(12):
            await trio.sleep(EVERY_S / 4 + 0.5)
            service.replace_ensemble()
        assert len(service.backups) <= 2 + 4 + 1


async def test_an_earlier_ensembles_damaged_log_causes_no_backups_of_the_new_one(service):
    """One at each start would soon end the new ensemble's trial."""
    await service.run(3, keep=1)
    [old], log = service.backups, max(service.folder.glob("*.log"))
    service.replace_ensemble()
    await service.run(3, keep=1)
    # The new ensemble's indexes are lower, as after a start on empty folders.
    [stretch, _newer] = stretches_in(service.folder)
    end = attrs.evolve(stretch.end, index=1000)
    async with service.running(keep=1) as follower:
        await trio.sleep(1)
        follower._cut = [attrs.evolve(stretch, end=end, loss=Damage(log, "is damaged"))]
        await trio.sleep(3)
    assert (len(service.backups), service.backups[0]) == (2, old)


async def test_a_replicas_clock_that_is_behind_ages_no_backup(service, monkeypatch):
    await service.run(3, keep=1)
    service.replace_ensemble()
    await service.run(3, keep=1)
    before, now_s = service.backups, backups_in(service.folder)[-1].summary.taken_ms / 1000 + 86400
    for path in service.folder.glob("*.backup"):
        os.utime(path, (now_s, now_s))
    for module in (following, followed_pruning):
        monkeypatch.setattr(module, "time", SimpleNamespace(time=lambda: now_s))
    await service.run(5, keep=1)
    assert (len(before), service.backups) == (2, before)


async def test_the_hook_finds_all_earlier_writes_in_files_that_never_change(service):
    async with service.running(keep=3, every_s=3600, hook="upload"):
        await trio.sleep(10)
        for number in range(300):
            await trio.sleep(0.83)
            service.replica.run(f"set /secret {number}")
        await trio.sleep(1)
    assert len(service.seen) == 5
    for (before, is_whole), (after, _is_whole) in pairwise(service.seen):
        filled = {name: data for name, data in before.items() if data != followed_files.MAGIC}
        assert (filled.items() <= after.items(), is_whole) == (True, True)
    assert service.has_every_write()


@pytest.mark.parametrize("status", [0, 1])
async def test_an_idle_ensemble_makes_no_further_files(service, status):
    service.hook_status = status
    async with service.running(keep=3, every_s=3600, hook="upload"):
        await trio.sleep(10)
        service.replica.run("set /secret last")
        await trio.sleep(80)
        before = {*service.folder.glob("[0-9]*")}
        await trio.sleep(200)
        assert {*service.folder.glob("[0-9]*")} == before


async def test_the_log_goes_on_while_a_slow_disk_deletes_old_files(service):
    async with service.running(keep=1):
        await trio.sleep(10)
        service.deletion_s = 15
        await trio.sleep(EVERY_S - 5)
        service.replica.run("set /secret meanwhile")
        await trio.sleep(1)
        assert (len(service.backups), service.has_every_write()) == (2, True)
        await trio.sleep(12)
        assert len(service.backups) == 1
