"""`read_subtree` returns a consistent snapshot of a subtree, even while it changes."""

import pytest
import trio

from coord.base.wire.numbers import OpCode
from coord.client import testing
from coord.client._base.znodes import Nodes, Tree, new_marker
from coord.client._znodes.exactly_once import PREFIX
from coord.programs.publishing.edits import ChangedMeanwhile, ZnodeEdit, require_unchanged
from coord.programs.publishing.subtree import read_subtree, subtree_of
from tests.client.conftest import autojump_clock, fake
from tests.publishing.folders import apply, data_below, fetch, files_in

__all__ = ["autojump_clock", "fake"]


@pytest.fixture
async def zk(fake):
    async with fake.connect() as client:
        yield client


async def test_the_root_subtree_omits_zookeeper(fake, zk, tmp_path):
    await zk.create("/a")
    await fetch(zk, tmp_path, "/")
    assert files_in(tmp_path) == {"a": b""}
    assert (await apply(zk, tmp_path, "/", deletes=True)).edits == []
    await zk.create("/a/zookeeper")
    async with fake.connect("one:1/a") as below:
        for root in ("/", "/zookeeper"):
            assert "/zookeeper" in (await read_subtree(below, root, has_chroot=True)).znodes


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


async def test_a_subtree_has_its_containers_and_not_what_is_deleted_meanwhile(fake, zk):
    await zk.put("/app/gone", b"")
    await zk.create("/app/container", container=True)
    await zk.create("/app/ttl", ttl=60)
    fake.before(OpCode.GET_DATA, lambda: None)
    fake.before(OpCode.GET_DATA, lambda: fake.tree.delete("/app/gone"))
    assert [*await data_below(zk, "/app")] == ["", "/container", "/ttl"]


async def test_a_session_with_a_negative_id_owns_ephemeral_znodes_too(zk):
    """ZooKeeper's servers with the ids 128 to 255 give out negative session ids."""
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
