"""How `PartialHistory` builds a gapless log from pieces that overlap, come early or are damaged."""

import random

import attrs
import pytest

from coord.core.consensus.history import PartialHistory, whole_run
from coord.core.consensus.messages import LogPrefix
from tests.storage.samples import history

HISTORY = history(20)


def mark_before(index: int) -> LogPrefix:
    return LogPrefix(index - 1, HISTORY[index - 2].chain if index > 1 else 0)


@pytest.mark.parametrize("seed", range(20))
def test_pieces_in_any_order_and_number_give_one_run(seed):
    rng = random.Random(seed)
    history = PartialHistory(mark_before(3))
    while history.tip.index < 20:
        first = rng.randint(1, 20)
        history.offer(mark_before(first), HISTORY[first - 1 : rng.randint(first, 20)])
        reached = history.tip.index
        assert history.entries == HISTORY[2:reached]
        assert reached < 3 or history.tip.chain == HISTORY[reached - 1].chain


@pytest.mark.parametrize(
    "damage", [{"payload": b"x"}, {"chain": 1}, {"epoch": 5}, {"kind": 0}, {"index": 9}]
)
def test_a_damaged_entry_ends_the_history(damage):
    entries = list(HISTORY)
    entries[3] = attrs.evolve(entries[3], **damage)
    history = PartialHistory(mark_before(1))
    history.offer(mark_before(1), entries)
    assert (history.entries, history.tip) == (HISTORY[:3], mark_before(4))


def test_entries_of_another_history_do_not_attach():
    assert whole_run(LogPrefix(2, 12345), HISTORY[2:]) == []


def test_taking_entries_leaves_the_rest_in_place():
    history = PartialHistory(mark_before(1))
    history.offer(mark_before(1), HISTORY[:10])
    size = history.size
    assert history.take_until(4) == HISTORY[:4]
    assert history.entries == HISTORY[4:10]
    assert history.size < size
    assert history.take_until(2) == []
    history.offer(mark_before(11), HISTORY[10:])
    assert history.take_until(20) == HISTORY[4:]
    assert history.size == 0


def test_entries_that_were_taken_no_longer_count_in_the_size():
    history = PartialHistory(mark_before(1))
    history.offer(mark_before(1), HISTORY[:10])
    history.take_until(10)
    assert history.size == 0
