"""When a replica refuses to start because both `log/ahead` and `log/flushed` are gone.

`log/ahead` holds the log's newest small writes (*frames*), and `log/flushed` records the last
flushed write. If both are gone, only the *stamp* shows that writes may be lost. It is a record in
the log's LMDB file, which says that frames may follow.
"""

import io
import random
import shutil
from collections import Counter
from contextlib import closing, suppress
from itertools import count

import pytest

from coord.server.backups.offline import stopped_backup
from coord.server.backups.restore import NewEnsemble, Rescue, restore
from coord.server.storage.errors import DamagedLog, StorageFailed
from coord.server.storage.lmdb_environment import Environment
from coord.server.storage.log_file import FLUSHED
from coord.server.storage.recovery import open_log
from coord.server.storage.storage import Storage
from coord.server.storage.write_ahead import AHEAD
from tests.simulation.device import Devices, needs_device
from tests.simulation.disk import Crash
from tests.storage.power_cuts import ending_with
from tests.storage.samples import files_up_to, history
from tests.storage.survivors import StoredReplica

ENTRIES = history(6)


def lose_both(folder):
    for name in (AHEAD, FLUSHED):
        (folder / "log" / name).unlink(missing_ok=True)


def last_index_in(folder):
    with closing(Storage.open(folder, 1, may_lack_tree=True)) as storage:
        return storage.log.last_index


@pytest.fixture
def served(tmp_path):
    """A data folder and its log's last index. Only the last entry is in the write-ahead file."""
    replica = StoredReplica(tmp_path / "data")
    with closing(replica.storage) as storage:
        storage.write_ahead()
        replica.run("create /a x")
        replica.flush()
        storage.log.write([])
        replica.run("create /b x")
        return storage.folder.path, storage.log.last_index


@pytest.mark.parametrize("mark", [None, b"", b"damaged bytes"])
def test_the_loss_of_both_files_is_noticed_whatever_is_tried_first(served, tmp_path, mark):
    folder, told = served[0].rename(tmp_path / "moved"), []
    lose_both(folder)
    if mark is not None:
        (folder / "log" / FLUSHED).write_bytes(mark)
    with stopped_backup(folder, told.append):
        assert "The backup lacks all writes after" in told[0]
    for command in (last_index_in, Rescue, last_index_in):
        with pytest.raises(DamagedLog, match="ahead is cut short or gone"):
            command(folder)


def test_the_loss_of_the_mark_alone_is_harmless(served):
    folder, last = served
    (folder / "log" / FLUSHED).unlink()
    assert last_index_in(folder) == last


def test_each_run_needs_the_files_only_from_its_first_write_beside_them(start, tmp_path):
    for entry in ENTRIES[:2]:
        storage = start()
        storage.write_ahead()
        storage.log.write([ending_with(entry)])
        start().write_ahead()
        lose_both(tmp_path / "data")
    storage = start()
    storage.write_ahead()
    storage.log.write([ending_with(ENTRIES[2])])
    lose_both(tmp_path / "data")
    with pytest.raises(DamagedLog):
        start()


def test_the_folders_of_a_rescue_need_neither_file(served):
    folder, last = served
    with closing(Rescue(folder)) as rescue:
        kept = rescue.carry_out()
    lose_both(folder)
    assert last_index_in(folder) > last_index_in(kept) == last


def test_a_copy_without_both_files_is_salvaged_and_restored(served, tmp_path):
    folder, last = served
    copy, told = shutil.copytree(folder, tmp_path / "copy"), []
    lose_both(copy)
    with stopped_backup(copy, told.append) as backup:
        file = io.BytesIO(b"".join(backup))
    assert not any("lacks all writes" in line for line in told)
    with closing(Rescue(copy)) as rescue:
        survivor = rescue.survivor
    assert survivor.last_index == last - 1
    restore(tmp_path / "new", file, NewEnsemble(1, survivor.configuration.members, None), print)
    lose_both(tmp_path / "new")
    assert last_index_in(tmp_path / "new")


def test_a_log_without_any_transaction_needs_neither_file(tmp_path):
    Environment(tmp_path, map_bytes=1 << 20, locked=False, durable=False, damage=DamagedLog).close()
    open_log(tmp_path).close()


@pytest.mark.parametrize("fails", [False, True], ids=["aborted", "failed"])
def test_a_first_write_that_is_not_stored_admits_no_frame_and_leaves_no_stamp(start, fails):
    storage = start()
    storage.write_ahead()
    assert storage.log.stage([ending_with(ENTRIES[0])])
    if fails:
        with files_up_to(1), pytest.raises(StorageFailed):
            storage.log.commit()
    assert not storage.log.stage([ending_with(ENTRIES[0])])
    lose_both(storage.folder.path)
    assert start().log.last_index == 0


def write_until_cut(devices, step, seed):
    """Write entries to a log across one restart, and cut the power during flush number `step`.

    If there are fewer flushes, the cut comes at the end. Returns the folder, and the index of the
    last acknowledged entry.
    """
    flushes, acknowledged = count(), 0
    device = devices.add(random.Random(seed), Counter(), lambda: next(flushes) == step)
    with suppress(Crash):
        for entries in (ENTRIES[:3], ENTRIES[3:]):
            with closing(open_log(device.path / "log")) as log:
                log.write_ahead()
                for entry in entries:
                    log.write([ending_with(entry)])
                    acknowledged = entry.index
    step = None
    device.die(loses_power=True)
    device.remount()
    return device.path, acknowledged


@needs_device
@pytest.mark.parametrize("loses_both", [False, True])
@pytest.mark.parametrize("seed", range(8))
def test_no_power_cut_around_the_stamp_refuses_a_log_or_hides_a_loss(monkeypatch, seed, loses_both):
    monkeypatch.setattr("coord.server.storage.write_ahead.FILE_BYTES", 1 << 15)
    with Devices.mounted(monkeypatch.setattr) as devices:
        for step in count():
            folder, acknowledged = write_until_cut(devices, step, f"{seed} {step}")
            if loses_both:
                lose_both(folder)
            try:
                with closing(open_log(folder / "log")) as log:
                    assert log.last_index >= acknowledged
            except DamagedLog:
                assert loses_both
            if acknowledged == len(ENTRIES):
                break
