"""Two clients at two replicas race for one path, and no write may be lost or applied twice."""

from contextlib import suppress

import attrs
import pytest
import trio

from coord import client
from coord.client import testing

SEEDS = 6


@attrs.frozen
class Tally:
    count: int


async def both(work, clients):
    """Run `work` with all clients concurrently; return the results in the order of completion."""
    results = []

    async def call(number, zk):
        results.append(await work(zk, number))

    async with trio.open_nursery() as nursery:
        for number, zk in enumerate(clients, 1):
            nursery.start_soon(call, number, zk)
    await clients[0].sync()
    return results


async def counters(race, zk):
    assert sorted(await race(lambda each, _: each.counter("/a/b").add())) == [1, 2]


async def values(race, zk):
    await race(lambda each, n: each.value("/a/b").update(lambda data: data + b"%d" % n))
    assert (await zk.get("/a/b")).data in (b"12", b"21")


async def objects(race, zk):
    await zk.typed("/a", Tally).create(Tally(0))
    await race(lambda each, _: each.typed("/a", Tally).update(lambda old: Tally(old.count + 1)))
    assert (await zk.typed("/a", Tally).get()).value == Tally(2)


async def puts(race, zk):
    await race(lambda each, n: each.put("/a/b/c", b"%d" % n))
    assert (await zk.get("/a/b/c")).stat.version == 1


async def parents(race, zk):
    await race(lambda each, n: each.create(f"/a/b/c/{n}", makepath=True))
    assert sorted(await zk.get_children("/a/b/c")) == ["1", "2"]


async def deletions(race, zk):
    async def delete(each, _):
        with suppress(client.NoNode):
            await each.delete("/a", recursive=True)

    for name in "bcd":
        await zk.ensure_path(f"/a/{name}/e")
    await race(delete)
    assert await zk.exists("/a") is None


async def fences(race, zk):
    async def admit(each, token):
        with suppress(client.StaleToken):
            await each.fence("/a/b").admit(token)
            return token

    assert 2 in await race(admit)
    with pytest.raises(client.StaleToken):
        await zk.fence("/a/b").admit(1)


async def limits(race, zk):
    await race(lambda each, n: each.set_limit("/a/b", n))
    assert (await zk.get("/a/b")).data in (b"1", b"2")


async def queues(race, zk):
    async def take(each, _):
        async with each.queue("/a/b").claim() as claim:
            return claim.data

    await race(lambda each, n: each.queue("/a/b", bucket_entries=1).put(b"%d" % n))
    assert sorted(await race(take)) == [b"1", b"2"]
    assert await zk.queue("/a/b").size() == 0


async def holds(race, zk):
    inside = []

    async def work(block):
        async with block as held:
            inside.append(held.token)
            await trio.sleep(1)
            inside.append(held.token)

    await race(lambda each, _: work(each.lock("/a/lock")))
    await race(lambda each, _: work(each.lease("/b/lease", 30)))
    await race(lambda each, _: work(each.semaphore("/c/semaphore", 1)))
    assert inside[::2] == inside[1::2]
    assert len(set(inside)) == 6


@pytest.mark.parametrize(
    "case", [counters, values, objects, puts, parents, deletions, fences, limits, queues, holds]
)
async def test_no_write_is_lost_or_done_twice(autojump_clock, case):
    for seed in range(SEEDS):
        async with (
            testing.ensemble(seed=seed, latency=0.002 * (seed % 3)) as servers,
            servers.connect(1) as one,
            servers.connect(2) as two,
        ):

            async def race(work, clients=(one, two)):
                for each in clients:
                    await each.sync()
                return await both(work, clients)

            await case(race, one)
