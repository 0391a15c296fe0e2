"""The znode `lease_holder`, through which kazoo's leases and ours exclude each other."""

import json
import time
from contextlib import suppress
from functools import partial

import pytest
import trio

from coord import client
from coord.base.wire.numbers import OpCode
from coord.client._locks.queue import kazoo_lease
from tests.client.support.waiting import is_taken

TERM = 10.0
DAY_MS = 86_400_000


@pytest.fixture
def timed(fake):
    """The fake ensemble, with a clock that runs with Trio's but an hour ahead of it."""
    fake.tree.now_ms = lambda: round((trio.current_time() + 3600) * 1000)
    return fake


@pytest.mark.parametrize("seconds", [0, 21], ids=["release", "renewal"])
async def test_a_holder_leaves_the_znode_that_kazoo_has_just_put_in_its_place(fake, zk, seconds):
    def kazoo_takes_it():
        fake.tree.delete("/x/lease_holder")
        fake.tree.put("/x/lease_holder", b"kazoo's")

    with suppress(client.LockLost):
        async with zk.lease("/x", 60):
            fake.before(OpCode.MULTI, kazoo_takes_it)
            await trio.sleep(seconds)
    assert fake.tree["/x/lease_holder"].data == b"kazoo's"


async def test_a_release_goes_on_when_kazoo_has_just_deleted_the_lease_holder(fake, zk):
    async with zk.lease("/x", 60):
        fake.before(OpCode.MULTI, partial(fake.tree.delete, "/x/lease_holder"))
    assert (fake.tree["/x"].data, fake.tree.names("/x")) == (b"", ["clock"])


async def test_kazoo_keeps_a_lease_that_it_takes_just_before_we_get_its_lock(fake, zk):
    def kazoo_takes_it(end):
        record = {"version": 1, "holder": "kazoo", "end": f"{end}-01-01T00:00:00"}
        fake.tree.put("/x/lease_holder", json.dumps(record).encode())

    await zk.create("/x/clock", makepath=True)
    kazoo_takes_it(2000)
    fake.before(OpCode.CREATE2, partial(kazoo_takes_it, 2100))
    assert await is_taken(zk.lease("/x", 60, timeout=0))
    assert b"2100" in fake.tree["/x/lease_holder"].data


@pytest.mark.skipif(not hasattr(time, "tzset"), reason="the time zone cannot be set")
@pytest.mark.parametrize("zone", ["UTC0", "JST-9", "EST5"])
def test_kazoo_and_we_agree_on_the_end_of_a_lease_in_every_time_zone(zone):
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("TZ", zone)
        time.tzset()
        try:
            ours = json.loads(kazoo_lease.record("marker", 86_400.7))
            theirs = client.Znode(json.dumps(ours | {"holder": "kazoo"}).encode(), None)
            left = kazoo_lease.seconds_left(theirs, 86_390)
        finally:
            patch.undo()
            time.tzset()
    assert (ours["end"], left) == ("1970-01-02T00:00:01", 11)


@pytest.mark.parametrize(
    "data", [b"", b"{}", b"[]", b'{"holder": 7}', b'{"holder": "a", "end": ""}']
)
async def test_a_lease_holder_that_kazoo_could_not_read_holds_nothing(zk, data):
    await zk.create("/x/lease_holder", data, makepath=True)
    assert not await is_taken(zk.lease("/x", 60, timeout=0))


async def test_a_term_of_kazoos_ends_in_time_once_the_servers_clock_is_set(timed, zk, nursery):
    async def set_clock():
        await trio.sleep(1)
        timed.tree.now_ms = lambda: DAY_MS

    timed.tree.put("/l", b"")
    timed.tree.put("/l/lease_holder", b'{"holder": "theirs", "end": "1970-01-01T23:00:00"}')
    nursery.start_soon(set_clock)
    async with zk.lease("/l", TERM):
        assert 1 < trio.current_time() < 100
