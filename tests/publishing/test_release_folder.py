"""How `coord config fetch --follow` switches its local folder to a new version of the files.

Also, which old versions it keeps, and which permissions the new files get.
"""

import os
from pathlib import Path

import pytest

from coord.programs.publishing.edits import PublishError
from coord.programs.publishing.release_folder import StraysError, SwitchedFolder
from tests.publishing.folders import files_in, write


def release(text):
    return {".": None, "tls": None, "tls/key": text, "cert": text}


def switch(folder, digest):
    folder.switch(folder.stage(digest, release(digest.encode())))
    folder.discard_staged()


@pytest.fixture
def folder(tmp_path):
    made = SwitchedFolder(tmp_path / "conf")
    with made.locked():
        yield made


def test_a_release_is_unseen_until_the_switch_and_outlives_it(folder):
    switch(folder, "a")
    begun = folder.link.resolve()
    new = folder.stage("b", release(b"b"))
    assert files_in(folder.link) == {"cert": b"a", "tls/key": b"a"}
    folder.switch(new)
    folder.discard_staged()
    assert (files_in(folder.link), files_in(begun)["cert"]) == (files_in(new), b"a")


def test_three_releases_stay_and_none_that_a_crash_has_left(folder, tmp_path):
    for digest in "abcdefghijkl":
        folder.stage("crashed", release(b"half"))
        switch(folder, digest)
    assert sorted(os.listdir(tmp_path / ".conf.releases")) == ["10-j", "11-k", "12-l"]


def test_a_restart_knows_the_release_and_whether_it_was_reloaded(folder):
    switch(folder, "a")
    again = SwitchedFolder(folder.link)
    assert (again.holds("a", release(b"a")), again.is_reloaded) == (True, False)
    folder.note_reload()
    assert again.is_reloaded
    (folder.link / "cert").write_text("edited")
    assert not again.holds("a", release(b"a"))
    switch(folder, "a")
    assert not again.is_reloaded


def test_the_users_folder_hands_down_its_permissions_and_is_kept(folder, tmp_path):
    write(folder.link, {"tls/key": b"mine", "notes": b"mine"})
    with pytest.raises(StraysError, match="lack: notes"):
        folder.require_no_strays(release(b"a"))
    modes = {"": 0o750, "tls": 0o700, "tls/key": 0o400}
    for name, mode in modes.items():
        (folder.link / name).chmod(mode)
    for digest in "abcde":
        switch(folder, digest)
    assert {name: (folder.link / name).stat().st_mode & 0o777 for name in modes} == modes
    (before,) = tmp_path.glob(".conf.releases/before-*")
    assert files_in(before) == {"tls/key": b"mine", "notes": b"mine"}


def test_a_read_only_directory_stays_writable_for_a_follower_that_is_not_root(folder):
    switch(folder, "a")
    (folder.link / "tls").chmod(0o550)
    switch(folder, "b")
    assert (folder.link / "tls").stat().st_mode & 0o777 == 0o750
    for digest in "cde":
        switch(folder, digest)
    assert not (folder.link.parent / ".conf.releases/1-a").exists()


def test_a_folder_has_one_follower_and_is_no_mount_point(folder):
    with pytest.raises(PublishError, match="another"), SwitchedFolder(folder.link).locked():
        pass
    with pytest.raises(PublishError, match="mount point"):
        SwitchedFolder(Path("/"))


def test_an_explicit_file_mode_overrides_the_permissions_of_the_previous_release(folder):
    switch(folder, "a")
    (folder.link / "cert").chmod(0o644)
    strict = SwitchedFolder(folder.link, 0o640)
    assert not strict.holds("a", release(b"a"))
    switch(strict, "a")
    assert {(folder.link / name).stat().st_mode & 0o777 for name in ("cert", "tls/key")} == {0o640}
    assert strict.holds("a", release(b"a"))
