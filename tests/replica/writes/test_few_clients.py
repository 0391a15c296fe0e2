"""What group commit does to a few clients that write or lock in a loop, in virtual time."""

import itertools
import random
from collections.abc import Sequence

import pytest
import trio

from coord.core.replica.writes.write_path import PATIENCE_MS
from tests.replica.writes.looping_clients import LoopingClient, Story, locking, writing
from tests.support.timed_ensemble import Conditions, VirtualEnsemble

MESSAGE_MS = 0.1
FLUSH_MS = 1.0
WARM_UP = 30
COUNT = 120
"""The number of writes or holds that a test judges, after `WARM_UP` others."""


def about(ms: float, chance: random.Random) -> float:
    return ms * chance.uniform(0.8, 1.2)


def run(story: Story, clients: int, *, is_spread: bool) -> tuple[list[float], float]:
    """Return the ms between the clients' writes or holds, and the entries that each one costs."""
    chance = random.Random(1)
    around = Conditions(
        travel_ms=lambda _from, _to: about(MESSAGE_MS, chance),
        flush_ms=lambda: about(FLUSH_MS, chance),
    )
    ensemble = VirtualEnsemble(3, "majority", around)
    places = [ensemble.first_leader, *(ensemble.followers if is_spread else ())]
    connected = [
        LoopingClient(ensemble, place, away_ms=MESSAGE_MS)
        for place in itertools.islice(itertools.cycle(places), clients)
    ]
    node = ensemble.running[ensemble.first_leader].node
    noted: list[tuple[float, int]] = []
    # Each client begins while an entry of the others is in flight.
    for client in connected:
        script = story(lambda: noted.append((ensemble.now_ms, node.last_index)))
        client.follow(script, think_ms=lambda: about(0.05, chance))
        ensemble.run_until(lambda: False, 0.5)
    assert ensemble.run_until(lambda: len(noted) > WARM_UP + COUNT)
    times, indexes = zip(*noted[WARM_UP:], strict=True)
    return [b - a for a, b in itertools.pairwise(times)], per_step(indexes)


def per_step(counts: Sequence[int]) -> float:
    return (counts[-1] - counts[0]) / (len(counts) - 1)


@pytest.mark.parametrize("is_spread", [False, True])
def test_the_leader_seldom_holds_back_a_release_of_curators_lock(is_spread):
    gaps_ms, _ = run(locking, 16, is_spread=is_spread)
    two_flushes_and_a_timeout_ms = 2 * FLUSH_MS + PATIENCE_MS
    assert sum(gap >= two_flushes_and_a_timeout_ms for gap in gaps_ms) <= COUNT / 20


@pytest.mark.parametrize("is_spread", [False, True])
def test_two_writers_share_their_entries_and_do_not_take_turns(is_spread):
    _, entries = run(writing, 2, is_spread=is_spread)
    assert entries == pytest.approx(1 / 2, abs=0.02)


async def test_two_contenders_of_our_lock_put_a_release_and_a_join_into_one_entry(servers):
    """Their first handovers make the leader cautious. That must not keep them taking turns."""
    chance = random.Random(1)
    servers.network.delay = lambda *_: about(MESSAGE_MS, chance) / 1000
    servers._world.flush_duration = lambda: about(FLUSH_MS, chance) / 1000
    node = servers._world.running[servers.leader].node
    indexes: list[int] = []

    async def contend(replica: int) -> None:
        async with servers.connect(replica) as zk:
            while len(indexes) <= WARM_UP + COUNT:
                async with zk.lock("/lock"):
                    indexes.append(node.last_index)

    async with trio.open_nursery() as nursery:
        nursery.start_soon(contend, servers.leader)
        await trio.sleep(0.00037)
        nursery.start_soon(contend, next(n for n in servers.replicas if n != servers.leader))
    assert per_step(indexes[WARM_UP:]) < 1.1
