"""`fetch --follow` keeps the files of a deleted subtree, and warns of world-readable secrets."""

import math
import shutil
from functools import partial

import pytest
import trio

from coord.client import Acl, Id, Permission
from coord.client._settings.readers import watch_reports
from coord.programs.publishing.edits import PublishError
from coord.programs.publishing.following import FolderFollower
from coord.programs.publishing.release_folder import SwitchedFolder
from tests.publishing.folders import files_in


@pytest.fixture(autouse=True)
def _room_for_threads(autojump_clock):
    """Delay the mock clock's jumps, or minutes would pass while a thread writes the files."""
    autojump_clock.autojump_threshold = 0.005


async def follow(zk, nursery, folder, **options):
    """Start `fetch --follow` of /app into a folder; return a channel of its output lines."""
    send, lines = trio.open_memory_channel(100)
    say = {"tell": send.send_nowait, "warn": send.send_nowait}
    follower = FolderFollower(folder=folder, path="/app", name="f", **say, **options)
    nursery.start_soon(follower.run, zk)
    assert "has release" in await lines.receive()
    return lines


@pytest.mark.parametrize(("mode", "warnings"), [(None, 1), (0o600, 0)])
async def test_follow_warns_once_if_a_protected_znode_is_in_a_world_readable_file(
    servers, tmp_path, mode, warnings
):
    folder = SwitchedFolder(tmp_path / "conf", mode)
    async with servers.connect(auth=[("digest", "ann:word")]) as zk, trio.open_nursery() as nursery:
        await zk.put_many({"/app/open": b"1", "/app/secret": b"2"})
        await zk.set_acls("/app/secret", [Acl(Permission.ALL, Id("auth", ""))])
        folder.link.mkdir()
        (folder.link / "secret").touch()
        (folder.link / "secret").chmod(0o644)
        with folder.locked():
            lines = await follow(zk, nursery, folder)
            told = []
            for data in (b"2", b"3"):
                await zk.set("/app/open", data)
                while "has release" not in (line := await lines.receive()):
                    told.append(line)
            nursery.cancel_scope.cancel()
    assert [f"may read {folder.link}/secret, but" in line for line in told] == [True] * warnings


async def test_follow_gives_no_secret_warning_for_a_znode_deleted_while_files_are_switched(
    servers, tmp_path
):
    class Overtaken(SwitchedFolder):
        def switch(self, new):
            super().switch(new)
            trio.from_thread.run(partial(zk.delete, "/app", recursive=True))

    folder = Overtaken(tmp_path / "conf")
    async with servers.connect() as zk, trio.open_nursery() as nursery:
        await zk.put("/app/open", b"1")
        with folder.locked():
            lines = await follow(zk, nursery, folder)
            assert "does not exist" in await lines.receive()
            nursery.cancel_scope.cancel()


async def test_follow_keeps_all_local_files_if_the_subtree_is_deleted_recursively(
    servers, tmp_path
):
    folder = SwitchedFolder(tmp_path / "conf")
    files = {f"d/{n}": b"1" for n in range(20)}
    async with servers.connect() as zk, trio.open_nursery() as nursery:
        await zk.put_many({f"/app/{name}": data for name, data in files.items()})
        with folder.locked():
            lines = await follow(zk, nursery, folder)
            await zk.delete("/app", recursive=True)
            assert "does not exist" in await lines.receive()
            nursery.cancel_scope.cancel()
    assert files_in(folder.link) == files


@pytest.mark.parametrize("reports_reasons", [False, True])
async def test_the_output_of_a_check_is_logged_and_reported_only_on_request(
    servers, tmp_path, autojump_clock, reports_reasons
):
    folder = SwitchedFolder(tmp_path / "conf")
    options = {"check": "! grep hunter2 url", "reports_reasons": reports_reasons}
    async with servers.connect() as zk, trio.open_nursery() as nursery:
        await zk.put("/app/url", b"db")
        autojump_clock.autojump_threshold, autojump_clock.rate = math.inf, 1  # the check is real
        with folder.locked():
            lines = await follow(zk, nursery, folder, **options)
            await zk.put("/app/url", b"hunter2@db")
            assert "hunter2@db" in await lines.receive()
            autojump_clock.autojump_threshold = 0.005
            async for reports in watch_reports(zk, "/app"):
                if problems := "".join(each for report in reports for each in report.problems):
                    break
            nursery.cancel_scope.cancel()
    assert "the --check command ended with status 1" in problems
    assert ("hunter2" in problems) == reports_reasons


@pytest.mark.parametrize(("mode", "of_secret"), [(None, 0o600), (0o640, 0o640)])
async def test_follow_gives_a_new_secret_file_the_mode_600(servers, tmp_path, mode, of_secret):
    folder = SwitchedFolder(tmp_path / "conf", mode)
    (tmp_path / "usual").touch()
    async with servers.connect(auth=[("digest", "ann:word")]) as zk, trio.open_nursery() as nursery:
        await zk.put("/app/open", b"1")
        await zk.create("/app/secret", b"2", [Acl(Permission.ALL, Id("auth", ""))])
        with folder.locked():
            await follow(zk, nursery, folder)
            nursery.cancel_scope.cancel()
    modes = [(tmp_path / e).stat().st_mode & 0o777 for e in ("conf/secret", "conf/open", "usual")]
    assert modes[:2] == [of_secret, mode or modes[2]]


@pytest.mark.parametrize("target", ["link", "secret/below"])
async def test_a_broken_link_in_the_folder_stops_no_release_and_changes_no_mode(
    servers, tmp_path, target
):
    folder = SwitchedFolder(tmp_path / "conf")
    async with servers.connect(auth=[("digest", "ann:word")]) as zk, trio.open_nursery() as nursery:
        await zk.put("/app/open", b"1")
        await zk.create("/app/secret", b"2", [Acl(Permission.ALL, Id("auth", ""))])
        with folder.locked():
            lines = await follow(zk, nursery, folder)
            (folder.link / "secret").chmod(0o640)
            for name in ("a", "link", "z"):  # so that one is likely to be listed before the secret
                (folder.link / name).symlink_to(target)
            await zk.set("/app/open", b"3")
            assert "has release" in await lines.receive()
            nursery.cancel_scope.cancel()
    assert (folder.link / "secret").stat().st_mode & 0o777 == 0o640


async def test_follow_makes_its_hidden_folder_again_and_locks_it(servers, tmp_path):
    folder = SwitchedFolder(tmp_path / "conf")
    async with servers.connect() as zk, trio.open_nursery() as nursery:
        await zk.put("/app/a", b"1")
        with folder.locked():
            lines = await follow(zk, nursery, folder)
            shutil.rmtree(tmp_path / ".conf.releases")
            assert "has release" in await lines.receive()
            assert files_in(folder.link) == {"a": b"1"}
            with pytest.raises(PublishError, match="another"), SwitchedFolder(folder.link).locked():
                pass
            nursery.cancel_scope.cancel()
