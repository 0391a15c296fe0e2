"""The operations on znodes, mostly against the fake ensemble.

`test_at_real_servers.py` has more tests against real servers.
"""

import pytest
import trio
import trio.testing

from coord import client
from coord.base.parallel import for_each
from coord.base.wire.numbers import OpCode, WatcherType
from tests.client.conftest import at_real_servers

ACL = [client.Acl(client.Permission.READ | client.Permission.CREATE, client.OPEN_ACL[0].id)]


async def test_delete_recursive_deletes_a_subtree_and_accepts_a_missing_one(fake, zk, monkeypatch):
    monkeypatch.setattr("coord.client._requests.subtree_delete.TRIES", 0)
    await zk.put_many({f"/a/{name}/{number}": b"" for name in "bcd" for number in range(300)})
    for _ in range(3):
        fake.before(OpCode.MULTI, lambda: fake.tree.put("/a/b/late", b""))
    fake.drop_reply(OpCode.DELETE)
    for _ in range(2):
        await zk.delete("/a", recursive=True)
        assert fake.tree.names("/") == []


async def test_delete_recursive_tolerates_a_concurrent_delete(fake, zk, monkeypatch):
    monkeypatch.setattr("coord.client._requests.subtree_delete.TRIES", 0)
    await zk.create("/a/b", makepath=True)
    fake.before(OpCode.GET_CHILDREN2, lambda: [fake.tree.delete(each) for each in ("/a/b", "/a")])
    await zk.delete("/a", recursive=True)
    assert "/a" not in fake.tree


@pytest.mark.parametrize("refusal", [client.ThrottledOp, client.NotReadOnly])
async def test_a_recipe_asks_again_when_a_server_refuses_for_the_moment(fake, zk, refusal):
    fake.refuse_next(OpCode.SYNC, refusal.code)
    await zk.barrier("/open").wait()
    assert fake.requests[OpCode.SYNC] == 2


@at_real_servers
async def test_a_chroot_is_put_before_every_path_and_taken_off_again(fake, zk):
    async with fake.connect("one:1/app/x") as inner:
        await inner.create("/", makepath=True)
        await inner.create("/e", ephemeral=True)
        assert fake.tree.names("/app/x") == ["e"]
        assert await inner.get_children("/") == ["e"]
        assert await inner.get_ephemerals() == ["/e"]
        assert await inner.get_all_children_number("/") == 1
        async with inner.transaction() as both:
            both.create("/s-", sequence=True)
            both.set_data("/", b"z")
        async with inner.batch() as batch:
            made = batch.create("/s-", sequence=True)
        assert both.results[0] == "/s-0000000001"
        assert made.result() == "/s-0000000002"
    assert (await zk.get("/app/x")).data == b"z"


async def test_the_prefix_of_ephemerals_is_below_the_chroot(fake, zk):
    await zk.create("/app")
    async with fake.connect("one:1/app") as inner:
        for path in ("/job-1", "/other"):
            await inner.create(path, ephemeral=True)
        assert await inner.get_ephemerals("/job") == ["/job-1"]


async def test_the_first_error_of_many_requests_ends_the_others(autojump_clock):
    async def work(seconds):
        await trio.sleep(seconds)
        raise KeyError(seconds)

    with trio.fail_after(2), pytest.raises(KeyError, match="1"):
        await for_each(work, [5, 1])


async def test_a_recursive_delete_with_a_wrong_version_deletes_nothing(zk):
    await zk.create("/a/b", makepath=True)
    with pytest.raises(client.BadVersion):
        await zk.delete("/a", 1, recursive=True)
    assert await zk.get_children("/a") == ["b"]


async def test_a_write_with_a_wrong_version_is_refused(zk):
    await zk.create("/a")
    async with zk.batch() as batch:
        answers = batch.set("/a", b"", 7), batch.delete("/a", 7)
    assert [each.error for each in answers] == [client.BadVersion.code] * 2
    (both := zk.transaction()).delete("/a", 7)
    for write in (both.commit, lambda: zk.set_acls("/a", ACL, 7), lambda: zk.delete("/a", 7)):
        with pytest.raises(client.BadVersion):
            await write()


async def test_watches_are_added_checked_and_removed_by_their_kind(fake, zk):
    await zk.add_watch("/a", recursive=True)
    assert fake.connections[0].watched(WatcherType.PERSISTENT_RECURSIVE) == {"/a"}
    assert not await zk.check_watches("/a", WatcherType.CHILDREN)
    with pytest.raises(client.NoWatcher):
        await zk.remove_watches("/a", WatcherType.CHILDREN)
