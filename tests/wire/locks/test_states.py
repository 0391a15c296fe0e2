"""`describe_lock`, `coord locks` and the console name the same holders and waiters.

If a holder's znode is unreadable, `describe_lock` raises instead.
"""

import json

import pytest
import trio

from coord.base.wire.locks.strays import SHIELD
from coord.cli.holders.breaking import blockers, evict
from coord.cli.holders.survey import Survey
from coord.client import Acl, Id, NoAuth, Permission, testing
from tests.console.visitors import Visitor, console
from tests.support.reservations import first_and_waiting

pytestmark = pytest.mark.short

A, B, C = ("a" * 32, "b" * 32, "c" * 32)
CURATOR = "_c_01234567-0123-4123-8123-0123456789ab"
GO = f"_c_{'0' * 32}-lock-"


def kazoos(year):
    return json.dumps({"version": 1, "holder": "kz", "end": f"{year}-01-01T00:00:00"})


class Stage:
    """One replica whose locks are viewed in three ways: client, `coord locks` and console.

    All three use the replica's clock.
    """

    def __init__(self, servers, zk, nursery):
        self.servers, self.zk, self._nursery = servers, zk, nursery
        self.process = servers._serving_leader

    async def take(self, recipe, *arguments, layout="coord", names="abc", path="/x"):
        async def stay(name):
            async with (
                self.servers.connect() as zk,
                getattr(zk, recipe)(path, *arguments, name.encode(), layout=layout),
            ):
                await trio.sleep_forever()

        for name in names:
            self._nursery.start_soon(stay, name)
            await trio.sleep(1)

    async def create(self, znodes):
        """Create the znodes of a {path: data} dict.

        A path that ends with "#" is ephemeral and sequential; one that ends with "!" is only
        ephemeral.
        """
        for path, data in znodes.items():
            flags = {"ephemeral": path[-1] in "#!", "sequence": path[-1] == "#"}
            await self.zk.create(path.rstrip("#!"), data.encode(), makepath=True, **flags)
        await trio.sleep(2)

    async def by_client(self, path):
        lock = await self.zk.describe_lock(path)
        return [[each.data.decode() for each in side] for side in (lock.holders, lock.waiting)]

    async def by_command(self, path):
        locks = [each for each in await Survey(self.zk).below("/") if each.path == path]
        assert [each.parties for each in locks] == [
            each.parties for each in await Survey(self.zk).of(path)
        ]
        return [
            [each.name for lock in locks for each in lock.holders if not each.has_expired],
            [each.name for lock in locks for each in lock.waiting],
        ]

    def by_console(self, path):
        told = Visitor(console({1: self.process}, 1)).told("locks")
        queues = (each for each in told["queues"] if each["path"] == path)
        rows = (each for queue in queues for each in queue["contenders"])
        shown = [each for each in rows if not each.keys() & {"failed", "expired"}]
        assert told["holders"] == sum(each["holders"] for each in told["queues"])
        return [
            [each.get("says") for each in shown if each["holds"] == holds]
            for holds in (True, False)
        ]

    async def assert_all_see(self, holders, waiting, path="/x"):
        zxid = self.process.replica.machine.zxid
        expected = [holders.split(), waiting.split()]
        assert (await self.by_command(path), self.by_console(path)) == (expected, expected)
        assert self.process.replica.machine.zxid == zxid, "a listing has written"
        assert await self.by_client(path) == expected


@pytest.fixture
async def stage(autojump_clock, monkeypatch):
    async with (
        testing.ensemble(1) as servers,
        servers.connect() as zk,
        trio.open_nursery() as nursery,
    ):
        made = Stage(servers, zk, nursery)
        for module in ("cli.holders.survey", "client._locks.description"):
            monkeypatch.setattr(
                f"coord.{module}.time_of_day", lambda: made.process.wall_ms() / 1000
            )
        yield made
        nursery.cancel_scope.cancel()


@pytest.mark.parametrize("layout", ["coord", "kazoo", "curator"])
@pytest.mark.parametrize(
    ("recipe", "holders", "waiting"),
    [
        (["lock"], "a", "b c"),
        (["lead"], "a", "b c"),
        (["read_lock"], "a b c", ""),
        (["semaphore", 2], "a b", "c"),
    ],
)
async def test_all_agree_on_each_recipe_in_each_layout(stage, layout, recipe, holders, waiting):
    await stage.take(*recipe, layout=layout)
    await stage.assert_all_see(holders, waiting)


STATES = {
    "a lease": ({f"/x/term-{A}": "60\na", f"/x/{B}__lock__#": "b"}, "a", "b"),
    "an expired lease": ({f"/x/term-{A}": "0.5\na", "/x/clock": ""}, "", ""),
    "a lock beside an expired lease": (
        {f"/x/term-{A}": "0.5\na", f"/x/{B}__lock__#": "b"},
        "b",
        "",
    ),
    "a term with foreign data": ({f"/x/term-{A}": "-inf\na"}, "", ""),
    "kazoo's lease": ({"/x/lease_holder": kazoos(9001)}, "kz", ""),
    "kazoo's expired lease": ({"/x/lease_holder": kazoos(1971)}, "", ""),
    "kazoo's lease after ours": (
        {f"/x/term-{A}": "0.5\na", "/x/lease_holder": kazoos(9001)},
        "kz",
        "",
    ),
    "a permit that is not granted": (
        {
            f"/x/leases/{CURATOR}-lease-#": "a",
            f"/x/locks/{CURATOR}-lock-#": "b",
            f"/x/leases/{CURATOR}b-lease-#": "b",
        },
        "a",
        "b",
    ),
    "a waiter without permits": ({"/x": "1", f"/x-__lock__/{A}__lock__#": "a"}, "", "a"),
    "a lock where a semaphore was": ({"/x-__lock__": "", f"/x/{A}__lock__#": "a"}, "a", ""),
    "a failed Go client": ({f"/x/{SHIELD}": '{"first": 0}', f"/x/{GO}#": "go"}, "", ""),
    "names of an application": (
        {"/x/block-0000000000": "no", f"/x/{'9' * 5000}lock-{'9' * 5000}!": "no", "/x/lock-#": "a"},
        "a",
        "",
    ),
}


@pytest.mark.parametrize("state", STATES)
async def test_all_agree_on_the_znodes_of_other_clients(stage, state):
    znodes, holders, waiting = STATES[state]
    await stage.create(znodes)
    await stage.assert_all_see(holders, waiting)


async def test_all_agree_that_a_reservation_waits_until_it_is_granted(stage):
    await first_and_waiting(stage.zk, "/x", "a")
    await stage.assert_all_see("", "a")


async def test_all_agree_on_a_lock_whose_path_looks_like_a_semaphores_door(stage):
    await stage.create({"/room": "3"})
    await stage.take("lock", path="/room/door")
    await stage.assert_all_see("a", "b c", "/room/door")


@pytest.mark.parametrize("name", [f"term-{A}", "lease_holder", f"{A}__lock__0000000000"])
async def test_an_unreadable_holder_is_shown_and_the_client_raises(stage, name):
    private = [Acl(Permission.ALL, Id("digest", "ann:x"))]
    await stage.create({"/x": ""})
    data = kazoos(9001) if name == "lease_holder" else "60\na"
    await stage.zk.create(f"/x/{name}", data.encode(), private, ephemeral=name.startswith(A))
    assert await stage.by_command("/x") == [["a client whose znode you may not read"], []]
    assert stage.by_console("/x") == [[None], []]
    with pytest.raises(NoAuth):
        await stage.by_client("/x")


@pytest.mark.parametrize(
    ("name", "data", "has_expired"),
    [
        (f"term-{A}", "0.5\na", True),
        ("lease_holder", kazoos(1971), True),
        ("lease_holder", kazoos(9001), False),
    ],
)
async def test_a_lease_is_listed_and_can_be_unlocked_even_if_expired(
    stage, name, data, has_expired
):
    await stage.create({f"/x/{name}": data})
    [lock] = await Survey(stage.zk).below("/")
    assert (lock.kind, lock.holders[0].has_expired) == ("lease", has_expired)
    assert await evict(stage.zk, "/x", *blockers(lock))
    assert await stage.zk.get_children("/x") == []
