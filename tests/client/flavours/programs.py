"""The client calls of the programs in docs/guide/programs.md, for type checkers and for a test.

They are written for Trio, and `rewriting` turns them into programs for asyncio and threads.
Whatever those programs do besides using the client is left out.
"""

from typing import assert_type

import attrs

from coord import client
from coord.client import testing


@attrs.frozen
class Switches:
    size: int = 0


async def nightly_job(zk: client.Client) -> None:
    async with zk.lock("/jobs/report") as held:
        assert_type(held, client.Held)
        if await zk.exists("/done/report/monday") is None:
            await held.client.create("/done/report/monday", b"%d" % held.token, makepath=True)


async def hot_standby(zk: client.Client) -> None:
    async def serve(term: client.Term) -> int:
        await term.update(b"8080")
        term.check()
        return term.token

    token = await zk.run_leader("/services/greeter", serve, restart=client.Backoff(longest=60))
    assert_type(token, int)


async def feature_flags(zk: client.Client) -> None:
    await zk.put("/flags", b'{"size": 3}')
    async with zk.config("/flags", Switches, on_change=print) as config:
        assert_type(await config.ready(), Switches)
        assert_type(config.current, Switches)
    async for flags in zk.config("/flags", Switches):
        if isinstance(flags, client.BadConfig):
            print(*flags.problems)
        else:
            assert_type(flags, Switches)
            return


async def discovery(zk: client.Client) -> None:
    instance = client.Instance("10.0.0.1:8080").encode()
    async with zk.member("/services/web", instance, name="one"):
        async with zk.discover("/services/web") as web:
            with web.using() as chosen:
                assert_type(chosen.address, str)


async def rate_limiter(zk: client.Client) -> None:
    value: client.Value = zk.value("/limits/mail")
    assert_type(await value.update(lambda data: b"%d" % (int(data or b"0") + 10)), bytes)


async def work_queue(zk: client.Client) -> None:
    await zk.ensure_path("/results")
    queue = zk.queue("/thumbnails")
    await queue.put(b"image")
    while await queue.size():
        try:
            async with queue.claim(timeout=1) as claim, claim.finish() as both:
                both.create(f"/results/{claim.id}", b"small " + claim.data)
        except client.TimedOut, client.LockLost:
            continue
        except client.ClientClosed:
            raise
    assert_type(await zk.get_children("/results"), list[str])


async def web_handler(zk: client.Client) -> int:
    async with zk.lock("/locks/orders/7"):
        return await zk.counter("/shipped").add(1)


async def many_keys(zk: client.Client) -> None:
    prices = {f"/prices/{n % 3}/{n}": b"%d" % n for n in range(9)}
    await zk.put_many(prices, progress=lambda done, total: print(total - done))
    await zk.delete("/prices", recursive=True)


async def size_of(settings: client.Typed[Switches]) -> int:
    return (await settings.get()).value.size


async def from_kazoo(zk: client.Client) -> None:
    await zk.put("/settings", b'{"size": 3}')
    async with zk.member("/workers", name="ann"), zk.lock("/locks/resize", b"ann") as held:
        for _ in range(await size_of(zk.typed("/settings", Switches))):
            await held.client.set("/settings", b'{"size": 3}')


async def expiry(servers: testing.Ensemble, zk: client.Client) -> str:
    try:
        async with zk.lock("/locks/nightly"):
            await servers.expire(zk)
            async for _ in zk.watch("/nothing"):
                pass
    except client.LockLost as lost:
        return lost.path
    return "nothing was lost"


async def main() -> str:
    async with testing.ensemble(replicas=1) as servers, servers.connect() as zk:
        for program in (nightly_job, hot_standby, feature_flags, discovery, rate_limiter):
            await program(zk)
        await work_queue(zk)
        await web_handler(zk)
        await many_keys(zk)
        await from_kazoo(zk)
        return await expiry(servers, zk)


async def connecting(hosts: str) -> None:
    async with client.connect(hosts, session_timeout=6) as zk:
        assert_type(zk, client.Client)
