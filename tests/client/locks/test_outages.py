"""How long a holder may be without a server and keep its lock, as docs/guarantees.md states it."""

import errno

import pytest
import trio

from coord.client import LockLost, testing
from tests.support.pages import page

TRUSTED = 1 - 0.06 - 1 / 3
"""The share of the session timeout for which a holder trusts a proof that its session lives.

A proof is a reply that shows that the session was alive when its request was sent.
"""
SURVIVED = TRUSTED - 1 / 6
"""The share of the session timeout that an outage may last without costing a lock.

This is the worst case, in which the outage begins just before the next proof of the session.
"""
SURVIVED_BY_PINGS = {"sync": TRUSTED - 1 / 12, "ping": 1 - 0.06 - 1 / 12}
"""By `prove=`: the share of the session timeout that an outage may last if pings are proofs.

That is, the server's reply to a ping shows that the session lives. The share applies to a hold that
is older than a sixth of the timeout.
"""
RETRY_SECONDS = 1.0
"""The longest pause between a client's connection attempts while all servers refuse them."""
NEARLY = 0.02
"""The margin that the tests keep from each bound, as a share of the session timeout."""
PHASES = (0.01, 0.25, 0.5, 0.75, 0.99)
"""The moments at which an outage begins, as shares of the time between two proofs of a session."""

timeouts = pytest.mark.parametrize("timeout", [4, 10, 30])


class Network:
    """Simulates an outage of all servers: they fall silent, or break and refuse connections."""

    def __init__(self, servers):
        self.servers = servers
        self._is_refusing = False

    async def open_stream(self, host, port):
        if self._is_refusing:
            raise ConnectionRefusedError(errno.ECONNREFUSED, "the server is down")
        return await self.servers.open_stream(host, port)

    async def fall_silent(self, seconds):
        self.servers.partition(*self.servers.replicas)
        await trio.sleep(seconds)
        self.servers.heal()

    async def refuse(self, seconds):
        self._is_refusing = True
        self.servers.disconnect()
        await trio.sleep(seconds)
        self._is_refusing = False


async def phases_that_lose(outage, timeout, seconds, *, prove="sync", age=1 / 6):
    """Return those of `PHASES` at which an outage of `seconds` makes the client lose its lock.

    A *phase* sets when the outage begins: after the lock has been held for `age + phase / 12`
    session timeouts.
    """
    lost = []
    async with testing.ensemble(replicas=1) as servers:
        network = Network(servers)
        options = {"session_timeout": timeout, "prove": prove, "open_stream": network.open_stream}
        for phase in PHASES:
            async with servers.connect(**options) as zk, trio.open_nursery() as nursery:
                try:
                    async with zk.lock("/x"):
                        await trio.sleep(timeout * (age + phase / 12))
                        nursery.start_soon(outage, network, seconds)
                        await trio.sleep(timeout)
                except LockLost:
                    lost.append(phase)
    return lost


def test_the_manual_states_these_bounds():
    text = " ".join(page("guarantees").split())
    assert f"{SURVIVED:.0%} of the session timeout" in text
    assert all(f"{int(100 * share)}%" in text for share in SURVIVED_BY_PINGS.values())
    for timeout in (4, 10, 30):
        bounds = (SURVIVED * timeout, SURVIVED * timeout - RETRY_SECONDS, TRUSTED * timeout)
        assert " | ".join(f"{seconds:.3g} s" for seconds in bounds) in text


@timeouts
@pytest.mark.parametrize("prove", ["sync", "ping"])
async def test_an_outage_within_the_bound_costs_no_lock(autojump_clock, timeout, prove):
    seconds = (SURVIVED - NEARLY) * timeout
    lost = await phases_that_lose(Network.fall_silent, timeout, seconds, prove=prove, age=1 / 12)
    assert lost == []


@timeouts
@pytest.mark.parametrize("prove", ["sync", "ping"])
async def test_an_older_hold_outlasts_a_longer_outage(autojump_clock, timeout, prove):
    seconds = (SURVIVED_BY_PINGS[prove] - NEARLY) * timeout
    assert await phases_that_lose(Network.fall_silent, timeout, seconds, prove=prove) == []


@timeouts
async def test_a_client_that_is_refused_needs_up_to_a_second_more(autojump_clock, timeout):
    seconds = (SURVIVED - NEARLY) * timeout - RETRY_SECONDS
    assert await phases_that_lose(Network.refuse, timeout, seconds, age=1 / 12) == []


@timeouts
async def test_a_longer_outage_costs_the_lock_if_the_last_proof_is_old(autojump_clock, timeout):
    seconds = (SURVIVED_BY_PINGS["sync"] + NEARLY / 2) * timeout
    assert await phases_that_lose(Network.fall_silent, timeout, seconds) == [PHASES[-1]]


@timeouts
async def test_an_outage_that_outlasts_a_fresh_proof_always_costs_the_lock(autojump_clock, timeout):
    seconds = (TRUSTED + NEARLY) * timeout
    assert await phases_that_lose(Network.fall_silent, timeout, seconds) == list(PHASES)


@timeouts
@pytest.mark.parametrize("prove", ["sync", "ping"])
@pytest.mark.parametrize("phase", PHASES)
async def test_a_holders_writes_never_shorten_the_bound(autojump_clock, timeout, prove, phase):
    """A holder's writes do not shorten the outage that its lock would survive.

    A successful write, even the one that takes the lock, delays the next ping. So it must count as
    proof that the session is alive.
    """
    async with (
        testing.ensemble(replicas=1) as servers,
        servers.connect(session_timeout=timeout, prove=prove) as zk,
    ):
        await trio.sleep(timeout * phase / 6)
        async with zk.lock("/x") as held:
            left = []
            for step in range(100):
                if step == 53:
                    await zk.put("/state", b"")
                await trio.sleep(timeout / 100)
                left.append(held.seconds_left())
    assert min(left) >= (SURVIVED - 0.001) * timeout


def hold_writes_back(servers, replica):
    """Pause a replica's forwarding of its clients' writes for a minute."""
    process = servers._world.running[replica]
    process.replica.links.paused_until_ms = process.now_ms() + 60_000


@timeouts
async def test_a_holder_whose_own_write_waits_keeps_its_lock_until_an_unlock(
    autojump_clock, timeout
):
    """A holder whose write is stuck keeps its lock, but notices when an operator deletes the lock.

    That is hard because the holder's reads queue behind the stuck write. It took a free lock, so it
    watches only the parent, and needs a read to see what has changed.
    """
    async with testing.ensemble() as servers:
        leader = await servers.elected()
        follower = leader % 3 + 1
        async with (
            servers.connect(follower, session_timeout=timeout) as zk,
            servers.connect(leader) as operator,
            trio.open_nursery() as nursery,
        ):

            async def unlock():
                await trio.sleep(timeout)
                assert not held.lost
                for name in await operator.get_children("/x"):
                    await operator.delete(f"/x/{name}")
                await trio.sleep(0.61 * timeout)
                assert held.lost

            with pytest.raises(LockLost):
                async with zk.lock("/x") as held:
                    hold_writes_back(servers, follower)
                    nursery.start_soon(unlock)
                    await zk.put("/waits", b"")
