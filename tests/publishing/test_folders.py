"""A folder and a subtree are brought into line, both ways."""

import os

import pytest
import trio

from coord.client import Acl, Id, Permission, testing
from coord.client.recipes._writes.exactly_once import PREFIX
from coord.client.znodes import Nodes, Tree, new_marker
from coord.publishing.applying import plan_apply, require_publishable, with_acls, with_parents
from coord.publishing.edits import (
    ChangedMeanwhile,
    PublishError,
    ZnodeEdit,
    commit,
    require_unchanged,
    transactions_of,
)
from coord.publishing.fetching import carry_out, plan_fetch
from coord.publishing.folder import (
    file_name,
    folded,
    ignored,
    read_folder,
    uncommitted,
    write_file,
)
from coord.publishing.subtree import read_subtree, subtree_of
from coord.wire.frames import FRAME_BYTES_MAX
from coord.wire.numbers import OpCode
from tests.client.conftest import fake
from tests.support.commands import committed, run

__all__ = ["fake"]

ODD = [
    *(
        ".git",
        "@data",
        "@Data",
        "Db",
        "db",
        "DB",
        "a:b",
        "%41",
        "100%",
        "nul",
        "Con.txt",
        "x.",
        " ",
    ),
    *("\u00e9", "e\u0301", "<script>", "=1+1", "a\\b", "-rf", "..."),
]
DATA = [b"", b"\xff\0", b"\xef\xbb\xbfa\r\nb\r\n", b"no line end", "x".encode("utf-16")]


@pytest.fixture
async def zk(fake):
    async with fake.connect() as client:
        yield client


def write(folder, files):
    for name, data in files.items():
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        (folder / name).write_bytes(data)


def files_in(folder):
    return {str(p.relative_to(folder)): p.read_bytes() for p in folder.rglob("*") if p.is_file()}


async def data_below(zk, root):
    found = (await read_subtree(zk, root)).znodes
    return {path.removeprefix(root): each.data for path, each in found.items()}


async def planned(zk, folder, root="/app", deletes=False):
    local = read_folder(folder, root)
    plan = plan_apply(local, await read_subtree(zk, root), deletes=deletes)
    require_publishable(plan, local, checks_json=True)
    return await with_acls(zk, await with_parents(zk, plan, root), None)


async def apply(zk, folder, root="/app", deletes=False):
    plan = await planned(zk, folder, root, deletes)
    for some in transactions_of(plan.edits):
        await commit(zk, some)
    return plan


async def fetch(zk, folder, root="/app", deletes=False):
    local = read_folder(folder, root)
    plan = plan_fetch(folder, local, await read_subtree(zk, root), deletes=deletes)
    carry_out(plan)
    return plan


async def test_any_names_and_data_go_to_files_and_back(zk, tmp_path):
    await zk.create("/app", b"of the root")
    for number, name in enumerate(ODD):
        await zk.create(f"/app/{name}", DATA[number % len(DATA)])
        if number % 2:
            await zk.create(f"/app/{name}/{name}", name.encode())
    await fetch(zk, tmp_path)
    names = [each.name for each in tmp_path.iterdir()]
    assert len({*map(folded, names)}) == len(ODD) + 1
    assert {"%2Egit", "%40Data", "a%3Ab", "%2541", "100%", "%6Eul", "x%2E"} < {*names}
    assert not {"\u00e9", "e\u0301"} < {*names}, "they are one name to macOS"
    await apply(zk, tmp_path, "/copy/of/app")
    assert await data_below(zk, "/copy/of/app") == await data_below(zk, "/app")
    assert (await apply(zk, tmp_path)).edits == (await fetch(zk, tmp_path)).edits == []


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


async def test_nothing_is_deleted_unless_asked_and_never_what_is_ephemeral(zk, tmp_path):
    await zk.put_many({"/app": b"root", "/app/old/deep": b"1", "/app/live/old": b"2"})
    await zk.create("/app/live/worker", ephemeral=True)
    assert (await apply(zk, tmp_path)).edits == []
    await apply(zk, tmp_path, deletes=True)
    assert await data_below(zk, "/app") == {"": b"", "/live": b""}
    write(tmp_path, {"mine/x": b"3"})
    await fetch(zk, tmp_path)
    assert files_in(tmp_path) == {"mine/x": b"3", "live": b""}
    plan = await fetch(zk, tmp_path, deletes=True)
    assert [edit.overwritten for edit in plan.edits] == [tmp_path / "mine/x", None]
    assert os.listdir(tmp_path) == ["live"]
    (tmp_path / "live").unlink()
    write(tmp_path, {"live/worker": b""})
    with pytest.raises(PublishError, match="ephemeral"):
        await apply(zk, tmp_path)
    assert (await fetch(zk, tmp_path, deletes=True)).edits == []


async def test_the_root_is_without_zookeeper(fake, zk, tmp_path):
    await zk.create("/a")
    await fetch(zk, tmp_path, "/")
    assert files_in(tmp_path) == {"a": b""}
    assert (await apply(zk, tmp_path, "/", deletes=True)).edits == []
    await zk.create("/a/zookeeper")
    async with fake.connect("one:1/a") as below:
        for root in ("/", "/zookeeper"):
            assert "/zookeeper" in (await read_subtree(below, root, has_chroot=True)).znodes


async def test_an_acl_with_hidden_hashes_is_not_inherited(zk, tmp_path):
    everybody = Acl(Permission.READ | Permission.CREATE, Id("world", "anyone"))
    await zk.create("/app", acl=[everybody, Acl(Permission.ALL, Id("digest", "ann:hash"))])
    write(tmp_path, {"a": b""})
    with pytest.raises(PublishError, match="--acl"):
        await planned(zk, tmp_path)


async def test_new_znodes_get_the_acl_of_their_parent(fake, zk, tmp_path):
    await zk.add_auth("digest", "ann:secret")
    await zk.create("/app", acl=[Acl(Permission.ALL, Id("auth", ""))])
    await zk.create("/app/all")
    write(tmp_path, {"all/open": b"", "db/password": b"x"})
    await apply(zk, tmp_path)
    assert (await zk.get_acls("/app/db/password"))[0] == (await zk.get_acls("/app"))[0]
    async with fake.connect() as stranger:
        with pytest.raises(PublishError, match="not readable"):
            await fetch(stranger, tmp_path, "/", deletes=True)
        with pytest.raises(PublishError, match="not readable"):
            await planned(stranger, tmp_path)


@pytest.mark.parametrize("meanwhile", ["set", "create again", "delete", "create"])
async def test_a_change_meanwhile_stops_all(zk, tmp_path, meanwhile):
    await zk.put("/app/a", b"old")
    write(tmp_path, {"a": b"1", "b": b"2", "c": b"3"})
    plan = await planned(zk, tmp_path)
    if meanwhile in ("delete", "create again"):
        await zk.delete("/app/a")
    if meanwhile != "delete":
        await zk.put("/app/b" if meanwhile == "create" else "/app/a", b"old")
    before = await data_below(zk, "/app")
    with pytest.raises(ChangedMeanwhile):
        await commit(zk, plan.edits)
    assert await data_below(zk, "/app") == before
    assert (await planned(zk, tmp_path)).fingerprint != plan.fingerprint


async def test_a_znode_made_anew_after_the_last_check_is_reported(fake, zk):
    await zk.create("/a", b"old")
    edit = ZnodeEdit("/a", await zk.get("/a"), b"new")
    fake.before(OpCode.MULTI, lambda: (fake.tree.delete("/a"), fake.tree.put("/a", b"theirs")))
    with pytest.raises(PublishError, match="created again"):
        await commit(zk, [edit])


@pytest.mark.parametrize(("after", "theirs"), [(b"new", "/a"), (None, "/a"), (None, "/a/child")])
async def test_a_change_after_the_last_check_is_noticed(fake, zk, after, theirs):
    await zk.create("/a", b"old")
    edit = ZnodeEdit("/a", await zk.get("/a"), after)
    fake.before(OpCode.MULTI, lambda: fake.tree.put(theirs, b"theirs"))
    with pytest.raises(ChangedMeanwhile):
        await commit(zk, [edit])


async def test_a_large_tree_takes_several_transactions(zk, tmp_path):
    write(tmp_path, {name: bytes(400_000) for name in "abcde"})
    assert [len(each) for each in transactions_of((await apply(zk, tmp_path)).edits)] == [3, 2, 1]
    assert [*map(len, transactions_of([ZnodeEdit("/a", None, b"")] * 2001))] == [1000, 1000, 1]
    text = "\u00e9" * 300_000
    for edit in (
        ZnodeEdit(text, None, b""),
        ZnodeEdit("/a", None, b"", [Acl(1, Id("x509", text))]),
    ):
        assert len([*transactions_of([edit, edit])]) == 2


@pytest.mark.parametrize(
    ("files", "why"),
    [
        ({"a.json": b'{"a": 1,}'}, "not valid JSON"),
        ({"A.JSON": b"{"}, "not valid JSON"),
        ({"a": bytes(1 << 20)}, "1 MiB"),
        ({"a" * 200: bytes(FRAME_BYTES_MAX - 200)}, "1 MiB"),
        ({"a%2Fb": b""}, "cannot be a znode"),
        ({"A": b"", "%41": b""}, "both stand for"),
    ],
)
async def test_a_file_that_cannot_be_published_is_named(zk, tmp_path, files, why):
    write(tmp_path, files)
    with pytest.raises(PublishError, match=why):
        await planned(zk, tmp_path)


@pytest.mark.parametrize("target", ["../outside", ".", "link", "nowhere", ".git/config"])
@pytest.mark.parametrize("name", ["link", "@data"])
def test_a_link_must_lead_to_a_file_of_the_folder(tmp_path, name, target):
    write(tmp_path, {"outside": b"", "in/.git/config": b""})
    (tmp_path / "in" / name).symlink_to(target)
    with pytest.raises(PublishError, match="link"):
        read_folder(tmp_path / "in", "/app")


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


def test_git_tells_what_it_cannot_bring_back(tmp_path):
    folder = tmp_path / "conf"
    write(folder, {"cl\u00e9an": b"", "edited": b"", "staged": b"", ".gitignore": b"ignored"})
    assert uncommitted(folder, [folder / "edited"]) == []
    committed(tmp_path)
    write(folder, dict.fromkeys(("edited", "staged", "new", "ignored"), b"x"))
    run("git", "add", "staged", folder=folder)
    found = uncommitted(folder, sorted(folder.iterdir()))
    assert [each.name for each in found] == ["edited", "ignored", "new", "staged"]


def test_a_repository_that_git_cannot_read_protects_all_files_and_ignores_none(tmp_path):
    write(tmp_path, {".git": b"nonsense", "a": b""})
    with pytest.raises(PublishError, match=r"git cannot tell .*\(fatal: .*\); --force"):
        uncommitted(tmp_path, [tmp_path / "a"])
    assert ignored(tmp_path, [tmp_path / "a"]) == []


def test_the_name_of_a_file_has_at_most_255_bytes_with_its_escapes():
    assert file_name("a" * 255, ()) == "a" * 255
    for name, taken in (("\u00e9" * 128, ()), ("a" * 254, {"a" * 254})):
        with pytest.raises(PublishError, match="too long for a file"):
            file_name(name, taken)


async def test_a_missing_subtree_is_not_fetched_and_a_missing_chroot_is_not_made(fake, tmp_path):
    async with fake.connect("one:1/missing") as zk:
        with pytest.raises(PublishError, match="/app does not exist"):
            await fetch(zk, tmp_path)
        with pytest.raises(PublishError, match="the chroot of --hosts does not exist"):
            await planned(zk, tmp_path)


async def test_all_ancestors_of_an_ephemeral_znode_are_kept(zk, tmp_path):
    await zk.create("/app/a/b/c/worker", ephemeral=True, makepath=True)
    plan = await planned(zk, tmp_path, deletes=True)
    assert (plan.edits, plan.kept) == ([], ["/app/a", "/app/a/b", "/app/a/b/c"])


async def test_a_replica_that_lags_is_read_only_when_it_has_caught_up(autojump_clock):
    async def set_behind_its_back(data):
        servers.cut(behind, leader, other)
        await writer.set("/app", data)
        nursery.start_soon(heal_soon)

    async def heal_soon():
        await trio.sleep(0.1)
        servers.heal()

    async with testing.ensemble(3) as servers, trio.open_nursery() as nursery:
        leader = await servers.elected()
        behind, other = {1, 2, 3} - {leader}
        async with servers.connect(leader) as writer, servers.connect(behind) as reader:
            await writer.create("/app", b"old")
            await set_behind_its_back(b"new")
            seen = (await read_subtree(reader, "/app")).znodes["/app"]
            assert seen.data == b"new"
            await set_behind_its_back(b"newer")
            with pytest.raises(ChangedMeanwhile):
                await require_unchanged(reader, [ZnodeEdit("/app", seen, None)])


async def test_a_fingerprint_does_not_approve_other_data(zk, tmp_path):
    write(tmp_path, {"a": b"reviewed"})
    reviewed = await planned(zk, tmp_path)
    write(tmp_path, {"a": b"edited since"})
    assert (await planned(zk, tmp_path)).fingerprint != reviewed.fingerprint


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


async def test_a_subtree_has_its_containers_and_not_what_is_deleted_meanwhile(fake, zk):
    await zk.put("/app/gone", b"")
    await zk.create("/app/container", container=True)
    await zk.create("/app/ttl", ttl=60)
    fake.before(OpCode.GET_DATA, lambda: None)
    fake.before(OpCode.GET_DATA, lambda: fake.tree.delete("/app/gone"))
    assert [*await data_below(zk, "/app")] == ["", "/container", "/ttl"]


async def test_a_session_with_a_negative_id_owns_ephemeral_znodes_too(zk):
    """ZooKeeper's servers 128 to 255 give out such ids."""
    found = await zk.get(await zk.create("/worker", ephemeral=True))
    nodes = Nodes()
    nodes.put("/", found._replace(stat=found.stat._replace(ephemeral_owner=-(1 << 62))))
    live = await subtree_of(zk, "/worker", Tree(nodes, 0), ())
    assert live.left_alone == {"/worker": "ephemeral"}


async def test_a_subtree_is_read_as_of_one_moment(fake, zk):
    await zk.put_many({"/app/cert": b"1", "/app/private/tls/key": b"1"})

    def release():
        for path in ("/app/cert", "/app/private/tls/key"):
            fake.tree.put(path, b"2")

    for _ in range(3):
        fake.before(OpCode.GET_DATA, lambda: None)
    fake.before(OpCode.GET_DATA, release)
    found = await data_below(zk, "/app")
    assert found["/cert"] == found["/private/tls/key"] == b"2"


async def test_a_mark_of_update_is_no_file_and_is_deleted_only_with_its_parent(zk, tmp_path):
    mark = f"/app/a/{PREFIX}{new_marker()}"
    await zk.put_many({"/app/a": b"1", "/app/op-codes": b"2", mark: b"1"})
    await fetch(zk, tmp_path)
    assert files_in(tmp_path) == {"a": b"1", "op-codes": b"2"}
    assert (await apply(zk, tmp_path, deletes=True)).edits == []
    (tmp_path / "a").unlink()
    await apply(zk, tmp_path, deletes=True)
    assert await zk.get_children("/app") == ["op-codes"]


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
