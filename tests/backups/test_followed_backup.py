"""A folder with backups and the log since: what of it is kept, and the state of any moment."""

import errno
import io
import os
from contextlib import closing
from functools import partial

import attrs
import pytest
from click.testing import CliRunner

from coord import jute
from coord.backups import followed_backup as archiving
from coord.backups import followed_scrub as archive_scrub
from coord.backups import replay as replaying
from coord.backups.backup_file import Backup, without_key
from coord.backups.catch_up import AppliedState
from coord.backups.followed_backup import (
    ArchiveError,
    ArchiveWriter,
    GapError,
    backups_in,
    stretches_in,
)
from coord.backups.followed_files import ArchiveFiles, unreadable
from coord.backups.rehearsal import note_rehearsal, rehearsed_s
from coord.backups.replay import LossError, Replay, WantedState
from coord.backups.restore import NewEnsemble, restore
from coord.cli.data.backup import backup
from coord.consensus.configuration import Configuration
from coord.consensus.log import EntryKind, make_entry
from coord.operations import batch
from coord.operations.context import SILENCE
from coord.operations.machine import StateMachine
from coord.operations.slices import Budget
from coord.storage.storage import Storage
from coord.wire.numbers import OpCode
from coord.wire.requests import SetDataRequest
from tests.backups.test_backup_file import config
from tests.operations.server import SETTINGS, TIME_MS
from tests.storage.survivors import StoredReplica, StoredShell


class Followed:
    """A replica, and a folder to which the log is added when it is told to."""

    def __init__(self, path):
        self.path = path
        self.replica = StoredReplica(path / "replica")
        self.archive = ArchiveWriter(path / "archive")

    @property
    def new_entries(self):
        log = self.replica.storage.log
        after = self.archive.position.index
        found = log.read(after + 1, log.last_index, 1 << 30) if after < log.last_index else []
        return [jute.encode(without_key(entry)) for entry in found]

    def add_log(self):
        self.archive.append(0, self.new_entries)

    def back_up(self):
        self.replica.flush()
        with self.archive.backup() as file:
            file.writelines(Backup.begin(self.replica.storage.tree, self.now_ms))

    @property
    def now_ms(self):
        return self.replica.server.time_ms

    def fall(self):
        self.archive.close()
        self.archive = ArchiveWriter(self.path / "archive")

    def at(self, **moment):
        """What /a held at a moment, in an ensemble that is founded with it."""
        made = config(self.path)
        replay = Replay(self.path / "archive", WantedState(**moment))
        founding = NewEnsemble(1, made.members, None)
        with replay.path.open("rb") as file:
            restore(made.data_dir, file, founding, lambda *_: None, replay.bring_forward)
        storage = Storage.open(made.data_dir, 1)
        answer = StoredShell(StateMachine(storage.tree)).run("get /a")
        storage.close()
        for each in sorted(made.data_dir.rglob("*"), reverse=True):
            each.rmdir() if each.is_dir() else each.unlink()
        return answer


@pytest.fixture
def followed(tmp_path):
    """A backup of the value 0, and the log up to 5; a second passes between two."""
    made = Followed(tmp_path)
    made.replica.run("create /a 0")
    made.back_up()
    made.archive.go_on_after_newest()
    for value in range(1, 6):
        made.replica.run(f"wait 1000; set /a {value}")
        made.add_log()
    yield made
    made.archive.close()
    made.replica.storage.close()


def test_it_has_the_state_after_every_operation_and_of_every_moment(followed):
    newest = followed.replica.server.machine.zxid
    assert [followed.at(zxid=newest - 5 + value) for value in range(6)] == list("012345")
    states = {None: "5", TIME_MS + 2999: "2", TIME_MS + 3000: "3", TIME_MS + 9000: "5"}
    assert {moment: followed.at(time_ms=moment) for moment in states} == states


def test_writes_of_a_client_that_has_reconnected_are_restored(followed):
    followed.replica.run("takeover")
    followed.replica.connection(1).attachment += 1
    followed.replica.run("set /a 6")
    followed.add_log()
    assert followed.at() == "6"


def test_an_entry_with_many_operations_is_cut_where_it_has_to_be(followed):
    server, session = followed.replica.server, followed.replica.connection(1)
    before = server.machine.zxid
    requests = [jute.encode(SetDataRequest("/a", value, -1)) for value in (b"x", b"y", b"z")]
    operations = [session.operation(OpCode.SET_DATA, each) for each in requests]
    bundle = batch.encode_bundle(1, 1, server.n + 1, operations)
    server.machine.apply(batch.encode_entry(server.time_ms, [bundle]), SILENCE)
    followed.add_log()
    assert [followed.at(zxid=before + number) for number in range(4)] == list("5xyz")


def test_the_operations_of_an_entry_that_is_cut_share_its_budget(followed):
    replica = followed.replica
    replica.run("create:1 /mine x; 2: create:1 /theirs x")
    replica.flush()
    closes = [replica.connection(n).operation(OpCode.CLOSE_SESSION, b"") for n in (1, 2, 2)]
    bundle = batch.encode_bundle(1, 1, replica.server.n + 1, closes)
    state = AppliedState(replica.storage.tree)
    state.machine = StateMachine(replica.storage.tree, budget=Budget(entry=1))
    payload = batch.encode_entry(followed.now_ms, [bundle])
    state.apply(make_entry(state.point, 1, EntryKind.OPERATIONS, payload), state.machine.zxid + 2)
    assert state.machine.ephemeral_count == 1


def test_a_moment_that_it_lacks_is_refused_and_the_folder_stays_empty(followed):
    newest = followed.replica.server.machine.zxid
    with pytest.raises(ArchiveError, match=f"between zxid 0x{newest:x} and 0x{newest + 1:x}"):
        followed.at(zxid=newest + 1)
    with pytest.raises(ArchiveError, match="no state that is so old"):
        followed.at(zxid=1)
    assert followed.at() == "5"


@pytest.mark.parametrize("zeros", [0, 99])
def test_it_goes_on_after_the_writer_fell_in_the_middle_of_a_word(followed, zeros):
    """A power cut may leave zeros in place of what was written last."""
    log = max(followed.archive.folder.glob("*.log"))
    before = log.read_bytes()
    followed.replica.run("set /a 6")
    followed.add_log()
    log.write_bytes(before + bytes(zeros) if zeros else log.read_bytes()[:-3])
    (followed.archive.folder / ".0000000009.backup.half").write_bytes(b"half")
    followed.fall()
    assert followed.at() == "5"
    followed.replica.run("set /a 7")
    followed.add_log()
    assert followed.at() == "7"
    assert not list(followed.archive.folder.glob(".*"))


def test_where_entries_are_missing_another_backup_has_to_come_first(followed):
    last = followed.replica.server.machine.zxid
    followed.replica.run("wait 1000; set /a 6; set /a 7")
    with pytest.raises(GapError):
        followed.archive.append(0, followed.new_entries[1:])
    with pytest.raises(GapError, match="no backup of this ensemble"):
        followed.archive.append(99, followed.new_entries)
    followed.replica.run("wait 1000")
    followed.back_up()
    followed.archive.go_on_after_newest()
    followed.replica.run("wait 1000; set /a 8")
    followed.add_log()
    assert followed.at(zxid=last) == "5"
    assert followed.at() == "8"
    assert [s.until_ms - TIME_MS for s in stretches_in(followed.archive.folder)] == [5000, 8000]
    for moment in ({"zxid": last + 1}, {"time_ms": TIME_MS + 6500}):
        with pytest.raises(ArchiveError, match="lacks the writes"):
            followed.at(**moment)
    log = max(followed.archive.folder.glob("*.log"))
    for rotate in (partial(log.write_bytes, b""), log.unlink):  # as if it told events
        rotate()
        with pytest.raises(GapError, match="removed"):
            followed.add_log()


def test_the_times_of_a_restored_ensemble_are_told_beside_those_of_the_old(followed):
    """Its log is shorter. Where the old one ended, it has an entry whose chain is not checked."""
    folder, made = followed.archive.folder, config(followed.path)
    with min(folder.glob("*.backup")).open("rb") as file:
        restore(made.data_dir, file, NewEnsemble(1, made.members, None), lambda *_: None)
    restored = Storage.open(made.data_dir, 1)
    ensemble = Configuration.decode(restored.configuration()).ensemble
    with followed.archive.backup() as file:
        file.writelines(Backup.begin(restored.tree, TIME_MS + 9000))
    restored.close()
    operation = batch.encode_entry(TIME_MS + 9500, [])
    for kind, payload in [(EntryKind.EMPTY, b"")] * 8 + [(EntryKind.OPERATIONS, operation)]:
        entry = make_entry(followed.archive.position, 1 << 20, kind, payload)
        followed.archive.append(ensemble, [jute.encode(entry)])
    old, new = stretches_in(folder)
    assert old.until_ms == TIME_MS + 5000 < new.until_ms
    assert followed.archive.position.index == new.since.position.index + 9


def test_what_an_ensemble_founded_by_mistake_wrote_does_not_hide_the_old_one(followed):
    """With empty folders its zxids begin anew: some are those of other operations, too."""
    newest, young = followed.replica.server.machine.zxid, StoredReplica(followed.path / "young")
    logged = young.server.machine
    other = attrs.evolve(Configuration.decode(logged.configuration), ensemble=8)
    logged.configuration = other.encode()
    for _ in range(20):
        logged.append(EntryKind.EMPTY, b"")
    young.run("wait 60000; create /a new")
    followed.replica.storage.close()
    followed.replica = young
    followed.back_up()
    young.run("set /a newer")
    followed.add_log()
    assert followed.at() == "newer"
    assert followed.at(zxid=newest) == followed.at(time_ms=TIME_MS + 59_000) == "5"
    both = logged.zxid
    with pytest.raises(ArchiveError, match="more than one ensemble: add --at"):
        followed.at(zxid=both)
    assert followed.at(zxid=both, time_ms=TIME_MS + 5000) == "1"
    assert followed.at(zxid=both, time_ms=TIME_MS + 60_000) == "newer"
    with pytest.raises(ArchiveError, match=f"between zxid 0x{newest:x} and 0x{newest + 9:x}"):
        followed.at(zxid=newest + 9)


def test_only_so_many_backups_are_kept_with_the_log_since_the_oldest(followed):
    for value in range(6, 9):
        followed.back_up()
        followed.replica.run(f"set /a {value}")
        followed.add_log()
    followed.archive.keep(2)
    numbers = [backup.number for backup in backups_in(followed.archive.folder)]
    assert len(numbers) == 2
    names = {path.name for path in followed.archive.folder.iterdir()}
    assert {int(name[:10]) for name in names} == set(numbers)
    assert len(names) == 8, "two backups, their logs, and a receipt of each"
    assert followed.at(zxid=followed.replica.server.machine.zxid - 1) == "7"


def test_a_folder_has_one_writer_and_is_no_copy_of_one_that_was_begun_before(followed):
    """Else what copies it elsewhere would put new files in the place of old ones."""
    assert followed.archive.newest.number > followed.path.stat().st_ctime - 1
    with pytest.raises(ArchiveError, match="another process"):
        ArchiveWriter(followed.archive.folder)


def test_the_key_of_the_passwords_is_not_in_it(followed):
    followed.replica.server.machine.change(ids=(1, 2, 3, 4))
    followed.add_log()
    assert followed.at() == "5"
    for path in followed.archive.folder.iterdir():
        assert SETTINGS.password_key not in path.read_bytes()


def test_a_backup_by_a_clock_that_is_behind_is_not_taken_for_older(followed):
    """The leader gives writes their times; another replica may hand the backup out."""
    followed.replica.flush()
    with followed.archive.backup() as file:
        file.writelines(Backup.begin(followed.replica.storage.tree, TIME_MS + 1500))
    assert followed.at(time_ms=TIME_MS + 2999) == "2"


@pytest.mark.parametrize(("wrong_s", "wanted_s"), [(86_400, 6), (86_400, 7), (-86_400, 6)])
def test_where_a_clock_was_wrong_a_moment_has_no_time(followed, wrong_s, wanted_s):
    for seconds, value in ((1 + wrong_s, 6), (1 - wrong_s, 7), (1, 8)):
        followed.replica.server.time_ms += 1000 * seconds
        followed.replica.run(f"set /a {value}")
    followed.add_log()
    with pytest.raises(ArchiveError, match="a replica's clock was wrong"):
        followed.at(time_ms=TIME_MS + 1000 * wanted_s)


@pytest.mark.parametrize("backed_up", [False, True])
def test_a_moment_that_the_clock_showed_twice_is_asked_for(followed, backed_up):
    for value in range(6, 60):
        followed.replica.server.time_ms -= 20_000 * (value == 30)
        if value == 31 and backed_up:
            followed.back_up()
        followed.replica.run(f"wait 1000; set /a {value}")
    followed.add_log()
    assert [followed.at(time_ms=TIME_MS + 1000 * s) for s in (5, 39)] == ["5", "59"]
    for seconds in (12, 20, 27):
        with pytest.raises(ArchiveError, match="a replica's clock was wrong"):
            followed.at(time_ms=TIME_MS + 1000 * seconds)


def test_the_times_of_an_earlier_ensemble_do_not_show_a_wrong_clock(followed, tmp_path):
    followed.replica.run("wait 60000; set /a late")
    followed.add_log()
    followed.replica.flush()
    file = io.BytesIO(b"".join(Backup.begin(followed.replica.storage.tree, 0)))
    restore(tmp_path / "next", file, NewEnsemble(1, config(tmp_path).members, None), print)
    with closing(Storage.open(tmp_path / "next", 1)) as restored:
        begun = Backup.begin(restored.tree, 0)
        summary = attrs.evolve(begun.summary, taken_ms=TIME_MS + 9000)
        with followed.archive.backup() as file:
            file.writelines(Backup(summary, begun._export))
    replay = Replay(followed.archive.folder, WantedState(time_ms=TIME_MS + 9000))
    assert replay.summary == summary


def test_a_damaged_backup_does_not_keep_the_writer_from_going_on(followed):
    followed.back_up()
    damaged = max(followed.archive.folder.glob("*.backup"))
    damaged.write_bytes(damaged.read_bytes()[:300])
    followed.fall()
    followed.replica.run("wait 1000; set /a 6")
    followed.add_log()
    assert followed.at() == "6"
    damaged.unlink()
    assert followed.at() == "6"


def test_a_log_that_is_damaged_before_others_is_told_and_mended_by_the_writer(followed):
    """The others have what came later; what the log of the ensemble still has comes again."""
    log = max(followed.archive.folder.glob("*.log"))
    followed.fall()
    followed.replica.run("wait 1000; set /a 6")
    followed.add_log()
    data = bytearray(log.read_bytes())
    data[len(data) // 2] ^= 1
    log.write_bytes(data)
    for moment in ({}, {"time_ms": TIME_MS + 6000}):
        with pytest.raises(ArchiveError, match="--zxid 0x"):
            followed.at(**moment)
    check = partial(CliRunner().invoke, backup, ["check", str(followed.archive.folder)])
    assert check().exit_code == 1
    assert f"{log} is damaged at byte" in check().output
    followed.fall()
    followed.add_log()
    assert followed.at() == "6"
    assert check().exit_code == 0


def test_a_follower_that_restarts_knows_how_much_has_come_since_the_backup(followed):
    before = followed.archive.log_bytes
    followed.fall()
    assert 0 < before / 2 < followed.archive.log_bytes <= before
    followed.back_up()
    assert followed.archive.log_bytes == 0


def test_a_stretch_ends_with_its_last_write_although_a_clock_was_ahead_before(followed):
    for step_ms in (3_600_000, -3_599_000):
        followed.replica.server.time_ms += step_ms
        followed.replica.run("set /a x")
    followed.add_log()
    assert stretches_in(followed.archive.folder)[0].until_ms == followed.now_ms


def test_the_last_zxid_of_an_ensemble_counts_its_configurations(followed):
    followed.replica.server.machine.change((1, 2))
    followed.add_log()
    files = ArchiveFiles(followed.archive.folder)
    last = replaying._last_zxid(files, followed.archive.newest)
    assert last == followed.replica.server.machine.zxid


def test_a_finished_log_that_lacks_one_byte_is_damaged_and_not_torn(followed):
    followed.fall()
    os.truncate(log := max(followed.archive.folder.glob("*.log")), log.stat().st_size - 1)
    assert "is cut off" in str(stretches_in(followed.archive.folder)[0].loss)


def test_a_backup_that_only_lacks_a_permission_is_not_damaged(tmp_path):
    denied = PermissionError(errno.EACCES, "denied")
    assert unreadable(tmp_path / "1.log", denied).fault == "cannot be read: denied"
    with pytest.raises(PermissionError):
        unreadable(tmp_path / "1.backup", denied)


def test_unchanged_files_are_reread_one_at_a_time(followed):
    for _ in range(3):
        followed.back_up()
    scrub, later_s = archive_scrub.ArchiveScrub(followed.archive.folder), 86_400
    scrub.look(0)
    for looks in (1, 2):
        scrub.look(later_s)
        reread = sum(each.read_s == later_s for each in scrub._read.values())
        assert reread == archive_scrub.NEWEST_LOGS + looks


def test_an_older_log_that_has_grown_is_reread_at_once(followed):
    for _ in range(archive_scrub.NEWEST_LOGS):
        followed.back_up()
    scrub = archive_scrub.ArchiveScrub(followed.archive.folder)
    oldest = min(followed.archive.folder.glob("*.log"))
    assert scrub.look(0) == []
    scrub._read[oldest] = attrs.evolve(scrub._read[oldest], changed_ns=0)  # ctime is coarse
    oldest.write_bytes(oldest.read_bytes() + b"x" * 100)
    assert [each.path for each in scrub.look(0)] == [oldest]


def test_only_the_last_rehearsal_is_noted_even_if_the_clock_was_ahead_before(tmp_path):
    for now_s in (2000, 1000):
        note_rehearsal(tmp_path, now_s)
    assert rehearsed_s(tmp_path) == 1000


def test_a_full_log_file_is_followed_by_another(followed, monkeypatch):
    monkeypatch.setattr(archiving, "FILE_BYTES", 1)
    monkeypatch.setattr(replaying, "FLUSHED_BYTES", 1)
    before = len(ArchiveFiles(followed.archive.folder).logs)
    for value in (6, 7, 8):
        followed.replica.run(f"set /a {value}")
        followed.add_log()
        followed.add_log()  # nothing new: no file begins
    assert len(ArchiveFiles(followed.archive.folder).logs) == before + 2
    assert followed.at() == "8"


def test_an_archive_whose_only_backup_is_damaged_names_it(followed):
    [only] = followed.archive.folder.glob("*.backup")
    only.write_bytes(b"rotten")
    followed.fall()
    assert followed.archive.loss.path == only
    with pytest.raises(LossError, match=only.name):
        followed.at()
    followed.archive.set_aside(followed.archive.loss)
    assert only.with_suffix(".backup.damaged").read_bytes() == b"rotten"


def test_a_dropped_backup_takes_only_its_own_logs_along(followed):
    for value in (6, 7):
        followed.back_up()
        followed.replica.run(f"set /a {value}")
        followed.add_log()
    first, middle, last = backups_in(followed.archive.folder)
    followed.archive.drop(middle.number)
    assert backups_in(followed.archive.folder) == [first, last]
    assert (followed.at(zxid=middle.summary.zxid), followed.at()) == ("5", "7")


def test_the_largest_receipt_of_a_log_counts(followed):
    """A copy by rsync keeps the receipt of the log's beginning, whose name may sort last."""
    followed.fall()
    log = max(followed.archive.folder.glob("*.log"))
    for size in (12, 99):
        log.with_name(f"{log.name}.has-{size}").touch()
    assert ArchiveFiles(log.parent).logs[int(log.stem)] == log.stat().st_size


def test_files_that_are_removed_as_too_old_during_a_scrub_are_not_missed(followed):
    followed.back_up()
    scrub = archive_scrub.ArchiveScrub(followed.archive.folder)
    assert scrub.look(0, lambda _done, _all: followed.archive.keep(1)) == []


def test_a_long_replay_does_not_keep_all_changes_in_memory(followed, monkeypatch):
    def measured(state, *arguments):
        sizes.append(state._tree.overlay_bytes)
        apply(state, *arguments)

    sizes, apply = [], AppliedState.apply
    monkeypatch.setattr(replaying, "FLUSHED_BYTES", 1)
    monkeypatch.setattr(AppliedState, "apply", measured)
    assert (followed.at(), sizes) == ("5", [0] * 5)


def test_files_that_are_removed_as_too_old_during_a_check_are_no_loss(followed, monkeypatch):
    def after_a_removal(*arguments):
        followed.archive.keep(1)
        return trail(*arguments)

    followed.back_up()
    trail = archiving.Trail
    monkeypatch.setattr(archiving, "Trail", after_a_removal)
    [stretch] = stretches_in(followed.archive.folder)
    assert (stretch.since, stretch.loss) == (followed.archive.newest, None)


def test_a_batch_with_a_gap_is_refused_as_a_whole(followed):
    followed.replica.run("set /a 6; set /a 7; set /a 8")
    with pytest.raises(GapError):
        followed.archive.append(0, followed.new_entries[::2])
    followed.add_log()
    assert followed.at() == "8"


def test_a_backup_that_was_set_aside_is_removed_with_its_log(followed):
    [oldest] = followed.archive.folder.glob("*.backup")
    followed.archive.set_aside(unreadable(oldest, OSError(errno.EIO, "EIO")))
    followed.back_up()
    followed.archive.keep(1)
    assert not list(oldest.parent.glob(f"{oldest.stem}.*"))


def test_only_its_user_can_read_an_archive(followed):
    folder = followed.archive.folder
    assert {path.stat().st_mode & 0o077 for path in (folder, *folder.iterdir())} == {0}


@pytest.mark.parametrize("code", [errno.EIO, errno.EBADMSG])
def test_a_backup_that_the_disk_cannot_read_is_damaged(tmp_path, code):
    assert unreadable(tmp_path / "1.backup", OSError(code, "bad")).fault == "cannot be read: bad"


def test_a_log_that_keeps_growing_is_reread_and_its_damage_is_reported_once(followed):
    log = max(followed.archive.folder.glob("*.log"))
    scrub, found = archive_scrub.ArchiveScrub(log.parent), []
    assert scrub.look(0) == []
    log.write_bytes(b"?" + log.read_bytes()[1:])
    for now_s in (60, 120):
        followed.replica.run("set /a more")
        followed.add_log()
        found.append([each.path for each in scrub.look(now_s)])
    assert found == [[log], []]


def test_the_end_of_the_entries_before_a_later_backup_is_not_the_newest_state(followed):
    followed.back_up()
    with followed.archive.backup() as file:
        file.writelines(Backup.begin(followed.replica.storage.tree, TIME_MS + 9000))
    founding = NewEnsemble(1, config(followed.path).members, None)
    for time_ms, is_newest in ((TIME_MS + 8000, False), (None, True)):
        wanted, data = WantedState(time_ms=time_ms), followed.path / str(time_ms)
        replay = replaying.restore_moment(followed.archive.folder, wanted, data, founding, max)
        assert replay.is_at_end == is_newest
