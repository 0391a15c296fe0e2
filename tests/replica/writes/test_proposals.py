"""The leader packs the replicas' batches of writes (bundles) into entries of bounded size.

A single bundle that exceeds the bound gets an entry of its own.
"""

import pytest

from coord.core.operations.batch import bundles_of, encode_bundle
from coord.core.replica.clients.origin import BYTES_MAX, OPERATIONS_MAX
from coord.core.replica.writes import proposals
from coord.core.replica.writes.proposals import ProposalQueue

START = 5


def entry_sizes(queue: ProposalQueue) -> list[int]:
    sizes = []
    while queue.operations:
        sizes.append(sum(bundle.size for bundle in bundles_of(queue.take_entry(0))))
        assert queue.newest_size == sizes[-1]
    return sizes


@pytest.mark.parametrize(
    ("operations", "entries"),
    [
        ([b"x"] * (OPERATIONS_MAX // 2), [OPERATIONS_MAX, OPERATIONS_MAX // 2]),
        ([bytes(BYTES_MAX // 2 - 100)], [2, 1]),
        ([bytes(BYTES_MAX + 1)], [1, 1, 1]),
    ],
    ids=["operations", "bytes", "one long write"],
)
def test_an_entry_is_bounded_but_takes_any_single_bundle(operations, entries):
    queue = ProposalQueue()
    for _ in range(3):
        queue.add(encode_bundle(1, START, 1, operations))
    assert entry_sizes(queue) == entries


def test_the_leader_drops_bundles_only_while_too_many_wait(monkeypatch):
    bundle, queue = encode_bundle(1, START, 1, [b"x"]), ProposalQueue()
    monkeypatch.setattr(proposals, "WAITING_BYTES_MAX", 2 * len(bundle))
    for empty in (entry_sizes, ProposalQueue.clear, entry_sizes):
        for _ in range(3):
            queue.add(bundle)
        assert queue.operations == 2
        empty(queue)
