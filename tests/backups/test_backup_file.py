"""The backup file: its format and checks, and the state of an ensemble restored from it."""

import io
import json
import os
from zlib import crc32

import attrs
import pytest

from coord.base.wire.errors import SessionExpired
from coord.core.consensus.configuration import Configuration
from coord.core.consensus.log import ORIGIN, EntryKind, make_entry
from coord.core.operations.machine import StateMachine
from coord.core.operations.sessions import AttachRequest
from coord.core.state.store import Table
from coord.core.state.tree import STATE_KEY, recompute_digest
from coord.server.backups.backup_file import Backup, BackupError, BackupReader, read, without_key
from coord.server.backups.followed_backup import FollowedWriter
from coord.server.backups.restore import Rescue
from coord.server.storage import snapshots
from coord.server.storage.errors import DataFolderError
from coord.server.storage.lmdb_environment import whole_file
from coord.server.storage.storage import Storage
from tests.backups.restores import replica, restored, whole
from tests.operations.server import SETTINGS, TIME_MS
from tests.state.trees import damaged
from tests.storage.samples import everything
from tests.storage.survivors import StoredShell

__all__ = ["replica"]


@pytest.fixture
def backup(replica, monkeypatch):
    monkeypatch.setattr(snapshots, "CHUNK_BYTES", 1000)
    return b"".join(Backup.begin(replica.storage.tree, TIME_MS))


def test_a_backup_says_what_it_holds_and_has_the_digest_of_its_zxid(replica, backup):
    machine = replica.server.machine
    *_, (reading, _, _) = read(io.BytesIO(backup))
    summary = reading.summary
    assert reading.is_complete
    assert (summary.zxid, summary.znodes) == (machine.zxid, machine.node_count)
    assert int(summary.digest, 16) == machine.digest == recompute_digest(replica.storage.tree)


@pytest.fixture
def new(backup, tmp_path):
    restored(tmp_path, backup)
    storage = Storage.open(tmp_path / "new", 1)
    yield StoredShell(StateMachine(storage.tree))
    storage.close()


def test_znodes_are_restored_with_data_acl_and_stat(replica, new):
    for question in (
        *("get /app", "get /empty", "get /null", "get /app/job-0000000001", "get /box/in"),
        *("stat /app czxid,mzxid,ctime,mtime,version,aversion", "stat /fading mtime", "acl /app"),
    ):
        assert new.run(question) == replica.run(question)
        assert not new.run(question).startswith("-")


@pytest.mark.parametrize(
    ("requests", "answer"),
    [
        ("acl /secret", "digest:ann:x:31,world:anyone:1"),
        # A restore ends all sessions, and deletes their ephemeral znodes, such as /app/theirs.
        ("exists /mine", "-101"),
        ("ls /app", "job-0000000001"),
        ("create:2 /app/job- x", "/app/job-0000000003"),
        ("delete /box/in; reap", "/box"),
        ("wait 60001; reap", "/fading"),
    ],
)
def test_a_restored_state_goes_on_from_the_backups_counters(new, requests, answer):
    assert new.run(requests) == answer


def test_a_password_of_the_old_ensemble_opens_no_session_of_the_new_one(replica, new):
    # Session ids are reused: this session of the old ensemble began after the backup.
    old = replica.connection(3)
    own = new.connection(1)
    assert old.session_id == own.session_id
    with pytest.raises(SessionExpired):
        new.server.attach(AttachRequest(old.session_id, old.password, 4000))


def test_zxids_and_so_fencing_tokens_go_on_above_all_that_were_given(replica, new):
    for _ in range(50):
        replica.run("set /app later")
    assert int(new.run("create2 /token x").split()[1]) > int(replica.run("stat /app mzxid"))


def test_a_whole_backup_is_restored_into_an_empty_folder_and_nothing_else(backup, tmp_path):
    with pytest.raises(BackupError):
        restored(tmp_path, backup[:-1])
    assert [path.name for path in (tmp_path / "new").glob("tree.*")] == ["tree.1"]
    restored(tmp_path, backup)
    with pytest.raises(DataFolderError, match="is not empty"):
        restored(tmp_path, backup)


@pytest.mark.skipif(os.geteuid() != 0, reason="only root can give files away")
def test_files_that_root_creates_belong_to_the_folders_owner(backup, tmp_path):
    folder = tmp_path / "new"
    backup_writer = tmp_path / "archive"
    for path in (folder, backup_writer):
        path.mkdir()
        os.chown(path, 1234, 1234)
    writer = FollowedWriter(backup_writer)
    with writer.backup() as file:
        file.write(backup)
    writer.close()
    assert {path.stat().st_uid for path in backup_writer.iterdir()} == {1234}
    restored(tmp_path, backup)
    assert {path.stat().st_uid for path in folder.rglob("*")} == {1234}
    rescue = Rescue(folder)
    rescue.carry_out()
    rescue.close()
    assert {path.stat().st_uid for path in folder.rglob("*")} == {1234}


def test_a_truncated_changed_or_extended_backup_is_refused(backup):
    whole(backup)
    for each in damaged(backup):
        with pytest.raises(BackupError):
            whole(each)
    with pytest.raises(BackupError, match="after the end of the backup"):
        whole(backup + backup[-40:])


def test_a_foreign_file_and_a_backup_of_a_newer_coord_are_named(backup):
    for other in (b"", b"PK\3\4 a zip file", b"\n" * 100, bytes(100)):
        with pytest.raises(BackupError, match="not begin as a backup of coord"):
            whole(other)
    with pytest.raises(BackupError, match="format 2, from a newer coord"):
        whole(backup.replace(b"coord backup 1 ", b"coord backup 2 ", 1))


@pytest.mark.parametrize(("left", "has_flag"), [(0, True), (0, False), (1, True)])
def test_a_backup_file_gets_its_final_name_only_when_completely_written(
    tmp_path, monkeypatch, left, has_flag
):
    if not has_flag:  # some builds of Python lack os.O_TMPFILE
        monkeypatch.delattr(os, "O_TMPFILE", raising=False)
    if left:  # some file systems, such as network shares, have no unnamed files
        monkeypatch.setattr(os, "O_TMPFILE", os.O_DIRECTORY, raising=False)
    path = tmp_path / "backup"
    path.write_bytes(b"the one before")
    with pytest.raises(TypeError), whole_file(path, is_large=True) as file:
        file.writelines([b"half of", None])
    assert path.read_bytes() == b"the one before"
    with whole_file(path, is_large=True) as file:
        file.write(b"all of it")
        assert len(list(tmp_path.iterdir())) == 1 + left, "what remains if this process is killed"
    assert path.read_bytes() == b"all of it"
    assert path.stat().st_mode & 0o777 == 0o600
    assert list(tmp_path.iterdir()) == [path]


def test_the_key_of_sessions_does_not_leave_in_the_configuration_before_a_change(replica):
    replica.server.machine.change((1, 2))
    replica.flush()
    log = replica.storage.log
    [change] = log.read(log.last_index, log.last_index, 0)
    assert change.payload.count(SETTINGS.password_key) == 2
    assert SETTINGS.password_key not in without_key(change).payload
    assert SETTINGS.password_key not in b"".join(Backup.begin(replica.storage.tree, TIME_MS))


def test_a_backup_is_never_dated_before_its_last_write(replica):
    assert Backup.begin(replica.storage.tree, 5).summary.taken_ms == TIME_MS


def test_a_backup_whose_records_do_not_have_its_digest_is_refused(replica):
    begun = Backup.begin(replica.storage.tree, TIME_MS)
    pieces = Backup(attrs.evolve(begun.summary, digest="0" * 16), begun._export)
    assert not pieces.is_over
    *parts, end = pieces
    assert pieces.is_over
    reading = BackupReader()
    for part in parts:
        reading.take(part)
    with pytest.raises(BackupError, match=r"the digest \w+, but its header says 0{16}"):
        reading.take(end)


def test_a_backup_shows_each_znode_once_and_counts_one_with_a_hashed_name(replica):
    replica.run(f"create /{'n' * 600} x")
    replica.flush()
    seen = []
    whole(b"".join(Backup.begin(replica.storage.tree, TIME_MS, check_record=seen.append)))
    records = everything(replica.storage.tree)[0].values()
    assert sorted(each[:-4] for each in seen) == sorted(records)  # without their checksums


def test_the_entry_that_ends_a_change_leaves_as_an_empty_one(replica):
    before = Configuration.decode(replica.server.machine.configuration)
    entry = make_entry(ORIGIN, 1, EntryKind.CONFIGURATION, before.after(before, 2).encode())
    assert without_key(entry) == attrs.evolve(entry, kind=EntryKind.EMPTY, payload=b"")


def test_a_backup_whose_counters_rotted_in_memory_is_refused(replica):
    tree = replica.storage.tree
    row = tree.row(Table.META, STATE_KEY)
    tree.put_row(Table.META, STATE_KEY, row[:4] + b"\1" + row[5:])
    replica.flush()
    with pytest.raises(BackupError, match="counters is damaged"):
        list(read(io.BytesIO(b"".join(Backup.begin(tree, TIME_MS)))))


def test_a_backup_whose_format_is_no_number_is_damaged(backup):
    with pytest.raises(BackupError, match="the header, is damaged"):
        whole(backup.replace(b" 1 ", b" ? ", 1))


def test_a_field_that_a_later_release_adds_to_the_summary_is_ignored(backup):
    line, _, rest = backup.partition(b"\n")
    text = json.dumps(json.loads(line.split(b" ", 4)[-1]) | {"later": 1}).encode()
    newer = b"coord backup 1 %08x %s\n%s" % (crc32(text), text, rest)
    assert whole(newer)[0][0].summary == whole(backup)[0][0].summary
