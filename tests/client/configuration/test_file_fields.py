"""The files of a subtree are the fields of a class."""

import attrs
import pytest
import trio

from coord import client
from coord.client.config_watch import RETRY_SECONDS
from tests.client.configuration.test_readers import ANN, MINE
from tests.client.limits import Limits
from tests.client.waiting import until_quiet


@attrs.frozen
class Site:
    max_rate: int
    pools: dict[str, Limits]
    certificate: str = ""
    logo: bytes = b""
    hosts: tuple[str, ...] = ()
    fallback: Limits | None = None


async def test_files_and_folders_are_fields_and_a_lock_beside_them_is_none(zk):
    await zk.put_many(
        {
            "/app/max-rate": b"7\n",
            "/app/pools/a.json": b'{"rate": 1}',
            "/app/pools/b/rate": b"2",
            "/app/certificate.pem": b"one\ntwo\n",
            "/app/logo.png": b"\x89\0",
            "/app/hosts": b'["a"]',
            "/app/fallback": b'{"rate": 3}',
        }
    )
    async with zk.config("/app", Site) as config, zk.lock("/app/locks/job", b"me"):
        pools = {"a": Limits(1), "b": Limits(2)}
        assert await anext(config) == Site(7, pools, "one\ntwo\n", b"\x89\0", ("a",), Limits(3))
        for path, problem in (("max_rate.json", "two znodes give"), ("README.md", "unknown keys")):
            await zk.create(f"/app/{path}", b"1")
            await until_quiet()
            assert problem in config.refused.problems[0]
            await zk.delete(f"/app/{path}")
        await zk.set("/app/pools/a.json", b"{")
        await until_quiet()
        assert config.refused.problems[0].startswith("pools/a.json: the data are not JSON")


async def test_a_field_that_may_not_be_read_does_not_get_its_default(fake, zk):
    async with fake.connect(auth=ANN) as ann, zk.config("/app", Limits) as config:
        async with ann.transaction() as release:
            release.create("/app")
            release.create("/app/rate", b"1")
            release.create("/app/burst", b"9", acl=MINE)
        with pytest.raises(client.NoAuth, match="/app/burst"):
            await config.ready()
        await ann.set_acls("/app/burst", client.OPEN_ACL)
        await trio.sleep(2 * RETRY_SECONDS)
        assert config.current == Limits(1, 9)
