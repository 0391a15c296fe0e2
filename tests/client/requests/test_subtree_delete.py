"""A recursive delete is one transaction where that is possible."""

import pytest

from coord.client import Acl, Id, NoAuth, Permission
from coord.client._requests import subtree_delete
from coord.wire.numbers import OpCode

FILES = {f"/a/{name}/{number}": b"1" for name in "bc" for number in range(5)}


@pytest.mark.usefixtures("autojump_clock")
async def test_a_recursive_delete_removes_all_znodes_in_one_transaction(servers):
    async with servers.connect() as zk:
        await zk.put_many(FILES)
        async with zk.changes("/a") as changes:
            await zk.delete("/a", recursive=True)
            assert len((await anext(changes)).changes) == len(FILES) + 3


@pytest.mark.parametrize("lose", ["drop_request", "drop_reply"])
async def test_the_delete_is_retried_after_a_concurrent_change_or_a_lost_message(fake, zk, lose):
    await zk.put_many(FILES)
    fake.before(OpCode.MULTI, lambda: fake.tree.put("/a/b/late", b""))
    fake.before(OpCode.MULTI, lambda: fake.tree.delete("/a/c/1"))
    getattr(fake, lose)(OpCode.MULTI)
    assert await subtree_delete.delete_at_once(zk._requests, "/a", -1)
    assert "/a" not in fake.tree


@pytest.mark.parametrize("opcode", [OpCode.GET_CHILDREN2, OpCode.MULTI])
async def test_the_delete_succeeds_if_another_client_deletes_the_subtree_first(fake, zk, opcode):
    await zk.create("/a/b", makepath=True)
    fake.before(opcode, lambda: [fake.tree.delete(each) for each in ("/a/b", "/a")])
    assert await subtree_delete.delete_at_once(zk._requests, "/a", -1)


async def test_a_subtree_that_keeps_changing_is_deleted_znode_by_znode(fake, zk):
    await zk.put_many(FILES)
    for number in range(subtree_delete.TRIES):
        fake.before(OpCode.MULTI, lambda number=number: fake.tree.put(f"/a/late-{number}", b""))
    await zk.delete("/a", recursive=True)
    assert "/a" not in fake.tree


async def test_paths_that_exceed_a_request_are_deleted_znode_by_znode(fake, zk):
    await zk.put_many({f"/a/{name * 400_000}": b"" for name in "bcd"})
    assert not await subtree_delete.delete_at_once(zk._requests, "/a", -1)
    await zk.delete("/a", recursive=True)
    assert "/a" not in fake.tree


@pytest.mark.usefixtures("autojump_clock")
@pytest.mark.parametrize("left", [Permission.READ, Permission.DELETE])
async def test_nothing_is_deleted_if_an_acl_forbids_listing_or_emptying_one_folder(servers, left):
    async with servers.connect() as zk:
        await zk.put_many(FILES)
        await zk.set_acls("/a/b", [Acl(left, Id("world", "anyone"))])
        with pytest.raises(NoAuth):
            await zk.delete("/a", recursive=True)
        assert len(await zk.get_children("/a/c")) == 5


@pytest.mark.usefixtures("autojump_clock")
async def test_a_recursive_delete_removes_an_unreadable_leaf(servers):
    async with servers.connect() as zk:
        await zk.put_many(FILES)
        await zk.set_acls("/a/b/1", [Acl(Permission.WRITE, Id("world", "anyone"))])
        assert await subtree_delete.delete_at_once(zk._requests, "/a", -1)
        assert await zk.exists("/a") is None
