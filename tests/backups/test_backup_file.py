"""Backups: the file, and the ensemble that begins with it."""

import io
import json
import os
import shutil
from contextlib import closing
from zlib import crc32

import attrs
import pytest

from coord.backups.backup_file import Backup, BackupError, BackupReader, read, without_key
from coord.backups.followed_backup import ArchiveWriter
from coord.backups.offline import stopped_backup
from coord.backups.rehearsal import rehearse_file
from coord.backups.restore import NewEnsemble, Rescue, restore
from coord.config import structure
from coord.consensus.configuration import Configuration, MemberRole
from coord.consensus.log import ORIGIN, EntryKind, make_entry
from coord.operations.machine import StateMachine
from coord.operations.sessions import AttachRequest
from coord.state.passwords import digest_id
from coord.state.store import Table
from coord.state.tree import STATE_KEY, recompute_digest
from coord.storage import snapshots
from coord.storage.errors import DamagedEntry, DamagedLog, DamagedTree, DataFolderError
from coord.storage.lmdb_environment import whole_file
from coord.storage.storage import Storage
from coord.wire.errors import SessionExpired
from tests.operations.server import SETTINGS, TIME_MS
from tests.state.trees import damaged
from tests.storage.samples import everything, persist, spoil
from tests.storage.survivors import ALL_KINDS, StoredReplica, StoredShell


@pytest.fixture
def replica(tmp_path):
    made = StoredReplica(tmp_path / "old")
    made.run(ALL_KINDS.replace("\n", ";").strip(";"))
    made.flush()
    yield made
    made.storage.close()


@pytest.fixture
def backup(replica, monkeypatch):
    monkeypatch.setattr(snapshots, "CHUNK_BYTES", 1000)
    return b"".join(Backup.begin(replica.storage.tree, TIME_MS))


def config(tmp_path, number=1, **more):
    places = [{"id": i, "peer": f"host{i}:2888", "client": f"host{i}:2181"} for i in (1, 2, 3)]
    return structure({"id": number, "data_dir": str(tmp_path / "new"), "replicas": places, **more})


def restored(tmp_path, backup):
    new = config(tmp_path)
    restore(new.data_dir, io.BytesIO(backup), NewEnsemble(new.id, new.members, None), print)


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
        # Sessions are over, and with them their ephemeral znodes: one of three children.
        ("exists /mine", "-101"),
        ("ls /app", "job-0000000001"),
        ("create:2 /app/job- x", "/app/job-0000000003"),
        ("delete /box/in; reap", "/box"),
        ("wait 60001; reap", "/fading"),
    ],
)
def test_the_state_goes_on_where_it_was(new, requests, answer):
    assert new.run(requests) == answer


def test_a_password_of_the_old_ensemble_opens_no_session_of_the_new_one(replica, new):
    # Ids are given again: that one of the old ensemble began after the backup.
    old, own = replica.connection(3), new.connection(1)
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


def whole(data):
    return list(read(io.BytesIO(data)))


@pytest.mark.skipif(os.geteuid() != 0, reason="only root can give files away")
def test_what_root_makes_in_a_folder_belongs_to_the_owner_of_that(backup, tmp_path):
    folder, archive = tmp_path / "new", tmp_path / "archive"
    for path in (folder, archive):
        path.mkdir()
        os.chown(path, 1234, 1234)
    writer = ArchiveWriter(archive)
    with writer.backup() as file:
        file.write(backup)
    writer.close()
    assert {path.stat().st_uid for path in archive.iterdir()} == {1234}
    restored(tmp_path, backup)
    assert {path.stat().st_uid for path in folder.rglob("*")} == {1234}
    rescue = Rescue(folder)
    rescue.carry_out()
    rescue.close()
    assert {path.stat().st_uid for path in folder.rglob("*")} == {1234}


def test_a_backup_that_is_cut_short_changed_or_goes_on_at_any_place_is_refused(backup):
    whole(backup)
    for each in damaged(backup):
        with pytest.raises(BackupError):
            whole(each)
    with pytest.raises(BackupError, match="after the end of the backup"):
        whole(backup + backup[-40:])


def test_a_file_of_something_else_and_one_of_a_newer_coord_are_named(backup):
    for other in (b"", b"PK\3\4 a zip file", b"\n" * 100, bytes(100)):
        with pytest.raises(BackupError, match="not begin as a backup of coord"):
            whole(other)
    with pytest.raises(BackupError, match="format 2, from a newer coord"):
        whole(backup.replace(b"coord backup 1 ", b"coord backup 2 ", 1))


@pytest.mark.parametrize("left", [0, 1])
def test_a_file_has_its_name_only_when_it_is_whole(tmp_path, monkeypatch, left):
    if left:  # where the file system, as that of a share, knows no files without a name
        monkeypatch.setattr(os, "O_TMPFILE", os.O_DIRECTORY)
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


@pytest.mark.parametrize(
    ("voters", "wrecked", "there", "told"),
    [
        ((1, 2, 3), "nothing", "app box empty fading later null secret zookeeper", 1),
        # What is on the disk of the only voter is committed, and was acknowledged.
        ((1,), "nothing", "app box empty fading last later newest null secret zookeeper", 0),
        ((1,), "data.mdb", "app box empty fading null secret zookeeper", 1),  # the tree has it
        ((1,), "all", "app box empty fading null secret zookeeper", 1),
        ((1,), "an entry", "app box empty fading later null secret zookeeper", 1),
    ],
)
def test_the_folder_of_a_stopped_replica_is_backed_up_as_far_as_it_is_committed(
    replica, tmp_path, voters, wrecked, there, told
):
    replica.server.machine.change(voters)
    replica.run("create /later x; create /last x; create /newest x")
    replica.storage.close()
    if wrecked == "an entry":
        spoil(tmp_path / "old", replica.server.machine.point.index - 1)
    elif wrecked == "all":
        shutil.rmtree(tmp_path / "old" / "log")
    else:
        (tmp_path / "old" / "log" / wrecked).write_bytes(b"?" * 9999)
    said = []
    with stopped_backup(tmp_path / "old", said.append) as pieces:
        restored(tmp_path, b"".join(pieces))
    storage = Storage.open(tmp_path / "new", 1)
    assert StoredShell(StateMachine(storage.tree)).run("ls /") == there
    assert len(said) == told
    storage.close()


def test_the_backup_of_a_log_that_is_half_mended_says_what_is_missing(replica, tmp_path):
    replica.run("create /1 x; create /2 x; create /3 x; create /4 x; create /5 x")
    log, place = replica.storage.log, replica.server.machine.point.index - 4
    mended = log.read(place, place, 0)
    replica.storage.close()
    spoil(tmp_path / "old", place)
    storage = Storage.open(tmp_path / "old", 1, may_lack_tree=True)
    storage.log.write([persist(*mended)])
    storage.close()
    said = []
    with stopped_backup(tmp_path / "old", said.append) as pieces:
        whole(b"".join(pieces))
    assert [f"entry {place + 1} of the log is damaged" in line for line in said] == [True]


def test_of_a_replica_that_was_just_founded_there_is_a_backup_if_it_is_the_only_one(tmp_path):
    """Its disk does not say yet that anything is committed."""
    for name, voters in (("alone", (1,)), ("old", (1, 2, 3))):
        StoredReplica(tmp_path / name, voters=voters).storage.close()
    with stopped_backup(tmp_path / "alone", print) as pieces:
        whole(b"".join(pieces))
    with (
        pytest.raises(DataFolderError, match="do not show that any write was committed"),
        stopped_backup(tmp_path / "old", print),
    ):
        pass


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


def test_a_restore_keeps_observers_and_lets_the_other_voters_catch_up(backup, tmp_path, start):
    *voters, last = config(tmp_path).members
    members = (*voters, attrs.evolve(last, role=MemberRole.OBSERVER))
    restore(tmp_path / "data", io.BytesIO(backup), NewEnsemble(1, members, None), print)
    roles = [each.role for each in Configuration.decode(start().configuration()).members]
    assert roles == [MemberRole.VOTER, MemberRole.LEARNER, MemberRole.OBSERVER]


def test_a_voter_that_was_adding_others_does_not_take_its_log_for_committed(tmp_path):
    replica = StoredReplica(tmp_path / "old", voters=(1,))
    replica.run("create /a x; create /b x")
    replica.server.machine.change((1, 2, 3))
    replica.run("create /unknown x")
    replica.storage.close()
    said = []
    with stopped_backup(tmp_path / "old", said.append) as pieces:
        assert b"unknown" not in b"".join(pieces)
    assert "are left out" in said[0]


def test_without_its_log_a_folder_with_two_trees_gives_no_backup(replica, tmp_path):
    replica.storage.close()
    shutil.copytree(tmp_path / "old" / "tree.1", tmp_path / "old" / "tree.2")
    shutil.rmtree(tmp_path / "old" / "log")
    with pytest.raises(DamagedLog, match="No tree"), stopped_backup(tmp_path / "old", print):
        pass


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
    whole(b"".join(Backup.begin(replica.storage.tree, TIME_MS, look=seen.append)))
    records = everything(replica.storage.tree)[0].values()
    assert sorted(each[:-4] for each in seen) == sorted(records)  # without their checksums


def test_without_its_log_a_tree_that_has_no_checkpoint_gives_no_backup(tmp_path):
    StoredReplica(tmp_path / "old").storage.close()
    shutil.rmtree(tmp_path / "old" / "log")
    with pytest.raises(DamagedLog, match="No tree"), stopped_backup(tmp_path / "old", print):
        pass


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


def test_a_rehearsal_finds_a_znode_that_no_parent_lists(replica, tmp_path, monkeypatch):
    monkeypatch.setenv("TMPDIR", str(tmp_path))
    tree = replica.server.machine._tree
    tree.place(b"/nobody/orphan", tree.node(b"/app"))
    tree.save()
    replica.flush()
    backup = b"".join(Backup.begin(replica.storage.tree, TIME_MS))
    with pytest.raises(DamagedTree, match="do not match the backup's digest"):
        rehearse_file(io.BytesIO(backup), print)


def test_a_folder_whose_first_entry_is_damaged_is_not_called_empty(tmp_path):
    StoredReplica(tmp_path / "old").storage.close()
    spoil(tmp_path / "old", 1)
    with pytest.raises(DamagedEntry, match="entry 1"), stopped_backup(tmp_path / "old", print):
        pass


def restored_settings(tmp_path, stored, script="sync /", **founding):
    """Back a replica up and restore it; return the new settings and the warnings."""
    old, warnings = StoredReplica(tmp_path / "old", stored), []
    old.run(script)
    old.flush()
    file = io.BytesIO(b"".join(Backup.begin(old.storage.tree, TIME_MS)))
    old.storage.close()
    new = NewEnsemble(1, config(tmp_path).members, **{"super_digest": None} | founding)
    restore(tmp_path / "new", file, new, print, warn=warnings.append)
    with closing(Storage.open(tmp_path / "new", 1)) as storage:
        return StateMachine(storage.tree).settings, warnings


@pytest.mark.parametrize(
    ("has_ttl", "founding", "wanted"),
    [
        (True, {}, (SETTINGS.super_digest, True, ("MD5",))),
        (False, {}, (SETTINGS.super_digest, False, ("MD5",))),
        (
            False,
            {"super_digest": "new:hash", "ttl": True, "digest_algorithms": ("SHA-256",)},
            ("new:hash", True, ("SHA-256",)),
        ),
    ],
)
def test_a_restore_keeps_the_settings_that_it_does_not_name(tmp_path, has_ttl, founding, wanted):
    stored = attrs.evolve(SETTINGS, ttl_nodes=has_ttl).with_digest_algorithms(("MD5",))
    settings, warnings = restored_settings(tmp_path, stored, **founding)
    assert (settings.super_digest, settings.ttl_nodes, settings.digest_algorithms) == wanted
    assert (settings.path_key, len(settings.password_key), warnings) == (stored.path_key, 32, [])


@pytest.mark.parametrize(
    ("named", "advice"),
    [((), ""), (("MD5", "SHA-256"), ""), (("SHA3-256",), "SHA3-256,SHA-256`")],
)
def test_a_restore_warns_if_its_passwords_need_another_algorithm(tmp_path, named, advice):
    script = f"create /a x digest:{digest_id(b'ann:secret', 'SHA-256')}:31"
    stored = SETTINGS.with_digest_algorithms(("SHA-256",))
    _, warnings = restored_settings(tmp_path, stored, script, digest_algorithms=named)
    assert [each.split()[-1] for each in warnings] == advice.split()


def test_a_backup_whose_format_is_no_number_is_damaged(backup):
    with pytest.raises(BackupError, match="the header, is damaged"):
        whole(backup.replace(b" 1 ", b" ? ", 1))


def test_a_field_that_a_later_release_adds_to_the_summary_is_ignored(backup):
    line, _, rest = backup.partition(b"\n")
    text = json.dumps(json.loads(line.split(b" ", 4)[-1]) | {"later": 1}).encode()
    newer = b"coord backup 1 %08x %s\n%s" % (crc32(text), text, rest)
    assert whole(newer)[0][0].summary == whole(backup)[0][0].summary
