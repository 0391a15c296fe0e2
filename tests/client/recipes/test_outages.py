"""How long a holder may be without a server and keep its lock, as docs/guarantees.md states it."""

import errno

import pytest
import trio

from coord.client import LockLost, testing
from tests.support.pages import page

TRUSTED = 1 - 0.06 - 1 / 3
"""The share of the session timeout for which a proof is trusted."""
SURVIVED = TRUSTED - 1 / 6
"""The share that is left if the outage begins just before the next proof."""
SURVIVED_BY_PINGS = {"sync": TRUSTED - 1 / 12, "ping": 1 - 0.06 - 1 / 12}
"""The same for a hold that is older than a sixth of the timeout, and whose pings are proofs."""
RETRY_SECONDS = 1.0
"""The longest pause of a client that all servers refuse."""
NEARLY = 0.02
"""The tests stay this share of the timeout away from each bound."""
PHASES = (0.01, 0.25, 0.5, 0.75, 0.99)
"""When an outage begins, as shares of the time between two proofs."""

timeouts = pytest.mark.parametrize("timeout", [4, 10, 30])


class Network:
    """The ways in which one client loses all servers."""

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
    """Return the phases in which an outage costs a lock that is `age` timeouts old."""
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
    """A write is a proof too, and so puts off the next one. Taking the lock is such a write."""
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
    """Let the writes of a replica's clients wait for a minute."""
    process = servers._world.running[replica]
    process.replica.links.paused_until_ms = process.now_ms() + 60_000


@timeouts
async def test_a_holder_whose_own_write_waits_keeps_its_lock_until_an_unlock(
    autojump_clock, timeout
):
    """A free lock's holder watches only the parent, and its next read waits behind its write."""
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
