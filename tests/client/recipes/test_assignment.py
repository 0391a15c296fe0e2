"""Which worker should own which shard."""

import random
from collections import Counter

import pytest

from coord.client.recipes._assignment import assign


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
