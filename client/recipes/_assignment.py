"""Which worker should own which shard: rendezvous hashing with capacities.

Every worker computes the assignment by itself, so it depends only on the names. Workers of
different releases share a group: a change to the result would leave shards without an owner during
an upgrade.
"""

from collections import Counter
from collections.abc import Collection
from hashlib import sha256


def assign(shards: Collection[str], workers: Collection[str]) -> dict[str, str]:
    """Return the worker of each shard. The workers' shares differ by at most one.

    Each pair of a shard and a worker has a pseudo-random rank. In the order of these ranks, a shard
    that is still free goes to its pair's worker, unless that worker's share is full. Most shards
    get their first choice, which other workers' coming and going does not change.
    """
    share, larger_shares = divmod(len(shards), len(workers))
    pairs = sorted(
        (sha256(f"{shard}/{worker}".encode()).digest(), shard, worker)
        for shard in shards
        for worker in workers
    )
    owners: dict[str, str] = {}
    counts: Counter[str] = Counter()
    for _rank, shard, worker in pairs:
        if shard in owners or counts[worker] >= share + (larger_shares > 0):
            continue
        owners[shard] = worker
        counts[worker] += 1
        if counts[worker] > share:
            larger_shares -= 1
    return owners
