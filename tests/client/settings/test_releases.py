"""Which znodes make up a release (one version) of a configuration, and what its digest covers."""

import pytest
import trio

from coord.base.wire.numbers import OpCode
from coord.client import OPEN_ACL, testing
from coord.client._base.znodes import new_marker
from coord.client._settings.readers import reporting
from coord.client._settings.releases import files_of, release_of, watch_releases
from tests.client.support.acls import ANN, MINE
from tests.client.support.sample_settings import state_of
from tests.client.support.waiting import says_nothing


async def test_a_deleted_file_makes_another_release_and_a_revert_the_earlier_one(zk):
    await zk.put_many({"/app/a": b"1", "/app/b": b"2"})
    first = release_of(await state_of(zk))
    await zk.delete("/app/b")
    second = release_of(await state_of(zk))
    await zk.create("/app/b", b"2")
    third = release_of(await state_of(zk))
    assert first.digest == third.digest != second.digest
    assert first.zxid < second.zxid < third.zxid


async def test_marks_ephemeral_znodes_and_reports_belong_to_no_release(zk):
    await zk.put("/app/db", b"1")
    async with watch_releases(zk, "/app") as releases, reporting(zk, "/app/db", "web"):
        await anext(releases)
        await zk.create("/app/alive", ephemeral=True)
        await zk.create(f"/app/db/op-{new_marker()}", b"1")  # as older clients leave them
        await zk.value("/app/db").set(b"1")
        assert await says_nothing(releases)
        assert list(files_of(await state_of(zk))) == ["/", "/db"]


async def publish(zk, data, names=("user", "password")):
    async with zk.transaction() as release:
        for name in names:
            release.set_data(f"/db/{name}", data)


async def test_a_file_that_a_new_acl_has_closed_mixes_no_releases(fake, zk):
    await zk.put_many({"/db/user": b"old", "/db/password": b"old"})
    taken = []
    async with (
        fake.connect(auth=ANN) as ann,
        zk.config("/db", dict[str, str], on_change=taken.append) as config,
    ):
        await config.ready()
        await ann.set_acls("/db/password", MINE)
        await publish(ann, b"new")
        await trio.sleep(20)
        assert config.is_stale
        await ann.set_acls("/db/password", OPEN_ACL)
        await trio.sleep(20)
    assert [[*each.values()] for each in taken] == [["old", "old"], ["new", "new"]]


@pytest.mark.parametrize("then", ["nothing", "set", "delete"])
async def test_a_change_is_found_that_was_hidden_only_for_a_moment(fake, zk, then):
    await zk.put_many({"/db/user": b"old", "/db/password": b"old"})
    async with fake.connect(auth=ANN) as ann, watch_releases(zk, "/db") as releases:
        await anext(releases)
        await ann.set_acls("/db/password", MINE)
        await publish(ann, b"new")
        if then == "delete":
            await ann.delete("/db/password")
        else:
            await ann.set_acls("/db/password", OPEN_ACL)
        if then == "set":
            await publish(ann, b"newer", ["password"])
        assert b"old" not in {each.data for each in (await anext(releases)).values()}


@pytest.mark.usefixtures("autojump_clock")
async def test_acls_that_change_elsewhere_all_the_time_starve_no_reader():
    async def change_acls():
        while True:
            await other.set_acls("/elsewhere", OPEN_ACL)

    names = [f"f{number}" for number in range(300)]
    async with (
        testing.ensemble(1, latency=0.05) as servers,
        servers.connect(in_flight=20) as zk,
        servers.connect() as other,
        trio.open_nursery() as nursery,
    ):
        await other.put_many({"/elsewhere": b""} | {f"/db/{name}": b"0" for name in names})
        nursery.start_soon(change_acls)
        with trio.fail_after(30):
            async with zk.config("/db", dict[str, int]) as config:
                assert await anext(config) == dict.fromkeys(names, 0)
                await publish(other, b"1", names)
                assert await anext(config) == dict.fromkeys(names, 1)
        nursery.cancel_scope.cancel()


async def test_a_reader_compares_its_files_only_once_after_an_acl_has_changed(fake, zk, other):
    await zk.put_many({"/elsewhere": b"", "/db/user": b"0", "/db/password": b"0"})
    await other.set("/", b"")  # or its introduction would be counted
    async with watch_releases(zk, "/db") as releases:
        await anext(releases)
        compared = []
        for number in range(1, 4):
            if number == 2:
                await other.set_acls("/elsewhere", OPEN_ACL)
            await publish(other, b"%d" % number)
            fake.requests.clear()
            await anext(releases)
            compared.append(fake.requests[OpCode.EXISTS])
            assert fake.requests[OpCode.GET_DATA] == 3
        assert compared == [0, 3, 0]


@pytest.mark.parametrize("lost", [OpCode.GET_DATA, OpCode.EXISTS])
async def test_a_release_arrives_although_the_connection_breaks_meanwhile(fake, zk, other, lost):
    await zk.put_many({"/elsewhere": b"", "/db/user": b"0", "/db/password": b"0"})
    async with watch_releases(zk, "/db") as releases:
        await anext(releases)
        await other.set_acls("/elsewhere", OPEN_ACL)
        await publish(other, b"1", ["user"])
        if lost == OpCode.GET_DATA:
            fake.before(lost, lambda: None)  # the file is read, and then the count is lost
        fake.drop_reply(lost)
        assert (await anext(releases))["/user"].data == b"1"
