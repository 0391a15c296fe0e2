"""Tests the assignment of shards to workers: balance, stability, cost, and a fixed result.

The result is compared with a reference, because workers of different releases must agree on it.
"""

import random
import tracemalloc
from collections import Counter
from hashlib import sha256

import pytest

from coord.client._recipes import assignment as _assignment
from coord.client._recipes.assignment import Rankings, assign


def numbered(count):
    return [str(number) for number in range(count)]


@pytest.mark.parametrize("shards", [0, 1, 5, 64, 257])
@pytest.mark.parametrize("workers", [1, 2, 7, 8, 70])
def test_every_shard_has_a_worker_and_shares_differ_by_at_most_one(shards, workers):
    owners = assign(numbered(shards), numbered(workers))
    assert sorted(owners) == sorted(numbered(shards))
    shares = [Counter(owners.values())[each] for each in numbered(workers)]
    assert max(shares) - min(shares) <= 1
    assert owners == assign(numbered(shards)[::-1], numbered(workers)[::-1])


@pytest.mark.parametrize("fewer", [7, 8])
def test_a_join_or_a_departure_moves_at_most_twice_the_necessary_shards_of_256(fewer):
    rng = random.Random(fewer)
    for _ in range(20):
        workers = [rng.randbytes(16).hex() for _ in range(fewer + 1)]
        before, after = assign(numbered(256), workers[1:]), assign(numbered(256), workers)
        assert sum(before[each] != after[each] for each in before) <= 2 * (256 // len(workers))


def test_the_assignment_is_the_same_in_every_release():
    owners = assign(numbered(16), ["a", "b", "c"])
    assert "".join(owners[each] for each in numbered(16)) == "cbccaaccbcbabaab"


def assigned_by_all_pairs(shards, workers):
    """The reference assignment: it ranks all pairs of shard and worker, as past releases do."""
    share, larger_shares = divmod(len(shards), len(workers))
    pairs = [(sha256(f"{s}/{w}".encode()).digest(), s, w) for s in shards for w in workers]
    owners, counts = {}, Counter()
    for _rank, shard, worker in sorted(pairs):
        if shard not in owners and counts[worker] < share + (larger_shares > 0):
            owners[shard] = worker
            counts[worker] += 1
            larger_shares -= counts[worker] > share
    return owners


def test_kept_rankings_give_the_released_assignment_while_workers_and_shards_come_and_go():
    rng = random.Random(0)
    rankings, shards, workers = Rankings(), set(numbered(30)), {"me"}
    for _ in range(300):
        shards ^= set(rng.sample(numbered(60), rng.choice((0, 0, 1, 20))))
        workers ^= set(rng.sample(numbered(40), rng.choice((0, 1, 1, 2, 25))))
        assert assign(shards, workers, rankings) == assigned_by_all_pairs(shards, workers)


@pytest.mark.parametrize("workers", [49, 51])
def test_a_change_of_a_large_group_hashes_few_of_its_pairs_again(workers, monkeypatch):
    assign(numbered(256), numbered(50), rankings := Rankings())
    hashed = []
    monkeypatch.setattr(_assignment, "sha256", lambda text: hashed.append(text) or sha256(text))
    assign(numbered(256), numbered(workers), rankings)
    assert 256 <= len(hashed) < 256 * 50 / 5


def test_the_rankings_take_the_memory_that_the_limits_state():
    shards, workers, rankings = numbered(256), numbered(51), Rankings()
    tracemalloc.start()
    try:
        rankings.update(shards, workers[:50])
        rankings.update(shards, workers)
        size, _peak = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()
    assert size < 1.1 * 256 * (9 * 51 + 100)
