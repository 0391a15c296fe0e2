"""Client requests against real servers: kinds of znodes, snapshots, logins, watches and leases.

Tests in other files also run against real servers if they are marked `at_real_servers`.
"""

import pytest

from coord import client
from tests.client.support.waiting import is_waited_for


@pytest.fixture
async def zk(hosts):
    async with client.connect(hosts) as connected:
        yield connected


async def test_every_kind_of_znode_can_be_created(zk):
    assert await zk.create("/n-", sequence=True) == "/n-0000000000"
    assert await zk.create("/e", ephemeral=True) == "/e"
    assert await zk.create("/e-", ephemeral=True, sequence=True) == "/e-0000000002"
    assert await zk.create("/c", container=True) == "/c"
    assert await zk.create("/t", ttl=60.0) == "/t"
    assert await zk.create("/t-", ttl=60.0, sequence=True) == "/t-0000000005"
    assert await zk.get_ephemerals() == ["/e", "/e-0000000002"]
    assert await zk.get_all_children_number("/") == 6
    assert (await zk.exists("/e")).ephemeral_owner == zk.session.id
    assert await zk.create("/c/", sequence=True) == "/c/0000000000"
    assert await zk.create("/", sequence=True) == "/0000000006"
    with pytest.raises(client.NoChildrenForEphemerals):
        await zk.create("/e/x")
    async with zk.transaction() as both:
        both.create("/d", container=True)
        both.create("/u", ttl=60.0)
    assert both.results == ["/d", "/u"]


async def test_a_snapshot_is_read_at_one_moment(zk):
    await zk.create("/a", b"1")
    snapshot = zk.snapshot()
    snapshot.get("/a")
    snapshot.get_children("/a")
    snapshot.get("/none")
    znode, names, error = await snapshot.read()
    assert (znode, names) == (await zk.get("/a"), [])
    assert isinstance(error, client.NoNode)


async def test_a_login_grants_the_permissions_of_its_identity(zk, hosts):
    await zk.add_auth("digest", "ann:secret")
    assert ("digest", "ann") in await zk.who_am_i()
    await zk.create("/p", b"1", [client.Acl(client.Permission.ALL, client.Id("auth", ""))])
    acls, stat = await zk.get_acls("/p")
    assert (acls[0].id.scheme, stat.aversion) == ("digest", 0)
    async with client.connect(hosts) as other:
        with pytest.raises(client.NoAuth):
            await other.get("/p")
    async with client.connect(hosts, auth=[("digest", "ann:secret")]) as ann:
        assert (await ann.get("/p")).data == b"1"
        assert (await ann.set_acls("/p", client.OPEN_ACL)).aversion == 1


async def test_any_client_reads_the_configuration_and_only_an_administrator_changes_it(zk):
    assert (await zk.get_config()).stat.ephemeral_owner == 0
    # ZooKeeper has reconfiguration switched off, and a standalone server does not even check that
    # setting.
    with pytest.raises((client.NoAuth, client.ReconfigDisabled, client.Unimplemented)):
        await zk.reconfig(leaving="1")


async def test_watches_are_checked_and_removed(zk):
    assert not await zk.check_watches("/")
    await zk.add_watch("/", recursive=True)
    assert await zk.check_watches("/")
    await zk.remove_watches("/")
    with pytest.raises(client.NoWatcher):
        await zk.remove_watches("/")


async def test_a_lease_goes_by_the_clock_of_the_servers(zk, hosts):
    async with client.connect(hosts) as other:
        async with zk.lease("/l", 1.5, b"me") as lease:
            assert await is_waited_for(other.lease("/l", 1.5), 2)
            await zk.counter("/c").add(guard=lease.guard())
        async with other.lease("/l", 1.5, timeout=0) as second:
            assert second.token > lease.token
