"""A release with many files takes the unchanged ones from an expired release, and shares none."""

import errno
import os
import shutil
from pathlib import Path

import pytest

from coord.programs.publishing import release_folder
from coord.programs.publishing.release_folder import SwitchedFolder
from coord.programs.publishing.staged_release import CAN_TAKE
from tests.publishing.folders import files_in

pytestmark = pytest.mark.skipif(not CAN_TAKE, reason="only Linux tells whether a file is open")


def release(turn):
    return {".": None, "d": None, "d/a": b"a", "d/b": b"b", "empty": b"", "turn": b"%d" % turn}


def contents(turn):
    return {name: data for name, data in release(turn).items() if data is not None}


def switch(folder, turn, check=lambda _new: None):
    new = folder.stage(str(turn), release(turn))
    check(new)
    folder.switch(new)
    folder.discard_staged()
    return new


@pytest.fixture
def flushed(monkeypatch):
    """The names of the files and directories that are flushed one by one."""
    names = set()
    monkeypatch.setattr(release_folder, "_flush", lambda place: names.add(Path(place).name))
    return names


@pytest.fixture
def folder(tmp_path, monkeypatch, flushed):
    """Has release 4. The spare is release 1."""
    monkeypatch.setattr(release_folder, "SPARE_FILES_MIN", 5)
    made = SwitchedFolder(tmp_path / "conf")
    with made.locked():
        for turn in range(1, 5):
            switch(made, turn)
        flushed.clear()
        yield made


@pytest.fixture
def spare(folder):
    return folder.current.with_name("spare")


def test_one_change_writes_and_flushes_one_file(folder, spare, flushed):
    inodes = {name: (spare / name).stat().st_ino for name in ("d/a", "d/b", "empty")}
    before_ns = (folder.link / "d/a").stat().st_mtime_ns
    new = switch(folder, 5)
    assert files_in(folder.link) == contents(5)
    assert {name: (new / name).stat().st_ino for name in inodes} == inodes
    assert flushed == {".conf.releases", "5-5", "d", "turn", folder.link.parent.name}
    assert (new / "d/a").stat().st_mtime_ns >= before_ns - 1
    assert sorted(os.listdir(new.parent)) == ["3-3", "4-4", "5-5", "spare"]


def test_an_edit_of_one_release_changes_no_other(folder):
    releases = {turn: switch(folder, turn) for turn in (5, 6, 7)}
    for turn, each in releases.items():
        with open(each / "d/a", "ab") as file:
            file.write(b"%d" % turn)
    assert [(each / "d/a").read_bytes() for each in releases.values()] == [b"a5", b"a6", b"a7"]
    for turn in range(8, 12):
        assert files_in(switch(folder, turn)) == contents(turn)


def edit_unseen(file):
    before = file.stat()
    file.write_bytes(b"x")
    os.utime(file, ns=(before.st_atime_ns, before.st_mtime_ns))


def replace(file, make):
    file.unlink()
    make(file)


@pytest.mark.parametrize(
    "harm",
    [
        edit_unseen,
        Path.unlink,
        lambda file: file.write_bytes(b"a and more"),
        lambda file: file.chmod(0o666),
        lambda file: replace(file, Path.mkdir),
        lambda file: replace(file, os.mkfifo),
        lambda file: replace(file, lambda it: it.symlink_to("../../4-4/d/a")),
        lambda file: os.link(file, file.parents[3] / "kept"),
    ],
)
def test_a_file_that_was_changed_or_linked_after_its_release_is_written_anew(folder, spare, harm):
    harm(spare / "d/a")
    new = switch(folder, 5)
    made, usual = (new / "d/a").lstat(), (new / "turn").lstat()
    assert (files_in(new), made.st_mode, made.st_nlink) == (contents(5), usual.st_mode, 1)


def test_nothing_is_taken_through_a_link_to_a_directory(folder, spare):
    current = folder.current
    shutil.rmtree(spare / "d")
    (spare / "d").symlink_to(current / "d")
    assert (files_in(switch(folder, 5)), files_in(current)) == (contents(5), contents(4))


def test_a_program_that_keeps_an_expired_release_open_cannot_reach_the_new_one(folder, spare):
    directory = os.open(spare / "d", os.O_RDONLY)
    with open(spare / "d/a", "r+b", buffering=0) as writer, open(spare / "turn", "rb") as reader:
        new = switch(folder, 5)
        writer.write(b"late")
        assert (files_in(new), reader.read(), os.listdir(directory)) == (contents(5), b"1", [])
    os.close(directory)


def test_a_taken_file_has_the_permissions_of_the_current_one(folder):
    (folder.link / "d/a").chmod(0o400)
    modes = [(switch(folder, turn) / "d/a").stat().st_mode & 0o777 for turn in range(5, 10)]
    assert modes == [0o400] * 5


def test_what_the_check_or_a_user_has_written_is_flushed(folder, spare, flushed):
    def check(new):
        (new / "d/a").write_bytes(b"A")
        (new / "rendered").touch()

    (spare / "d/b").write_bytes(b"b")
    os.utime(spare / "d/b", (2**31 - 1, 2**31 - 1))  # within one tick, the time would be the same
    old = folder.current
    switch(folder, 5, check)
    assert flushed & {"a", "b", "empty", "rendered"} == {"a", "b", "rendered"}
    assert files_in(old) == contents(4)


def test_a_start_after_a_crash_trusts_no_file(folder, flushed):
    folder.stage("crashed", release(5))
    again = SwitchedFolder(folder.link)
    assert files_in(again.link) == contents(4)
    for turn in (5, 6):
        flushed.clear()
        assert files_in(switch(again, turn)) == contents(turn)
        assert flushed >= {"a", "b", "empty", "turn"}


@pytest.mark.parametrize("has_spare", [False, True])
def test_a_file_that_does_not_fit_leaves_the_releases_whole(folder, spare, has_spare):
    if not has_spare:
        shutil.rmtree(spare)
    resource = pytest.importorskip("resource")
    limits = resource.getrlimit(resource.RLIMIT_FSIZE)
    resource.setrlimit(resource.RLIMIT_FSIZE, (10, limits[1]))
    try:
        with pytest.raises(OSError, match=os.strerror(errno.EFBIG)):
            folder.stage("large", release(10**20))
    finally:
        resource.setrlimit(resource.RLIMIT_FSIZE, limits)
    folder.discard_staged()
    kept = [files_in(each) for each in sorted(spare.parent.iterdir())]
    assert kept == [contents(2), contents(3), contents(4)]
    assert files_in(switch(folder, 5)) == contents(5)


def test_a_release_with_few_files_keeps_no_spare(folder, spare):
    folder.switch(folder.stage("small", {".": None, "a": b"a"}))
    folder.discard_staged()
    assert not spare.exists()


@pytest.mark.parametrize(("kind", "is_one_by_one"), [("ext4", False), ("fuse.sshfs", True)])
def test_very_many_new_files_get_one_flush_where_that_is_reliable(
    folder, spare, flushed, monkeypatch, kind, is_one_by_one
):
    monkeypatch.setattr(release_folder, "FLUSHES_MAX", 5)
    monkeypatch.setattr("coord.programs.publishing.release_folder.kind_of", lambda _folder: kind)
    monkeypatch.setattr(os, "uname", lambda: os.uname_result(["", "", "5.10.0-8", "", ""]))
    shutil.rmtree(spare)
    switch(folder, 5)
    assert ("a" in flushed) == is_one_by_one
