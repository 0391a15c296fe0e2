"""Which storage errors result from errors of LMDB and of the operating system."""

import errno
import os
import resource
from contextlib import closing

import lmdb
import pytest

from coord.server.storage import lmdb_environment, log_file
from coord.server.storage.errors import (
    DamagedLog,
    DamagedTree,
    DataFolderError,
    DiskFull,
    StorageFailed,
)
from coord.server.storage.folder import IDENTITY, DataFolder
from coord.server.storage.lmdb_environment import DATA, Environment, failure
from coord.server.storage.log_file import FlushMark
from coord.server.storage.snapshots import SnapshotWriter
from tests.storage.samples import begin_frames, files_up_to, history, persist

ENTRIES = history(3)


def raising(error):
    def fail(*_, **__):
        raise error

    return fail


def failing_with(code):
    return raising(OSError(code, os.strerror(code)))


def opened(path, map_bytes=1 << 30):
    return Environment(path, map_bytes=map_bytes, locked=False, durable=False, damage=DamagedTree)


@pytest.mark.parametrize(
    ("error", "wanted"),
    [
        (lmdb.InvalidError("not LMDB's"), DamagedTree),
        (lmdb.DiskError("full"), DiskFull),
        (lmdb.Error("Input/output error"), StorageFailed),
        (PermissionError(errno.EACCES, "denied"), StorageFailed),
    ],
)
def test_a_file_that_cannot_be_opened_is_a_storage_error(tmp_path, monkeypatch, error, wanted):
    monkeypatch.setattr(lmdb, "open", raising(error))
    monkeypatch.setattr("coord.server.storage.lmdb_environment.free_bytes", lambda _: 1 << 40)
    with pytest.raises(wanted) as raised:
        opened(tmp_path)
    assert raised.type is wanted


@pytest.mark.parametrize("begin", [Environment.read, Environment.write])
def test_a_transaction_that_cannot_begin_is_a_storage_error(tmp_path, begin):
    environment = opened(tmp_path)
    environment.close()
    with pytest.raises(StorageFailed):
        begin(environment)


def test_a_truncated_file_that_cannot_be_extended_is_a_storage_error(tmp_path, monkeypatch):
    environment = opened(tmp_path)
    environment.database(b"state")
    environment.close()
    os.truncate(tmp_path / DATA, 2 * environment.page_bytes)
    with pytest.raises(DamagedTree, match="an impossible size"):
        opened(tmp_path, map_bytes=environment.page_bytes)
    with monkeypatch.context() as patch:
        patch.setattr(os, "truncate", failing_with(errno.EIO))
        with pytest.raises(StorageFailed, match="cannot extend"):
            opened(tmp_path)
    opened(tmp_path).close()  # LMDB refuses a file that this process still has open


@pytest.mark.parametrize("version", [lambda **_: (1, 0, 0), raising(lmdb.Error("no such one"))])
def test_a_library_without_lmdb_0_9_is_refused(tmp_path, monkeypatch, version):
    monkeypatch.setattr(lmdb, "version", version)
    with pytest.raises(DataFolderError, match=r"needs LMDB 0\.9"):
        opened(tmp_path)


def test_an_identity_that_cannot_be_read_or_written_is_a_storage_error(tmp_path, monkeypatch):
    with monkeypatch.context() as patch:
        patch.setattr("coord.server.storage.lmdb_environment.flush_file", failing_with(errno.EROFS))
        with pytest.raises(DataFolderError, match="cannot be written: Read-only"):
            DataFolder(tmp_path, 1)
    (tmp_path / IDENTITY).mkdir()
    with pytest.raises(DataFolderError, match="cannot be read"):
        DataFolder(tmp_path, 1)


def test_a_file_system_without_locks_is_not_called_in_use(tmp_path, monkeypatch):
    monkeypatch.setattr("coord.base.host.unix.flock", failing_with(errno.ENOLCK))
    with pytest.raises(DataFolderError, match="cannot be used: No locks"):
        DataFolder(tmp_path, 1)


def test_a_tree_that_cannot_be_removed_is_a_storage_error(start):
    folder = start().folder
    folder.tree_path("tree.7").touch()
    with pytest.raises(StorageFailed, match=r"cannot remove the unused tree .*tree\.7"):
        folder.remove_tree("tree.7")


def test_a_flush_mark_that_cannot_be_written_is_a_storage_error(tmp_path):
    mark = FlushMark(tmp_path)
    for _ in range(2):
        mark.close()
    with pytest.raises(StorageFailed, match=r"a write in .*flushed failed"):
        mark.write(1)


def test_a_short_write_of_the_write_ahead_file_is_a_full_disk(open_log, monkeypatch):
    def refuses_short_writes(step, *arguments):
        with monkeypatch.context() as patch:
            patch.setattr(os, "pwrite", lambda _descriptor, data, _at: len(data) - 1)
            with pytest.raises(DiskFull):
                step(*arguments)

    log = open_log()
    refuses_short_writes(log.write_ahead)
    assert not log.writes_ahead
    begin_frames(log)
    refuses_short_writes(log.write, [persist(*ENTRIES)])
    assert log.last_index == open_log().last_index == 0


@pytest.mark.parametrize("count", [0, 1], ids=["a record", "an entry"])
def test_a_full_map_of_the_log_is_a_storage_error(open_log, monkeypatch, count):
    monkeypatch.setattr("coord.server.storage.recovery.MAP_BYTES", 1 << 20)
    log = open_log()
    log.write([persist(ENTRIES[0])])
    large = history(2, size=2 << 20)[1:] * count
    with pytest.raises(DiskFull):
        log.stage([persist(*large)], 1, bytes(2 << 20))


def test_a_full_map_of_a_received_tree_is_a_storage_error(tmp_path, monkeypatch):
    monkeypatch.setattr("coord.server.storage.snapshots.MAP_BYTES", 1 << 20)
    target = SnapshotWriter(tmp_path / "tree.2")
    with pytest.raises(DiskFull):
        target.put([(b"key", bytes(2 << 20))], [])
    target.abort()


def test_an_entry_never_overwrites_one_that_the_log_did_not_know_of(open_log):
    log = open_log()
    log.write([persist(*ENTRIES)])
    log._state.last_index = 2
    with pytest.raises(DamagedLog, match="holds entries after entry 2, which should be"):
        log.stage([persist(ENTRIES[2])])


def test_a_log_whose_flush_fails_is_unmapped_before_its_cached_pages_are_dropped(
    tmp_path, monkeypatch
):
    def fail(_descriptor):
        raise OSError(errno.EIO, "Input/output error")

    (tmp_path / DATA).write_bytes(bytes(8192))
    file, was_unmapped = log_file.LogFile(tmp_path / DATA), []
    monkeypatch.setattr(log_file, "flush_data", fail)
    monkeypatch.setattr(log_file, "drop_cached", lambda _: was_unmapped.append(file._data.closed))
    with pytest.raises(OSError, match="Input/output"):
        file.flush()
    file.close()
    assert was_unmapped == [True]


@pytest.mark.parametrize(
    ("free_mib", "wanted"),
    [([100, 900], DiskFull), ([900, 100], DiskFull), ([900, 900], StorageFailed)],
    ids=["short before", "short afterwards", "never short"],
)
def test_a_short_write_of_lmdb_is_a_full_disk_below_the_reserve(
    tmp_path, monkeypatch, free_mib, wanted
):
    def volume_bytes(_path):
        has_written = (tmp_path / DATA).stat().st_size == limit
        return 1 << 30, free_mib[has_written] << 20

    environment, limit = opened(tmp_path), 100_000
    transaction = environment.write()
    transaction.put(b"key", bytes(2 * limit))
    monkeypatch.setattr(lmdb_environment, "volume_bytes", volume_bytes)
    limits = resource.getrlimit(resource.RLIMIT_FSIZE)
    resource.setrlimit(resource.RLIMIT_FSIZE, (limit, limits[1]))
    try:
        with pytest.raises(StorageFailed, match=os.strerror(errno.EIO)) as raised:
            environment.commit(transaction)
    finally:
        resource.setrlimit(resource.RLIMIT_FSIZE, limits)
        environment.close()
    assert raised.type is wanted


@pytest.mark.parametrize(
    ("code", "wanted"),
    [(errno.EDQUOT, DiskFull), (errno.ENOSPC, DiskFull), (errno.EIO, StorageFailed)],
)
def test_a_trial_write_tells_a_quota_from_a_failing_disk(tmp_path, monkeypatch, code, wanted):
    monkeypatch.setattr(lmdb_environment, "volume_bytes", lambda _path: (1 << 40, 1 << 40))
    monkeypatch.setattr("tempfile.TemporaryFile", failing_with(code))
    with closing(opened(tmp_path)) as environment:
        transaction = environment.write()
        transaction.put(b"key", bytes(200_000))
        with files_up_to(100_000), pytest.raises(StorageFailed) as raised:
            environment.commit(transaction)
        assert raised.type is wanted
        failed_flush = environment.failure(lmdb.Error(os.strerror(errno.EIO)))
        assert type(failed_flush) is StorageFailed


def test_a_limit_of_the_process_names_no_volume_to_wait_for(tmp_path):
    assert failure(lmdb.Error(os.strerror(errno.EDQUOT)), tmp_path).path == tmp_path
    assert failure(lmdb.Error(os.strerror(errno.EFBIG)), tmp_path).path is None
    assert failure(lmdb.MapFullError("full"), tmp_path).path is None


def test_a_write_after_one_without_room_names_the_same_cause(open_log, monkeypatch):
    log = open_log()
    begin_frames(log)
    with monkeypatch.context() as patch:
        patch.setattr(os, "pwrite", failing_with(errno.ENOSPC))
        with pytest.raises(DiskFull):
            log.write([persist(*ENTRIES)])
    with pytest.raises(DiskFull):
        log.name_tree("tree.2")


def test_a_first_start_leaves_no_folder_whose_name_it_could_not_flush(tmp_path, monkeypatch):
    """If the new data folder's directory entry cannot be flushed, the start removes the folder.

    Otherwise the next start would use that folder, and a power cut could lose all of it.
    """
    monkeypatch.setattr(lmdb_environment, "flush_file", failing_with(errno.ENOSPC))
    with pytest.raises(DiskFull):
        DataFolder(tmp_path / "data", 1)
    assert not (tmp_path / "data").exists()
