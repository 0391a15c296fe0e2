"""Two of coord's locks, elections, semaphores or leases on one path.

The later one waits or raises an error, unless both are read locks or both take permits of one
semaphore.
"""

from contextlib import suppress
from functools import partial
from itertools import product

import pytest
import trio

from coord.client import testing
from tests.client.support.exclusive_recipes import OURS
from tests.client.support.waiting import is_taken, until_quiet

IN_LAYOUTS = {
    f"{name} {layout}": partial(OURS[name], layout=layout)
    for name, layout in [
        *product(OURS.keys() - {"lease"}, ("kazoo", "curator")),
        ("lock", "zk"),
    ]
}
ALL = OURS | dict(sorted(IN_LAYOUTS.items()))


async def outcome(hold):
    try:
        return "waits" if await is_taken(hold) else "enters"
    except ValueError:
        return "is told"


def may_share(first, later):
    """Return whether the recipe `later` may hold a path together with the recipe `first`.

    Readers share a lock, and holders of one layout share a semaphore. A later semaphore in kazoo's
    layout may also join one in our own layout, because it counts our permits too.
    """
    if first.startswith("read_lock") and later.startswith("read_lock"):
        return True
    return first.startswith("semaphore") and later in (first, f"{first} kazoo")


@pytest.mark.parametrize("first", ALL)
async def test_no_later_recipe_enters_beside_a_holder(zk, other, first):
    entered = set()
    for number, later in enumerate(ALL):
        async with ALL[first](zk, f"/{number}"):
            if await outcome(ALL[later](other, f"/{number}", timeout=0)) == "enters":
                entered.add(later)
    assert entered == {later for later in ALL if may_share(first, later)}


@pytest.mark.parametrize(
    ("first", "later", "told"),
    [
        ("lease", "lock", "/x is in use as a lease, so it cannot also be a lock"),
        ("semaphore", "lead", "/x is in use as a semaphore"),
        ("semaphore", "lease", "/x is in use as a semaphore, so it cannot also be a lease"),
        ("lock", "semaphore", "/x is in use as a lock or an election"),
        ("lease", "semaphore", "/x is in use as a lease"),
    ],
)
async def test_the_later_recipe_is_refused_and_may_come_back_afterwards(
    zk, other, first, later, told
):
    async with OURS[first](zk, "/x") as held:
        with pytest.raises(ValueError, match=told):
            async with OURS[later](other, "/x"):
                pytest.fail("two holders")
        held.check()
    if later == "lease":
        await zk.set("/x", b"")  # a lease would not replace the semaphore's limit
    assert await outcome(OURS[later](other, "/x", timeout=0)) == "enters"


async def test_a_lease_waits_for_the_holder_of_a_lock(zk, other, nursery):
    async def hold():
        async with zk.lock("/x"):
            await trio.sleep(30)

    began = trio.current_time()
    nursery.start_soon(hold)
    await until_quiet()
    async with other.lease("/x", 60):
        assert trio.current_time() - began == 30


async def test_the_term_of_a_dead_holder_keeps_locks_out_only_while_it_runs(fake, zk):
    await zk.create(f"/x/term-{1:032x}", b"60.0\n", makepath=True)
    assert await outcome(zk.lock("/x", timeout=0)) == "is told"
    fake.tree.pass_time(62)
    assert await outcome(zk.lock("/x", timeout=0)) == "enters"


@pytest.mark.parametrize("child", ["permits/7", "leases/7", "term-7", 32 * "a"])
async def test_an_applications_own_children_are_no_rivals(zk, child):
    await zk.create(f"/x/{child}", makepath=True)
    assert await outcome(zk.lock("/x", timeout=0)) == "enters"


async def test_a_lock_at_a_child_named_permits_is_no_semaphore(zk):
    async with zk.lock("/x/permits"):
        assert await outcome(zk.lock("/x", timeout=0)) == "enters"


@pytest.mark.parametrize("pair", ["lock semaphore", "lock lease", "lease semaphore"])
async def test_of_two_recipes_that_arrive_together_at_most_one_enters(autojump_clock, pair):
    inside = set()
    entries = []

    async def take(name, zk, path, delay):
        await trio.sleep(delay)
        with suppress(ValueError):
            async with OURS[name](zk, path):
                entries.append(path in inside)
                inside.add(path)
                await trio.sleep(1)
                inside.discard(path)

    first, second = pair.split()
    async with (
        testing.ensemble(1, latency=0.005) as servers,
        servers.connect() as zk,
        servers.connect() as other,
        trio.open_nursery() as nursery,
    ):
        for step in range(-30, 31):
            path = await zk.create(f"/at{step}", b"10")
            nursery.start_soon(take, first, zk, path, 0.2)
            nursery.start_soon(take, second, other, path, 0.2 + step * 0.004)
    assert len(entries) > 50
    assert not any(entries)
