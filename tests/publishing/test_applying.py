"""`coord config apply` brings a subtree into line with a folder, and notices concurrent changes."""

import os

import pytest
import trio

from coord.base.wire.numbers import OpCode
from coord.client import Acl, ConnectionLoss, Id, OutcomeUnknown, Permission
from coord.programs.publishing.applying import with_acls
from coord.programs.publishing.edits import (
    SENDS_MAX,
    ChangedMeanwhile,
    PublishError,
    ZnodeEdit,
    commit,
)
from tests.client.conftest import autojump_clock, fake
from tests.client.support.round_trips import RoundTrips
from tests.publishing.folders import apply, data_below, fetch, files_in, planned, write

pytestmark = pytest.mark.short

__all__ = ["autojump_clock", "fake"]


@pytest.fixture
async def zk(fake):
    async with fake.connect() as client:
        yield client


async def test_nothing_is_deleted_unless_asked_and_never_an_ephemeral_znode(zk, tmp_path):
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


async def test_the_acls_of_all_parents_are_read_in_one_round_trip(fake, zk, tmp_path):
    await zk.put_many({f"/app/{number}": b"" for number in range(30)})
    write(tmp_path, {f"{number}/new": b"" for number in range(30)})
    plan = await planned(zk, tmp_path)
    async with fake.connect(instruments=[trips := RoundTrips()]) as asking:
        await asking.sync()
        trips.count = 0
        assert (await with_acls(asking, plan, None)).edits == plan.edits
        assert trips.count == 1


@pytest.mark.parametrize("meanwhile", ["set", "create again", "delete", "create"])
async def test_a_concurrent_change_stops_all_writes(zk, tmp_path, meanwhile):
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


@pytest.mark.parametrize("lose", ["drop_reply", "drop_request"])
@pytest.mark.parametrize("files", [{"a": b"1"}, {"a": b"0", "b": b"1"}, {}])
async def test_a_transaction_is_applied_once_although_the_connection_breaks(
    fake, zk, tmp_path, lose, files
):
    await zk.put("/app/a", b"0")
    write(tmp_path, files)
    plan = await planned(zk, tmp_path, deletes=True)
    getattr(fake, lose)(OpCode.MULTI)
    await commit(zk, plan.edits)
    assert await data_below(zk, "/app") == {"": b""} | {f"/{k}": v for k, v in files.items()}


@pytest.mark.parametrize(
    ("lose", "theirs", "error", "ours"),
    [
        ("drop_next_request", "/a", ChangedMeanwhile, b"0"),
        ("drop_next_request", "/a /b", ChangedMeanwhile, b"theirs"),
        ("drop_next_reply", "/a", OutcomeUnknown, b"1"),
    ],
)
async def test_a_write_of_somebody_else_after_a_lost_reply_gives_no_wrong_answer(
    servers, lose, theirs, error, ours
):
    async def interfere():
        await lost.wait()
        servers.partition(zk)
        await other.put_many(dict.fromkeys(theirs.split(), b"theirs"))
        servers.heal()

    async with servers.connect() as zk, servers.connect() as other, trio.open_nursery() as nursery:
        await zk.put_many({"/a": b"0", "/b": b"0"})
        edits = [ZnodeEdit(path, await zk.get(path), b"1") for path in ("/a", "/b")]
        lost = getattr(servers, lose)(zk, OpCode.MULTI)
        nursery.start_soon(interfere)
        with pytest.raises(error):
            await commit(zk, edits)
        assert (await zk.get("/b")).data == ours


async def test_a_transaction_that_always_breaks_the_connection_is_given_up(servers):
    async with servers.connect() as zk:
        for _ in range(SENDS_MAX):
            servers.drop_next_request(zk, OpCode.MULTI)
        with pytest.raises(ConnectionLoss, match="broke 5 times"):
            await commit(zk, [ZnodeEdit("/a", None, b"")])
        assert await zk.exists("/a") is None


async def test_all_ancestors_of_an_ephemeral_znode_are_kept(zk, tmp_path):
    await zk.create("/app/a/b/c/worker", ephemeral=True, makepath=True)
    plan = await planned(zk, tmp_path, deletes=True)
    assert (plan.edits, plan.kept) == ([], ["/app/a", "/app/a/b", "/app/a/b/c"])


async def test_a_fingerprint_does_not_approve_other_data(zk, tmp_path):
    write(tmp_path, {"a": b"reviewed"})
    reviewed = await planned(zk, tmp_path)
    write(tmp_path, {"a": b"edited since"})
    assert (await planned(zk, tmp_path)).fingerprint != reviewed.fingerprint
