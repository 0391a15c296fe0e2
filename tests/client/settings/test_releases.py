"""Which znodes make up a release (one version) of a configuration, and what its digest covers."""

from coord.client._base.znodes import new_marker
from coord.client._settings.readers import reporting
from coord.client._settings.releases import files_of, release_of, watch_releases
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
