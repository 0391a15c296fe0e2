"""A recursive delete is one transaction where that is possible."""

import pytest

from coord.base.wire.numbers import OpCode
from coord.client import Acl, BadArguments, Id, LockLost, MarshallingError, NoAuth, Permission
from coord.client._requests import subtree_delete
from tests.client.conftest import at_real_servers

FILES = {f"/a/{name}/{number}": b"1" for name in "bc" for number in range(5)}
SHAPES = {
    "flat": [f"/a/{number}" for number in range(1000)],
    "binary": ["/a/" + "/".join(f"{number:09b}") for number in range(512)],
}
"""The leaves of trees with about 1,000 znodes."""


@pytest.fixture
def in_steps(monkeypatch):
    monkeypatch.setattr(subtree_delete, "FRAME_BYTES_MAX", 10)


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


async def test_a_subtree_that_keeps_changing_is_deleted_in_steps(fake, zk):
    await zk.put_many(FILES)
    for number in range(subtree_delete.TRIES):
        fake.before(OpCode.MULTI, lambda number=number: fake.tree.put(f"/a/late-{number}", b""))
    await zk.delete("/a", recursive=True)
    assert "/a" not in fake.tree


async def test_paths_that_exceed_a_request_are_deleted_in_steps(fake, zk):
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


@pytest.mark.parametrize("is_large", [False, True])
@pytest.mark.parametrize("shape", SHAPES)
async def test_a_thousand_znodes_take_at_most_fifty_requests(fake, zk, request, shape, is_large):
    if is_large:
        request.getfixturevalue("in_steps")
    await zk.put_many(dict.fromkeys(SHAPES[shape], b""))
    fake.requests.clear()
    await zk.delete("/a", recursive=True)
    assert fake.requests.total() <= 50
    assert "/a" not in fake.tree


async def test_three_znodes_take_five_requests(fake, zk):
    await zk.put_many({"/a/b": b"", "/a/c": b""})
    fake.requests.clear()
    await zk.delete("/a", recursive=True)
    assert fake.requests == {OpCode.DELETE: 1, OpCode.GET_CHILDREN2: 3, OpCode.MULTI: 1}


@at_real_servers
@pytest.mark.usefixtures("in_steps")
async def test_the_steps_delete_the_subtree_below_a_chroot_and_nothing_else(fake, zk):
    await zk.put_many({f"/app/{top}/{n // 10}/{n}": b"" for top in ("a", "ab") for n in range(300)})
    async with fake.connect("one:1/app") as inner:
        await inner.delete("/a", recursive=True)
    assert await zk.get_children("/app", sync=True) == ["ab"]
    assert await zk.get_all_children_number("/app/ab") == 330


@pytest.mark.usefixtures("in_steps")
@pytest.mark.parametrize("fault", ["create", "delete", "drop_request", "drop_reply", "too large"])
async def test_a_step_that_fails_does_not_stop_the_delete(fake, zk, fault):
    await zk.put_many(FILES)
    if fault == "create":
        fake.before(OpCode.MULTI, lambda: fake.tree.put("/a/b/1/late", b""))
    elif fault == "delete":
        fake.before(OpCode.MULTI, lambda: fake.tree.delete("/a/c/1"))
    elif fault == "too large":
        fake.refuse_next(OpCode.MULTI, MarshallingError.code)
    else:
        getattr(fake, fault)(OpCode.MULTI)
    await zk.delete("/a", recursive=True)
    assert "/a" not in fake.tree


@pytest.mark.usefixtures("in_steps")
@pytest.mark.parametrize("left", [Permission.READ, Permission.DELETE])
async def test_the_steps_end_at_a_folder_that_may_not_be_listed_or_emptied(zk, left):
    await zk.put_many(FILES)
    await zk.set_acls("/a/b", [Acl(left, Id("world", "anyone"))])
    with pytest.raises(NoAuth, match="/a/b"):
        await zk.delete("/a", recursive=True)


@pytest.mark.usefixtures("in_steps")
async def test_nothing_is_deleted_below_the_root_of_the_servers(fake, zk):
    await zk.put_many(FILES)
    with pytest.raises(BadArguments):
        await zk.delete("/", recursive=True)
    assert all(path in fake.tree for path in FILES)


@pytest.mark.usefixtures("in_steps")
async def test_a_holder_takes_no_step_once_its_lock_is_gone(fake, zk):
    def unlock():
        for name in fake.tree.names("/lock"):
            fake.tree.delete(f"/lock/{name}")

    await zk.put_many(FILES)
    with pytest.raises(LockLost):
        async with zk.lock("/lock") as held:
            fake.before(OpCode.MULTI_READ, unlock)
            await held.client.delete("/a", recursive=True)
    assert all(path in fake.tree for path in FILES)
