"""`coord config fetch` brings a folder into line with a subtree.

It does not overwrite a file that is saved between making its plan and carrying it out.
"""

import os
import shutil

import pytest

from coord.client import Acl, Id, Permission
from coord.programs.publishing.edits import ChangedMeanwhile, PublishError
from coord.programs.publishing.fetching import plan_fetch
from coord.programs.publishing.folder import ignored, read_folder, uncommitted, write_file
from coord.programs.publishing.subtree import read_subtree
from tests.client.conftest import autojump_clock, fake
from tests.publishing.folders import apply, carry_out, fetch, files_in, planned, write
from tests.support.commands import committed, run

pytestmark = pytest.mark.short

__all__ = ["autojump_clock", "fake"]


@pytest.fixture
async def zk(fake):
    async with fake.connect() as client:
        yield client


async def test_files_keep_their_names_and_modes_and_become_directories(zk, tmp_path):
    write(tmp_path, {"a:b": b"1", "Db": b"2", "leaf": b"3", ".git/config": b"4"})
    (tmp_path / "a:b").chmod(0o700)
    await apply(zk, tmp_path)
    await zk.put_many({"/app/a:b": b"5", "/app/db": b"6", "/app/leaf/child": b"7"})
    await fetch(zk, tmp_path, deletes=True)
    assert files_in(tmp_path) == {
        "a:b": b"5",
        "Db": b"2",
        "%64b": b"6",
        ".git/config": b"4",
        "leaf/@data": b"3",
        "leaf/child": b"7",
    }
    assert (tmp_path / "a:b").stat().st_mode & 0o777 == 0o700


async def test_a_link_is_read_and_never_written_through(zk, tmp_path):
    write(tmp_path, {"a": b"1"})
    (tmp_path / "link").symlink_to("a")
    await apply(zk, tmp_path)
    for one in ("/app/a", "/app/link"):
        await zk.put_many({"/app/a": b"1", "/app/link": b"1", one: b"2"})
        with pytest.raises(PublishError, match="symbolic link"):
            await fetch(zk, tmp_path)
    await zk.set("/app/a", b"2")
    await fetch(zk, tmp_path)
    assert (tmp_path / "link").is_symlink()
    assert files_in(tmp_path) == {"a": b"2", "link": b"2"}


@pytest.mark.parametrize("name", ["a", "b", "c"])
async def test_a_file_that_is_saved_meanwhile_stays(zk, tmp_path, name):
    await zk.put_many({"/app/a": b"1", "/app/b": b"2"})
    write(tmp_path, {"a": b"0", "c": b"0"})
    live = await read_subtree(zk, "/app")
    plan = plan_fetch(tmp_path, read_folder(tmp_path, "/app"), live, deletes=True)
    write(tmp_path, {name: b"mine"})
    with pytest.raises(ChangedMeanwhile):
        carry_out(plan)
    assert files_in(tmp_path) == {"a": b"0", "c": b"0", name: b"mine"}


def test_git_reports_the_files_that_it_could_not_restore(tmp_path):
    folder = tmp_path / "conf"
    write(folder, {"cl\u00e9an": b"", "edited": b"", "staged": b"", ".gitignore": b"ignored"})
    assert uncommitted(folder, [folder / "edited"]) == []
    committed(tmp_path)
    write(folder, dict.fromkeys(("edited", "staged", "new", "ignored"), b"x"))
    run("git", "add", "staged", folder=folder)
    found = uncommitted(folder, sorted(folder.iterdir()))
    assert [each.name for each in found] == ["edited", "ignored", "new", "staged"]


@pytest.mark.skipif(not shutil.which("git"), reason="git is not installed")
def test_a_repository_that_git_cannot_read_protects_all_files_and_ignores_none(tmp_path):
    write(tmp_path, {".git": b"nonsense", "a": b""})
    with pytest.raises(PublishError, match=r"git cannot tell .*\(fatal: .*\); --force"):
        uncommitted(tmp_path, [tmp_path / "a"])
    assert ignored(tmp_path, [tmp_path / "a"]) == []


async def test_a_missing_subtree_is_not_fetched_and_a_missing_chroot_is_not_made(fake, tmp_path):
    async with fake.connect("one:1/missing") as zk:
        with pytest.raises(PublishError, match="/app does not exist"):
            await fetch(zk, tmp_path)
        with pytest.raises(PublishError, match="the chroot of --hosts does not exist"):
            await planned(zk, tmp_path)


async def test_a_fetch_empties_a_data_file_and_avoids_a_name_that_differs_in_case(zk, tmp_path):
    await zk.put("/app/db", b"1")
    write(tmp_path, {"@data": b"old", "DB": b"2"})
    await fetch(zk, tmp_path)
    assert files_in(tmp_path) == {"@data": b"", "DB": b"2", "%64b": b"1"}


def test_a_failed_write_leaves_no_file_behind(tmp_path):
    (tmp_path / "a").mkdir()
    with pytest.raises(OSError, match="coord-"):
        write_file(tmp_path / "a", b"secret")
    assert os.listdir(tmp_path) == ["a"]


@pytest.mark.skipif(os.geteuid() != 0, reason="only root can give files away")
async def test_root_leaves_files_to_their_owners(zk, tmp_path):
    write(tmp_path, {"key": b"0", "grows": b"0"})
    for name, owner in (("", 1001), ("key", 1002), ("grows", 1003)):
        os.chown(tmp_path / name, owner, owner + 10)
    (tmp_path / "key").chmod(0o440)
    await zk.put_many(dict.fromkeys(("/app/key", "/app/grows/a", "/app/new/b"), b"1"))
    await fetch(zk, tmp_path)
    stats = {name: (tmp_path / name).stat() for name in ("key", "grows/a", "new/b")}
    owners = [(each.st_uid, each.st_gid) for each in stats.values()]
    assert owners == [(1002, 1012), (1003, 1013), (1001, 1011)]
    assert stats["key"].st_mode & 0o777 == 0o440


async def test_fetching_an_unreadable_znode_advises_logging_in_as_a_user_who_may_read_it(
    fake, tmp_path
):
    async with fake.connect(auth=["digest:ann:word"]) as zk:
        await zk.create("/app")
        await zk.create("/app/secret", acl=[Acl(Permission.ADMIN, Id("world", "anyone"))])
        with pytest.raises(PublishError, match="set COORD_AUTH to a user who may read it"):
            await fetch(zk, tmp_path)
