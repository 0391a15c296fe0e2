"""The fast path at a voter, one input at a time. `test_fast_path` has whole ensembles."""

import pytest

from coord.core.consensus import messages as m
from coord.core.consensus.effects import InstalledSnapshot
from coord.core.consensus.fast_voter import SILENCE, VOTES_BYTES_MAX, VOTES_MAX
from tests.consensus.scripted import (
    FIRST,
    ScriptedNode,
    entries_after,
    open_window,
    prefix,
    voter,
)


@pytest.mark.rule("W1")
def test_only_the_leader_opens_a_window():
    one = voter()
    open_window(one, 2, sender=3)
    assert one.node.window == 1


def test_a_voter_leaves_a_window_that_the_leader_no_longer_announces():
    one = voter()
    one.wait(SILENCE * one.settings.heartbeat_ms)
    assert one.node.can_offer
    one.wait(10)
    assert not one.node.can_offer


def test_undecided_votes_are_limited_in_size():
    one = voter()
    for _ in range(3):
        one.hear(3, m.Offer(FIRST, 1, bytes(VOTES_BYTES_MAX // 2)))
    assert len(one.node.newest_votes(3)) == 2


@pytest.mark.rule("W7")
@pytest.mark.parametrize("trimmed", [0, 1])
def test_a_voter_that_has_trimmed_the_entries_asked_for_gives_no_final_word(trimmed):
    one = voter()
    entries = entries_after(one.first, FIRST, b"2", b"3")
    one.node.snapshot_received(
        InstalledSnapshot(3, FIRST, entries[1].chain, "tree", one.configuration)
    )
    one.hear(2, m.CloseWindow(FIRST, 1, prefix(entries[1 - trimmed])))
    assert len(one.take(m.FinalWord)) == 1 - trimmed


def test_only_the_leader_closes_a_window():
    one = voter()
    one.hear(3, m.CloseWindow(FIRST, 1, prefix(one.last)))
    assert (one.node.window, one.take(m.FinalWord)) == (1, [])


def test_undecided_votes_are_limited_in_number():
    one = voter()
    for number in range(VOTES_MAX + 1):
        one.hear(3, m.Offer(FIRST, 1, b"%d" % number))
    assert len(one.node.newest_votes(2 * VOTES_MAX)) == VOTES_MAX


@pytest.mark.rule("W4")
def test_a_missed_offer_gets_one_vote_though_the_voter_joins_its_window_twice():
    one = voter()
    one.hear(3, m.Offer(FIRST, 2, b"early"))
    open_window(one, 2)
    assert [vote.payload for vote in one.node._journal.voted] == [b"early"]
    entries = entries_after(one.first, FIRST, b"early", *[b"later"] * 2 * VOTES_MAX)
    one.hear(2, m.Propose(FIRST, 1, prefix(one.first), 1, entries))
    assert not one.node.can_offer
    open_window(one, 2)
    assert (one.node.can_offer, list(one.node._journal.voted)) == (True, [])


@pytest.mark.rule("W2")
@pytest.mark.parametrize("answer", [m.Vote, m.FinalWord])
def test_a_vote_and_a_final_word_leave_only_when_they_are_durable(answer):
    one = voter()
    one.disk_works = False
    closing = m.CloseWindow(FIRST, 1, prefix(one.last))
    one.hear(2, m.Offer(FIRST, 1, b"write") if answer is m.Vote else closing)
    assert not one.take(answer)
    one.disk_works = True
    one.run()
    assert one.take(answer)


@pytest.mark.rule("W3")
def test_a_voter_counts_its_own_vote_only_when_it_is_durable():
    one = voter()
    one.disk_works = False
    (offered,) = entries_after(one.first, FIRST, b"write")
    one.hear(3, m.Offer(FIRST, 1, offered.payload))
    for peer in one.peers:
        one.hear(peer, m.Vote(FIRST, 1, peer, (prefix(one.first), prefix(offered))))
    assert one.applied == [one.first]
    one.disk_works = True
    one.run()
    assert one.applied == [one.first, offered]


@pytest.mark.rule("W7")
def test_a_voter_that_has_lost_a_vote_says_so_and_votes_only_in_a_later_window():
    one = voter()
    one.hear(3, m.Offer(FIRST, 1, b"lost"))
    one.disk.entries.pop()
    one.restart()
    open_window(one, 1)
    assert not one.node.window
    one.hear(2, m.CloseWindow(FIRST, 1, prefix(one.last)))
    assert [word.are_all for _, word in one.take(m.FinalWord)] == [False]
    open_window(one, 2)
    assert one.node.window == 2


def test_a_late_close_neither_ends_a_later_window_nor_learns_of_its_votes():
    one = voter()
    open_window(one, 2)
    one.hear(3, m.Offer(FIRST, 2, b"later"))
    one.hear(2, m.CloseWindow(FIRST, 1, prefix(one.last)))
    assert (one.node.window, [word.entries for _, word in one.take(m.FinalWord)]) == (2, [()])


@pytest.mark.rule("W7")
def test_a_voter_whose_log_is_damaged_gives_no_final_word():
    one = voter()
    one.hear(2, m.Propose(FIRST, 1, prefix(one.first), 1, entries_after(one.first, FIRST, b"2")))
    one.disk.entries.pop()
    one.restart()
    one.hear(2, m.CloseWindow(FIRST, 1, prefix(one.first)))
    assert one.take(m.FinalWord) == []


def test_missed_offers_are_limited_in_number():
    one = voter()
    for number in range(VOTES_MAX + 1):
        one.hear(3, m.Offer(FIRST, 2, b"%d" % number))
    assert len(one.node._fast.voting._missed) == VOTES_MAX


@pytest.mark.rule("W1")
def test_a_voter_joins_a_window_only_if_its_log_ends_where_the_leaders_does():
    one = ScriptedNode(3, "simple L=2 R=2 F=3")
    one.heartbeat()
    (missed,) = entries_after(one.first, FIRST, b"2")
    one.hear(2, m.OpenWindow(FIRST, 1, prefix(missed)))
    assert one.node.window == 0
    one.hear(2, m.Propose(FIRST, 1, prefix(one.first), 2, (missed,)))
    one.hear(2, m.OpenWindow(FIRST, 1, prefix(missed)))
    assert one.node.window == 1


@pytest.mark.rule("W5")
@pytest.mark.parametrize(("decided", "reported"), [(b"2", [b"3"]), (b"another", [])])
def test_a_final_word_has_the_votes_behind_an_entry_that_only_the_leader_has(decided, reported):
    one = voter()
    for payload in (b"2", b"3"):
        one.hear(3, m.Offer(FIRST, 1, payload))
    one.hear(2, m.CloseWindow(FIRST, 1, prefix(*entries_after(one.first, FIRST, decided))))
    [(_, word)] = one.take(m.FinalWord)
    assert [entry.payload for entry in word.entries] == reported
