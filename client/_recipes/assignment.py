"""Which worker should own which shard: rendezvous hashing with capacities.

Every worker computes the assignment by itself, so it depends only on the names. Workers of
different releases share a group: a change to the result would leave shards without an owner during
an upgrade.
"""

from bisect import insort
from collections import Counter
from collections.abc import Collection
from functools import partial
from hashlib import sha256
from heapq import heapify, heappop, heapreplace


def _rank(shard: str, worker: str) -> bytes:
    return sha256(f"{shard}/{worker}".encode()).digest()


class Rankings:
    """The workers of each shard, sorted by rank, and kept from one assignment to the next.

    Hashing every pair again at each change of a large group would delay the client's pings. The
    ranks themselves are not kept: few are needed, and they would take ten times the memory.
    The lists take about 9 bytes for each pair and 100 for each shard: 0.6 MB for 1,024 shards and
    50 workers.
    """

    def __init__(self) -> None:
        self._workers: set[str] = set()
        self._of_shard: dict[str, list[str]] = {}

    def update(self, shards: Collection[str], workers: Collection[str]) -> dict[str, list[str]]:
        """Return these workers in the order of each of these shards."""
        before, self._workers = self._workers, set(workers)
        joined, left = self._workers - before, before - self._workers
        # An insertion computes about log2(n) ranks, and a new sort computes n.
        is_few = len(joined) * len(before).bit_length() < len(workers)
        kept, self._of_shard = self._of_shard if is_few else {}, {}
        for shard in shards:
            rank = partial(_rank, shard)
            if (ranking := kept.get(shard)) is None:
                ranking = sorted(self._workers, key=rank)
            else:
                for worker in left:
                    ranking.remove(worker)
                for worker in joined:
                    insort(ranking, worker, key=rank)
            self._of_shard[shard] = ranking
        return self._of_shard


def assign(
    shards: Collection[str], workers: Collection[str], rankings: Rankings | None = None
) -> dict[str, str]:
    """Return the worker of each shard. The workers' shares differ by at most one.

    Each pair of a shard and a worker has a pseudo-random rank. In the order of these ranks, a shard
    that is still free goes to its pair's worker, unless that worker's share is full. Most shards
    get their first choice, which other workers' coming and going does not change.

    rankings: those of the previous call, to save time. They do not change the result.
    """
    share, larger_shares = divmod(len(shards), len(workers))
    ranked = (rankings or Rankings()).update(shards, workers)
    choices = {shard: iter(ranking) for shard, ranking in ranked.items()}
    owners: dict[str, str] = {}
    counts: Counter[str] = Counter()

    def has_room(worker: str) -> bool:
        return counts[worker] < share + (larger_shares > 0)

    def next_pair(shard: str) -> tuple[bytes, str, str]:
        worker = next(filter(has_room, choices[shard]))  # a full share stays full
        return _rank(shard, worker), shard, worker

    pairs = [next_pair(shard) for shard in choices]  # the best pair of each free shard
    heapify(pairs)
    while pairs:
        _, shard, worker = pairs[0]
        if not has_room(worker):
            heapreplace(pairs, next_pair(shard))
            continue
        heappop(pairs)
        owners[shard] = worker
        counts[worker] += 1
        if counts[worker] > share:
            larger_shares -= 1
    return owners
