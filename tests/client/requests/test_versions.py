"""BadVersion names the znode's current version, if a read after the failed write can find it."""

import pytest
import trio

from coord import client
from coord.base.wire.numbers import OpCode

PRESENT = "^/a: expected version 7, but the present version is 2: read it again"


@pytest.fixture
async def zk(servers):
    async with servers.connect() as root:
        await root.create("/app")
    async with servers.connect(chroot="/app") as zk:
        for data in (b"0", b"1", b"2"):
            await zk.put("/a", data)
        yield zk


async def in_a_transaction(zk):
    async with zk.transaction() as both:
        both.create("/b")
        both.check("/a", 7)


async def in_a_batch(zk):
    async with zk.batch() as batch:
        answer = batch.set("/a", b"", 7)
    answer.result()


async def under_a_lock(zk):
    async with zk.lock("/l") as held:
        await held.client.set("/a", b"", 7)


@pytest.mark.parametrize(
    "write",
    [
        lambda zk: zk.set("/a", b"", 7),
        lambda zk: zk.delete("/a", 7),
        lambda zk: zk.delete("/a", 7, recursive=True),
        in_a_transaction,
        in_a_batch,
        under_a_lock,
    ],
)
async def test_bad_version_names_the_expected_and_the_present_version(servers, zk, write):
    with pytest.raises(client.BadVersion, match=PRESENT):
        await write(zk)


async def test_an_acl_has_a_version_of_its_own(servers, zk):
    with pytest.raises(client.BadVersion, match=r"ACL version 7, but the present ACL version is 0"):
        await zk.set_acls("/a", client.OPEN_ACL, 7)


async def test_an_update_since_an_old_read_names_the_present_version(servers, zk):
    found = await (number := zk.typed("/a", int)).get()
    await number.put(5)
    with pytest.raises(client.BadVersion, match="expected version 2, but the present version is 3"):
        await number.update(6, found)


async def test_bad_version_says_when_the_transaction_itself_changes_the_version(servers, zk):
    both = zk.transaction()
    both.set_data("/a", b"", 2)
    both.set_data("/a", b"", 2)
    with pytest.raises(client.BadVersion, match="an earlier operation of this transaction"):
        await both.commit()


async def test_bad_version_says_when_the_present_version_cannot_be_read(servers, zk):
    servers.drop_next_request(zk, OpCode.EXISTS)
    with pytest.raises(client.BadVersion, match="version 7; the present version could not be read"):
        await zk.set("/a", b"", 7)


async def test_a_success_and_the_conflicts_of_a_recipe_cost_no_read(servers, zk):
    servers.requests.clear()
    await zk.set("/a", b"3", 2)
    async with trio.open_nursery() as nursery:
        for token in (4, 5, 6):
            nursery.start_soon(admit, zk, token)
    assert servers.requests[OpCode.SET_DATA] > 3  # there were conflicts
    assert servers.requests[OpCode.EXISTS] == 0


async def admit(zk, token):
    try:
        await zk.fence("/a").admit(token)
    except client.StaleToken:
        assert token < 6
