"""Restoring a folder of `coord backup --follow` to a zxid or a time.

The tests include moments that the folder lacks, wrong clocks, and a folder with two ensembles.
"""

import io
from contextlib import closing

import attrs
import pytest

from coord.base import jute
from coord.base.wire.numbers import OpCode
from coord.base.wire.requests import SetDataRequest
from coord.core.consensus.configuration import Configuration
from coord.core.consensus.log import EntryKind, make_entry
from coord.core.operations import batch
from coord.core.operations.context import SILENCE
from coord.core.operations.machine import StateMachine
from coord.core.operations.slices import Budget
from coord.server.backups import replay as replaying
from coord.server.backups.backup_file import Backup
from coord.server.backups.catch_up import AppliedState
from coord.server.backups.followed_backup import FollowedBackupError, stretches_in
from coord.server.backups.followed_files import FollowedFiles
from coord.server.backups.replay import Replay, WantedState
from coord.server.backups.restore import NewEnsemble, restore
from coord.server.storage.storage import Storage
from tests.backups.followed import followed
from tests.backups.restores import config
from tests.operations.server import TIME_MS
from tests.storage.survivors import StoredReplica

__all__ = ["followed"]


def test_the_state_after_every_operation_and_at_every_time_can_be_restored(followed):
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


def test_an_entry_with_many_operations_is_cut_at_the_requested_zxid(followed):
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


def test_a_missing_moment_is_refused_and_the_folder_stays_empty(followed):
    newest = followed.replica.server.machine.zxid
    with pytest.raises(
        FollowedBackupError, match=f"between zxid 0x{newest:x} and 0x{newest + 1:x}"
    ):
        followed.at(zxid=newest + 1)
    with pytest.raises(FollowedBackupError, match="no state that is so old"):
        followed.at(zxid=1)
    assert followed.at() == "5"


def test_the_periods_of_a_restored_ensemble_are_listed_beside_those_of_the_old(followed):
    """One followed backup holds the logs of an ensemble and of its restored successor.

    It lists a restorable period for each. The new log begins shorter, and grows past the index at
    which the old one ended. Its entry at that index must not be checked against the old log's
    chained checksum.
    """
    folder, made = followed.writer.folder, config(followed.path)
    with min(folder.glob("*.backup")).open("rb") as file:
        restore(made.data_dir, file, NewEnsemble(1, made.members, None), lambda *_: None)
    restored = Storage.open(made.data_dir, 1)
    ensemble = Configuration.decode(restored.configuration()).ensemble
    with followed.writer.backup() as file:
        file.writelines(Backup.begin(restored.tree, TIME_MS + 9000))
    restored.close()
    operation = batch.encode_entry(TIME_MS + 9500, [])
    for kind, payload in [(EntryKind.EMPTY, b"")] * 8 + [(EntryKind.OPERATIONS, operation)]:
        entry = make_entry(followed.writer.position, 1 << 20, kind, payload)
        followed.writer.append(ensemble, [jute.encode(entry)])
    old, new = stretches_in(folder)
    assert old.until_ms == TIME_MS + 5000 < new.until_ms
    assert followed.writer.position.index == new.since.position.index + 9


def test_an_ensemble_that_was_founded_by_mistake_does_not_hide_the_old_one(followed):
    """A followed backup can still restore the old ensemble after an empty one has replaced it.

    The new ensemble counts its zxids anew, so one zxid can belong to both ensembles.
    """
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
    with pytest.raises(FollowedBackupError, match="more than one ensemble: add --at"):
        followed.at(zxid=both)
    assert followed.at(zxid=both, time_ms=TIME_MS + 5000) == "1"
    assert followed.at(zxid=both, time_ms=TIME_MS + 60_000) == "newer"
    with pytest.raises(
        FollowedBackupError, match=f"between zxid 0x{newest:x} and 0x{newest + 9:x}"
    ):
        followed.at(zxid=newest + 9)


def test_a_backup_by_a_clock_that_is_behind_is_not_taken_for_older(followed):
    """A restore to a given time skips a backup with later writes, even if a slow clock dated it.

    The leader's clock dates the writes, but a replica with another clock may take the backup. So a
    backup is never dated before its last write.
    """
    followed.replica.flush()
    with followed.writer.backup() as file:
        file.writelines(Backup.begin(followed.replica.storage.tree, TIME_MS + 1500))
    assert followed.at(time_ms=TIME_MS + 2999) == "2"


@pytest.mark.parametrize(("wrong_s", "wanted_s"), [(86_400, 6), (86_400, 7), (-86_400, 6)])
def test_a_restore_by_time_is_refused_where_a_clock_was_wrong(followed, wrong_s, wanted_s):
    for seconds, value in ((1 + wrong_s, 6), (1 - wrong_s, 7), (1, 8)):
        followed.replica.server.time_ms += 1000 * seconds
        followed.replica.run(f"set /a {value}")
    followed.add_log()
    with pytest.raises(FollowedBackupError, match="a replica's clock was wrong"):
        followed.at(time_ms=TIME_MS + 1000 * wanted_s)


@pytest.mark.parametrize("backed_up", [False, True])
def test_a_time_that_the_clock_showed_twice_is_refused_as_ambiguous(followed, backed_up):
    for value in range(6, 60):
        followed.replica.server.time_ms -= 20_000 * (value == 30)
        if value == 31 and backed_up:
            followed.back_up()
        followed.replica.run(f"wait 1000; set /a {value}")
    followed.add_log()
    assert [followed.at(time_ms=TIME_MS + 1000 * s) for s in (5, 39)] == ["5", "59"]
    for seconds in (12, 20, 27):
        with pytest.raises(FollowedBackupError, match="a replica's clock was wrong"):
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
        with followed.writer.backup() as file:
            file.writelines(Backup(summary, begun._export))
    replay = Replay(followed.writer.folder, WantedState(time_ms=TIME_MS + 9000))
    assert replay.summary == summary


def test_a_stretch_ends_with_its_last_write_although_a_clock_was_ahead_before(followed):
    for step_ms in (3_600_000, -3_599_000):
        followed.replica.server.time_ms += step_ms
        followed.replica.run("set /a x")
    followed.add_log()
    assert stretches_in(followed.writer.folder)[0].until_ms == followed.now_ms


def test_the_last_zxid_of_an_ensemble_counts_its_configurations(followed):
    followed.replica.server.machine.change((1, 2))
    followed.add_log()
    files = FollowedFiles(followed.writer.folder)
    last = replaying._last_zxid(files, followed.writer.newest)
    assert last == followed.replica.server.machine.zxid


def test_a_long_replay_does_not_keep_all_changes_in_memory(followed, monkeypatch):
    def measured(state, *arguments):
        sizes.append(state._tree.overlay_bytes)
        apply(state, *arguments)

    sizes, apply = [], AppliedState.apply
    monkeypatch.setattr(replaying, "FLUSHED_BYTES", 1)
    monkeypatch.setattr(AppliedState, "apply", measured)
    assert (followed.at(), sizes) == ("5", [0] * 5)


def test_the_end_of_the_entries_before_a_later_backup_is_not_the_newest_state(followed):
    followed.back_up()
    with followed.writer.backup() as file:
        file.writelines(Backup.begin(followed.replica.storage.tree, TIME_MS + 9000))
    founding = NewEnsemble(1, config(followed.path).members, None)
    for time_ms, is_newest in ((TIME_MS + 8000, False), (None, True)):
        wanted, data = WantedState(time_ms=time_ms), followed.path / str(time_ms)
        replay = replaying.restore_moment(followed.writer.folder, wanted, data, founding, max)
        assert replay.is_at_end == is_newest
