"""The folder of `coord backup --follow`: writing it, repairing it, and removing old files."""

import errno
import os
from functools import partial

import pytest
from click.testing import CliRunner

from coord.cli.data.backup import backup
from coord.server.backups import followed_backup as archiving
from coord.server.backups import replay as replaying
from coord.server.backups.followed_backup import (
    FollowedBackupError,
    FollowedWriter,
    GapError,
    backups_in,
    stretches_in,
)
from coord.server.backups.followed_files import FollowedFiles, unreadable
from coord.server.backups.replay import LossError
from tests.backups.followed import followed
from tests.operations.server import SETTINGS, TIME_MS

__all__ = ["followed"]


@pytest.mark.parametrize("zeros", [0, 99])
def test_a_follower_goes_on_after_a_crash_in_the_middle_of_a_record(followed, zeros):
    """A followed backup can be continued after its writer has crashed in the middle of a record.

    The last record may be cut off, or a power cut may have left zeros in its place.
    """
    log = max(followed.writer.folder.glob("*.log"))
    before = log.read_bytes()
    followed.replica.run("set /a 6")
    followed.add_log()
    log.write_bytes(before + bytes(zeros) if zeros else log.read_bytes()[:-3])
    (followed.writer.folder / ".0000000009.backup.half").write_bytes(b"half")
    followed.fall()
    assert followed.at() == "5"
    followed.replica.run("set /a 7")
    followed.add_log()
    assert followed.at() == "7"
    assert not list(followed.writer.folder.glob(".*"))


def test_after_missing_entries_the_log_goes_on_only_behind_a_new_backup(followed):
    last = followed.replica.server.machine.zxid
    followed.replica.run("wait 1000; set /a 6; set /a 7")
    with pytest.raises(GapError):
        followed.writer.append(0, followed.new_entries[1:])
    with pytest.raises(GapError, match="no backup of this ensemble"):
        followed.writer.append(99, followed.new_entries)
    followed.replica.run("wait 1000")
    followed.back_up()
    followed.writer.go_on_after_newest()
    followed.replica.run("wait 1000; set /a 8")
    followed.add_log()
    assert followed.at(zxid=last) == "5"
    assert followed.at() == "8"
    assert [s.until_ms - TIME_MS for s in stretches_in(followed.writer.folder)] == [5000, 8000]
    for moment in ({"zxid": last + 1}, {"time_ms": TIME_MS + 6500}):
        with pytest.raises(FollowedBackupError, match="lacks the writes"):
            followed.at(**moment)
    log = max(followed.writer.folder.glob("*.log"))
    # Empty or remove the file, as log rotation would do to a text log.
    for rotate in (partial(log.write_bytes, b""), log.unlink):
        rotate()
        with pytest.raises(GapError, match="removed"):
            followed.add_log()


def test_a_bounded_number_of_backups_is_kept_with_the_log_since_the_oldest(followed):
    for value in range(6, 9):
        followed.back_up()
        followed.replica.run(f"set /a {value}")
        followed.add_log()
    followed.writer.keep(2)
    numbers = [backup.number for backup in backups_in(followed.writer.folder)]
    assert len(numbers) == 2
    names = {path.name for path in followed.writer.folder.iterdir()}
    assert {int(name[:10]) for name in names} == set(numbers)
    assert len(names) == 8, "two backups, their logs, and a receipt of each"
    assert followed.at(zxid=followed.replica.server.machine.zxid - 1) == "7"


def test_a_folder_has_one_writer_and_is_no_copy_of_one_that_was_begun_before(followed):
    """A backup folder refuses a second writer, and numbers its files from the current time on.

    If a new folder repeated an earlier folder's file names, a tool that copies both to one place
    would overwrite the earlier files.
    """
    assert followed.writer.newest.number > followed.path.stat().st_ctime - 1
    with pytest.raises(FollowedBackupError, match="another process"):
        FollowedWriter(followed.writer.folder)


def test_the_key_of_session_passwords_is_not_stored(followed):
    followed.replica.server.machine.change(ids=(1, 2, 3, 4))
    followed.add_log()
    assert followed.at() == "5"
    for path in followed.writer.folder.iterdir():
        assert SETTINGS.password_key not in path.read_bytes()


def test_a_damaged_backup_does_not_keep_the_writer_from_going_on(followed):
    followed.back_up()
    damaged = max(followed.writer.folder.glob("*.backup"))
    damaged.write_bytes(damaged.read_bytes()[:300])
    followed.fall()
    followed.replica.run("wait 1000; set /a 6")
    followed.add_log()
    assert followed.at() == "6"
    damaged.unlink()
    assert followed.at() == "6"


def test_a_damaged_older_log_is_reported_and_repaired_by_the_writer(followed):
    """A damaged log file in the backup folder fails `coord backup check` until it is repaired.

    The damaged file is not the newest one. A restarted writer of the backup goes back to the
    damage, and stores the entries from there on again.
    """
    log = max(followed.writer.folder.glob("*.log"))
    followed.fall()
    followed.replica.run("wait 1000; set /a 6")
    followed.add_log()
    data = bytearray(log.read_bytes())
    data[len(data) // 2] ^= 1
    log.write_bytes(data)
    for moment in ({}, {"time_ms": TIME_MS + 6000}):
        with pytest.raises(FollowedBackupError, match="--zxid 0x"):
            followed.at(**moment)
    check = partial(CliRunner().invoke, backup, ["check", str(followed.writer.folder)])
    assert check().exit_code == 1
    assert f"{log} is damaged at byte" in check().output
    followed.fall()
    followed.add_log()
    assert followed.at() == "6"
    assert check().exit_code == 0


def test_a_follower_that_restarts_knows_how_much_has_come_since_the_backup(followed):
    before = followed.writer.log_bytes
    followed.fall()
    assert 0 < before / 2 < followed.writer.log_bytes <= before
    followed.back_up()
    assert followed.writer.log_bytes == 0


def test_a_finished_log_that_lacks_one_byte_is_damaged_and_not_torn(followed):
    followed.fall()
    os.truncate(log := max(followed.writer.folder.glob("*.log")), log.stat().st_size - 1)
    assert "is cut off" in str(stretches_in(followed.writer.folder)[0].loss)


def test_a_backup_that_only_lacks_a_permission_is_not_damaged(tmp_path):
    denied = PermissionError(errno.EACCES, "denied")
    assert unreadable(tmp_path / "1.log", denied).fault == "cannot be read: denied"
    with pytest.raises(PermissionError):
        unreadable(tmp_path / "1.backup", denied)


def test_a_full_log_file_is_followed_by_another(followed, monkeypatch):
    monkeypatch.setattr(archiving, "FILE_BYTES", 1)
    monkeypatch.setattr(replaying, "FLUSHED_BYTES", 1)
    before = len(FollowedFiles(followed.writer.folder).logs)
    for value in (6, 7, 8):
        followed.replica.run(f"set /a {value}")
        followed.add_log()
        followed.add_log()  # nothing new: no file begins
    assert len(FollowedFiles(followed.writer.folder).logs) == before + 2
    assert followed.at() == "8"


def test_an_archive_whose_only_backup_is_damaged_names_it(followed):
    [only] = followed.writer.folder.glob("*.backup")
    only.write_bytes(b"rotten")
    followed.fall()
    assert followed.writer.loss.path == only
    with pytest.raises(LossError, match=only.name):
        followed.at()
    followed.writer.set_aside(followed.writer.loss)
    assert only.with_suffix(".backup.damaged").read_bytes() == b"rotten"


def test_a_dropped_backup_takes_only_its_own_logs_along(followed):
    for value in (6, 7):
        followed.back_up()
        followed.replica.run(f"set /a {value}")
        followed.add_log()
    first, middle, last = backups_in(followed.writer.folder)
    followed.writer.drop(middle.number)
    assert backups_in(followed.writer.folder) == [first, last]
    assert (followed.at(zxid=middle.summary.zxid), followed.at()) == ("5", "7")


def test_the_largest_receipt_of_a_log_counts(followed):
    """If a log file has several receipts, the largest size counts, whichever name sorts last.

    A log's receipt is an empty file whose name says how many bytes the log has at least. A copy by
    rsync can keep the receipt from the log's beginning, which the backup's writer has removed.
    """
    followed.fall()
    log = max(followed.writer.folder.glob("*.log"))
    for size in (12, 99):
        log.with_name(f"{log.name}.has-{size}").touch()
    assert FollowedFiles(log.parent).logs[int(log.stem)] == log.stat().st_size


def test_files_that_are_removed_as_too_old_during_a_check_are_no_loss(followed, monkeypatch):
    def after_a_removal(*arguments):
        followed.writer.keep(1)
        return trail(*arguments)

    followed.back_up()
    trail = archiving.Trail
    monkeypatch.setattr(archiving, "Trail", after_a_removal)
    [stretch] = stretches_in(followed.writer.folder)
    assert (stretch.since, stretch.loss) == (followed.writer.newest, None)


def test_a_batch_with_a_gap_is_refused_as_a_whole(followed):
    followed.replica.run("set /a 6; set /a 7; set /a 8")
    with pytest.raises(GapError):
        followed.writer.append(0, followed.new_entries[::2])
    followed.add_log()
    assert followed.at() == "8"


def test_a_backup_that_was_set_aside_is_removed_with_its_log(followed):
    [oldest] = followed.writer.folder.glob("*.backup")
    followed.writer.set_aside(unreadable(oldest, OSError(errno.EIO, "EIO")))
    followed.back_up()
    followed.writer.keep(1)
    assert not list(oldest.parent.glob(f"{oldest.stem}.*"))


def test_only_its_user_can_read_an_archive(followed):
    folder = followed.writer.folder
    assert {path.stat().st_mode & 0o077 for path in (folder, *folder.iterdir())} == {0}


@pytest.mark.parametrize("code", [errno.EIO, errno.EBADMSG])
def test_a_backup_that_the_disk_cannot_read_is_damaged(tmp_path, code):
    assert unreadable(tmp_path / "1.backup", OSError(code, "bad")).fault == "cannot be read: bad"


def test_a_sealed_log_that_is_removed_is_missed_at_once(followed):
    followed.writer.seal()
    max(followed.writer.folder.glob("*.log")).unlink()
    with pytest.raises(GapError):
        followed.add_log()


def test_pruning_lists_the_folder_as_often_for_many_logs_as_for_few(followed, monkeypatch):
    listings = []
    for name in ("listdir", "scandir"):
        call = getattr(os, name)
        monkeypatch.setattr(os, name, lambda path, c=call: listings.append(path) or c(path))
    counts = []
    for logs in (1, 20):
        for _ in range(logs):
            followed.writer.seal()
            followed.replica.run("set /a more")
            followed.add_log()
        followed.back_up()
        listings.clear()
        followed.writer.keep(1)
        counts.append(len(listings))
    assert counts[0] == counts[1]
    assert len([*followed.writer.folder.glob("*.log")]) == 1
