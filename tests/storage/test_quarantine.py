"""Which data folders a quarantine applies to, and what lifts it.

A quarantine keeps a replica from starting after a peer has shown that its folder is an older copy,
or that its ensemble was replaced.
"""

import errno
import io
import os
import shutil
from contextlib import closing

import attrs
import pytest

from coord.server.backups.offline import stopped_backup
from coord.server.backups.restore import NewEnsemble, Rescue, restore
from coord.server.storage.quarantine import LIFT, Cause, impose, new_key, quarantines, records_in
from coord.server.storage.storage import Storage
from tests.backups.restores import config, survivor
from tests.storage.samples import persist

__all__ = ["survivor"]
SEEN = "replica 2 at 10.0.0.2 knew better"
KEY = "00000000000000ab-1"

for_each_cause = pytest.mark.parametrize("cause", Cause)


def causes(folder):
    return [each.cause for each in quarantines(folder)]


def promise(folder, *, as_frame=False):
    """Store the promise of a later epoch in the folder's log, which makes the log newer."""
    with closing(Storage.open(folder, 1)) as storage:
        if as_frame:
            storage.write_ahead()
            storage.log.write([])  # the first write is a transaction; only later ones can be frames
        hard = storage.log.hard
        storage.log.write([persist(hard=attrs.evolve(hard, promised=hard.promised + (1 << 16)))])


def backup_of(folder):
    with stopped_backup(folder, print) as backup:
        return b"".join(backup)


@for_each_cause
@pytest.mark.parametrize("as_frame", [False, True])
def test_commands_read_a_quarantined_folder_and_leave_it_quarantined(survivor, cause, as_frame):
    promise(survivor, as_frame=as_frame)
    said = impose(survivor, cause, SEEN, KEY)
    assert backup_of(survivor)
    Rescue(survivor).close()
    assert [each.explained for each in quarantines(survivor)] == [said]
    assert SEEN in said


@for_each_cause
def test_a_rescue_ends_the_quarantine_except_for_the_old_data_that_it_keeps(survivor, cause):
    impose(survivor, cause, SEEN, KEY)
    with closing(Rescue(survivor)) as found:
        kept = found.carry_out()
    assert (records_in(survivor), causes(kept)) == ([], [cause])


def test_a_restore_ends_the_quarantine_of_a_copy_that_holds_no_entry(survivor, tmp_path):
    new = config(tmp_path)
    Storage.open(new.data_dir, 1).close()
    impose(new.data_dir, Cause.OLDER_COPY, SEEN)
    restore(new.data_dir, io.BytesIO(backup_of(survivor)), NewEnsemble(1, new.members, None), print)
    assert records_in(new.data_dir) == []


@pytest.mark.parametrize("as_frame", [False, True])
def test_newer_files_over_the_quarantined_ones_are_free_but_older_ones_are_not(
    survivor, tmp_path, as_frame
):
    older = shutil.copytree(survivor, tmp_path / "older")
    promise(survivor)
    newer = shutil.copytree(survivor, tmp_path / "newer")
    promise(newer, as_frame=as_frame)
    impose(survivor, Cause.OLDER_COPY, SEEN)
    for files, left in ((newer, []), (older, [Cause.OLDER_COPY])):
        shutil.copytree(files, survivor, dirs_exist_ok=True)
        assert causes(survivor) == left


def test_the_files_of_another_disk_are_free(survivor, tmp_path):
    other = tmp_path / "other"
    Storage.open(other, 1).close()
    for folder, cause in zip((survivor, other), Cause, strict=True):
        impose(folder, cause, SEEN, KEY)
    shutil.copy(Cause.OLDER_COPY.file_in(survivor), other / "log")
    shutil.copy(Cause.REPLACED.file_in(other), survivor / "log")
    assert (causes(survivor), causes(other)) == ([Cause.OLDER_COPY], [Cause.REPLACED])


def test_a_log_that_cannot_be_read_stays_quarantined(survivor):
    impose(survivor, Cause.OLDER_COPY, SEEN)
    for content in (bytes(10_000), b"short", b""):
        (survivor / "log/data.mdb").write_bytes(content)
        assert causes(survivor) == [Cause.OLDER_COPY]


@for_each_cause
def test_a_torn_damaged_or_unreadable_record_still_quarantines(survivor, cause):
    impose(survivor, cause, SEEN, KEY)
    file = cause.file_in(survivor)
    whole = file.read_bytes()
    for content in (b"", whole[:40], whole.replace(b'"log": [', b'"log":[1'), None):
        file.unlink()
        file.mkdir() if content is None else file.write_bytes(content)
        [found] = quarantines(survivor)
        assert "is damaged or unreadable" in found.explained
        assert found.is_lifted({LIFT: found.key}) == (cause is Cause.REPLACED)
        assert not found.is_lifted({LIFT: KEY})


def test_the_record_and_its_folder_are_flushed(survivor, monkeypatch):
    flushed = []
    for module in ("quarantine", "lmdb_environment"):
        monkeypatch.setattr(
            f"coord.server.storage.{module}.flush_file", lambda file: flushed.append(os.fstat(file))
        )
    impose(survivor, Cause.OLDER_COPY, SEEN)
    file = Cause.OLDER_COPY.file_in(survivor)
    expected = [(each.stat().st_ino, each.stat().st_size) for each in (file, file.parent)]
    assert [(each.st_ino, each.st_size) for each in flushed] == expected


def test_a_record_that_finds_no_room_is_reported(survivor, monkeypatch):
    def full(_descriptor):
        raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))

    monkeypatch.setattr("coord.server.storage.quarantine.flush_file", full)
    said = impose(survivor, Cause.OLDER_COPY, SEEN)
    assert "could not be recorded" in said
    assert os.strerror(errno.ENOSPC) in said


@for_each_cause
def test_only_its_key_lifts_a_quarantine_and_nothing_lifts_that_of_an_older_copy(survivor, cause):
    can_be_lifted = cause is Cause.REPLACED
    assert (f"{LIFT}={KEY} " in impose(survivor, cause, SEEN, KEY)) == can_be_lifted
    [found] = quarantines(survivor)
    for value in (KEY, f"other, {KEY}\n"):
        assert found.is_lifted({LIFT: value}) == can_be_lifted
    for value in ("", "1", "true", "*", KEY[:-2], f"{KEY}0"):
        assert not found.is_lifted({LIFT: value})


def test_a_key_names_the_later_ensemble_and_is_never_one_that_is_already_set():
    assert new_key(0xAB, {}) == new_key(0xAB, {LIFT: f"{new_key(0xAC, {})},x-,-"}) == KEY
    second = new_key(0xAB, {LIFT: KEY})
    third = new_key(0xAB, {LIFT: second})
    assert len({KEY, second, third, new_key(0xAC, {}), new_key(0, {}), new_key(0, {})}) == 6


def test_the_operator_first_checks_whether_the_later_ensemble_has_replaced_this_one(survivor):
    said = impose(survivor, Cause.REPLACED, SEEN, KEY)
    steps = ["check whether", "unrelated", "separate the addresses", KEY, "Only if", "empty the"]
    assert sorted(steps, key=said.index) == steps
