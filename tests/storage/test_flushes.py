"""Flushes of files and directory entries in storage, backups and rescues; also the page cache."""

import errno
import os
import re
import stat
from contextlib import closing

import pytest

from coord.server.backups.followed_scrub import FollowedScrub
from coord.server.backups.restore import Rescue
from coord.server.storage import flushes
from coord.server.storage.lmdb_environment import DATA, whole_file
from coord.server.storage.log_file import FLUSHED
from tests.backups.followed import Followed
from tests.storage.samples import history, persist
from tests.storage.survivors import StoredReplica
from tests.support.pages import ROOT

F_FULLFSYNC = 51


def content_of(file):
    """Return the names in a folder, or the size of a file."""
    status = os.stat(file)
    return os.listdir(file) if stat.S_ISDIR(status.st_mode) else status.st_size


class FlushRecord(dict):
    """Maps each flushed inode to its size, or a folder's names, at its last flush.

    The keys are in the order of the first flushes.
    """

    def note(self, descriptor):
        self[os.fstat(descriptor).st_ino] = content_of(descriptor)

    def has_name(self, path):
        return path.name in self.get(path.parent.stat().st_ino, ())

    def has(self, path):
        return self.has_name(path) and self.get(path.stat().st_ino) == content_of(path)


@pytest.fixture
def flushed(monkeypatch):
    record = FlushRecord()
    for name in ("fsync", "fdatasync"):
        monkeypatch.setattr(os, name, record.note)
    return record


@pytest.fixture(params=[flushes.flush_file, flushes.flush_data])
def on_macos(request, monkeypatch):
    """A function that flushes as on macOS, and returns the system calls that were made.

    Its argument is the errno with which F_FULLFSYNC fails, or 0 for success.
    """

    def flush(fault):
        asked = []

        def control(_descriptor, command):
            asked.append(command)
            if fault:
                raise OSError(fault, "failed")

        with monkeypatch.context() as patch:
            patch.setattr(flushes, "_FULL_FLUSH", F_FULLFSYNC)
            patch.setattr("fcntl.fcntl", control)
            patch.setattr("os.fsync", lambda _descriptor: asked.append("fsync"))
            request.param(-1)
        return asked

    return flush


@pytest.mark.parametrize("is_large", [False, True])
def test_a_whole_file_is_flushed_with_its_name(flushed, tmp_path, is_large):
    with whole_file(tmp_path / "file", is_large=is_large) as file:
        file.write(b"less than a buffer")
    assert flushed.has(tmp_path / "file")


def test_a_new_data_folder_and_its_write_ahead_file_are_flushed(flushed, start):
    storage = start()
    storage.write_ahead()
    data = storage.folder.path
    assert all(flushed.has(data / name) for name in ("identity.json", "log/flushed", "log/ahead"))
    names = ("", "log", f"log/{DATA}", "tree.1", f"tree.1/{DATA}")
    assert all(flushed.has_name(data / name) for name in names)


def test_each_file_of_a_followed_backup_is_flushed(flushed, tmp_path):
    followed = Followed(tmp_path)
    with closing(followed.writer) as backup_writer, closing(followed.replica.storage):
        followed.replica.run("create /a 0")
        followed.back_up()
        for value in (1, 2):
            backup_writer.go_on_at(
                backup_writer.position if value == 2 else backup_writer.newest.position
            )
            followed.replica.run(f"set /a {value}")
            followed.add_log()
            files = [*backup_writer.folder.glob("*.log"), *backup_writer.folder.glob("*.backup")]
            assert [path.name for path in files if not flushed.has(path)] == []


def test_the_copies_of_a_rescue_are_flushed(flushed, tmp_path):
    StoredReplica(tmp_path / "data").storage.close()
    with closing(Rescue(tmp_path / "data")) as rescue:
        flushed.clear()
        kept = rescue.carry_out()
    assert all(flushed.has(kept / name) for name in ("", "identity.json", "log", f"log/{DATA}"))
    assert all(flushed.has_name(path / DATA) for path in (kept / "tree.1", kept.parent / "tree.2"))


def test_a_start_flushes_an_unmarked_transaction_before_it_marks_it(flushed, open_log, tmp_path):
    """A start flushes the log's file before it records the last transaction in `log/flushed`.

    The previous process may have died between that transaction's commit and its flush.
    """
    log, mark = open_log(), tmp_path / "log" / FLUSHED
    before = mark.read_bytes()
    log.write([persist(*history(2))])
    log.close()
    mark.write_bytes(before)
    flushed.clear()
    open_log()
    assert [*flushed][:2] == [path.stat().st_ino for path in (mark.with_name(DATA), mark)]


def test_the_scrub_of_an_archive_reads_the_disk_and_not_the_page_cache(tmp_path, monkeypatch):
    followed, dropped = Followed(tmp_path), FlushRecord()
    with closing(followed.writer) as backup_writer, closing(followed.replica.storage):
        followed.replica.run("create /a 0")
        followed.back_up()
    monkeypatch.setattr(os, "posix_fadvise", lambda descriptor, *_: dropped.note(descriptor))
    assert FollowedScrub(backup_writer.folder).reread(0) == []
    files = [*backup_writer.folder.glob("*.log"), *backup_writer.folder.glob("*.backup")]
    assert {*dropped} == {path.stat().st_ino for path in files}


def test_the_folder_of_a_new_log_is_flushed(flushed, open_log, tmp_path):
    open_log()
    assert flushed.has_name(tmp_path / "log")


def test_a_flush_on_macos_empties_the_drives_cache(on_macos):
    assert on_macos(0) == [F_FULLFSYNC]


def test_a_share_without_full_flushes_gets_a_plain_one(on_macos):
    assert on_macos(errno.ENOTSUP) == [F_FULLFSYNC, "fsync"]


def test_a_failed_flush_is_raised(on_macos):
    with pytest.raises(OSError, match="failed"):
        on_macos(errno.EIO)


def test_no_other_module_flushes_by_itself():
    sources = (ROOT / "coord").rglob("*.py")
    flushing = [path.name for path in sources if re.search(r"os\.f(data)?sync", path.read_text())]
    assert flushing == ["flushes.py"]


def test_the_write_ahead_file_leaves_the_page_cache_when_it_is_opened(start, monkeypatch):
    """Opening `log/ahead` drops it from the page cache, to keep small writes cheap.

    Otherwise the kernel may cache the file in one piece, and each small write and its flush would
    visit all the file's blocks.
    """
    storage, dropped = start(), FlushRecord()
    monkeypatch.setattr(os, "posix_fadvise", lambda descriptor, *_: dropped.note(descriptor))
    storage.write_ahead()
    assert [*dropped] == [(storage.folder.path / "log/ahead").stat().st_ino]
