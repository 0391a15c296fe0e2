"""Which fast-path votes a candidate counts, to find entries that may already be committed."""

import attrs
import pytest

from coord.core.consensus import messages as m
from coord.core.consensus.epochs import make_epoch
from coord.core.consensus.fast_forced import Word, promised_words
from tests.consensus.scripted import FIRST, ScriptedNode, entries_after, voter

LATER = make_epoch(5, 3)


@pytest.mark.rule("C6", "W6")
def test_an_election_counts_only_the_votes_of_whole_logs_in_the_best_epoch():
    one = ScriptedNode()
    votes = entries_after(one.first, FIRST, b"vote")
    promise = m.VotersPromise(LATER, 0, 2, FIRST, 1, (), 0, votes, are_all=True)
    promises = {
        2: promise,
        3: attrs.evolve(promise, disk_id=3, current_epoch=FIRST - 1),
        4: attrs.evolve(promise, disk_id=4, owed=2),
    }
    words = promised_words((1, 1), one.node._journal, promises, FIRST)
    assert words == {(1, 1): Word(), (2, 2): Word(votes), (3, 3): Word()}


def test_a_candidate_counts_its_own_votes_only_in_the_best_epoch():
    one = voter()
    one.hear(3, m.Offer(FIRST, 1, b"vote"))
    for epoch, count in (FIRST, 1), (LATER, 0):
        assert len(promised_words((1, 1), one.node._journal, {}, epoch)[1, 1].entries) == count
