"""The fast path, one input at a time. `test_windows` has whole ensembles."""

import attrs
import pytest

from coord.consensus import messages as m
from coord.consensus.effects import InstalledSnapshot
from coord.consensus.epochs import make_epoch
from coord.consensus.fast_forced import Word, promised_words
from coord.consensus.fast_leader import STEADY
from coord.consensus.fast_voter import SILENCE, VOTES_BYTES_MAX, VOTES_MAX
from coord.consensus.settings import Limits
from tests.consensus.scripted import ENSEMBLE, FIRST, ScriptedNode, entries_after, prefix

LATER = make_epoch(5, 3)


def voter() -> ScriptedNode:
    one = ScriptedNode(3, "simple L=2 R=2 F=3")
    one.heartbeat()
    open_window(one)
    assert one.node.window == 1
    return one


def open_window(one: ScriptedNode, window: int = 1, epoch: int = FIRST, sender: int = 2) -> None:
    one.hear(sender, m.OpenWindow(epoch, window, one.node._log.end))


def leader() -> ScriptedNode:
    """It has opened a window. To close it with a vote of its own, it needs both other words."""
    one = ScriptedNode(3, "simple L=3 R=2 F=2").lead()
    one.node.allow_windows()
    one.run()
    assert one.node.window == 1
    return one


def give_words(one: ScriptedNode, window: int, *entries) -> None:
    for peer in one.peers:
        one.hear(peer, m.FinalWord(one.node.epoch, window, peer, entries, are_all=True))


def pause_ms(one: ScriptedNode) -> int:
    begun_ms = one.now_ms
    while not one.node.window:
        one.wait(10, one.peers)
        assert one.now_ms < begun_ms + 3000
    return one.now_ms - begun_ms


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


def test_a_closed_window_stays_closed_after_a_late_message_and_a_restart():
    one = voter()
    for window in 2, 1:
        one.hear(2, m.CloseWindow(FIRST, window, prefix(one.last)))
    open_window(one, 2)
    assert not one.node.window
    one.restart()
    open_window(one, 2)
    assert not one.node.window


def test_a_new_epoch_counts_its_windows_from_one():
    one = voter()
    one.hear(2, m.CloseWindow(FIRST, 1, prefix(one.last)))
    one.hear(3, m.Heartbeat(ENSEMBLE, LATER, 1, 0, 2, 1, True, 3, 2))
    one.hear(3, m.Propose(LATER, 2, prefix(one.first), 2, entries_after(one.first, LATER, b"")))
    open_window(one, 1, LATER, sender=3)
    assert one.node.window == 1


def test_a_vote_after_a_snapshot_is_written():
    one = voter()
    one.hear(3, m.Offer(FIRST, 1, b"before"))
    end = entries_after(one.first, FIRST, b"2", b"3")[-1]
    one.node.snapshot_received(InstalledSnapshot(3, FIRST, end.chain, "tree", one.configuration))
    assert not one.node.window
    one.node.receive(2, m.OpenWindow(FIRST, 1, prefix(end)))
    one.hear(3, m.Offer(FIRST, 1, b"after"))
    assert [entry.payload for entry in one.disk.entries] == [b"after"]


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


def test_a_window_is_closed_only_by_its_own_final_words():
    one = leader()
    for window in 1, 2:
        one.node.want_log()
        one.run()
        give_words(one, window - 1)
        assert not one.node.can_propose
        give_words(one, window)
        assert one.node.can_propose
        assert pause_ms(one) == one.settings.election_ms
        one.wait(300, one.peers)
        assert one.node.window == window + 1


def test_each_collision_doubles_the_pause_before_the_next_window():
    one = leader()
    pauses = []
    for _ in range(3):
        before, window = one.last, one.node.window
        one.node.offer(b"own")
        one.run()
        for peer in one.peers:
            (vote,) = entries_after(before, one.node.epoch, b"by %d" % peer)
            one.hear(peer, m.Vote(one.node.epoch, window, peer, (prefix(before), prefix(vote))))
        one.acknowledge(2, one.last.index)
        pauses.append(pause_ms(one))
    assert pauses == [200, 400, 800]


def test_a_read_waits_until_the_forced_entries_are_committed():
    one = leader()
    (forced,) = entries_after(one.last, one.node.epoch, b"decided elsewhere")
    one.node.barrier(1)
    one.run()
    give_words(one, 1, forced)
    assert one.confirmed == []
    one.acknowledge(2, forced.index)
    assert one.confirmed == [(1, forced.index)]


@pytest.mark.parametrize("is_deposed", [True, False])
def test_a_read_that_waits_for_a_window_fails_with_the_leader(is_deposed):
    one = leader()
    one.node.barrier(1)
    if is_deposed:
        one.hear(3, m.Prepare(ENSEMBLE, LATER, 3))
    else:
        one.wait(1200)
    assert one.failed == [1]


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


def test_a_leader_with_too_few_final_words_asks_again_and_resigns_after_an_election_timeout():
    one = leader()
    one.node.offer(b"own")
    one.node.want_log()
    one.run()
    one.hear(2, m.FinalWord(one.node.epoch, 1, 2, entries_after(one.last, FIRST, b"x"), True))
    one.sent.clear()
    one.wait(1000, one.peers)
    assert [peer for peer, _ in one.take(m.CloseWindow)] == [3] * 10
    assert not one.take(m.TimeoutNow)
    one.wait(10, one.peers)
    assert one.take(m.TimeoutNow)


def test_a_vote_of_the_last_epoch_that_is_flushed_late_does_not_hide_the_new_windows():
    one = voter()
    open_window(one, 5)
    one.disk_works = False
    one.hear(3, m.Offer(FIRST, 5, b"old"))
    one.hear(3, m.Heartbeat(ENSEMBLE, LATER, 1, 0, 2, 1, True, 3, 2))
    one.disk_works = True
    begun, offered = entries_after(one.first, LATER, b"", b"new")
    one.hear(3, m.Propose(LATER, 2, prefix(one.first), 2, (begun,)))
    open_window(one, 1, LATER, sender=3)
    one.hear(3, m.Offer(LATER, 1, offered.payload))
    for peer in one.peers:
        one.hear(peer, m.Vote(LATER, 1, peer, (prefix(begun), prefix(offered))))
    assert one.applied[-1] == offered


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


def test_lost_votes_are_forgotten_once_the_log_has_grown_past_them():
    one = voter()
    one.hear(3, m.Offer(FIRST, 1, b"lost"))
    one.disk.entries.pop()
    one.restart()
    entries = entries_after(one.first, FIRST, b"2", b"3")
    one.hear(2, m.Propose(FIRST, 1, prefix(one.first), 1, entries))
    assert (one.disk.hard.reach.index, one.disk.hard.votes.behind.index) == (3, 0)


def test_a_leader_whose_disk_is_far_behind_opens_no_window():
    one = ScriptedNode(3, "simple L=3 R=2 F=2", limits=Limits(in_flight=100)).lead()
    one.disk_works = False
    one.node.propose(bytes(1000))
    one.wait(200, one.peers)
    one.node.allow_windows()
    one.wait(200, one.peers)
    assert (one.node.commit_index, one.take(m.OpenWindow)) == (one.last.index, [])
    one.disk_works = True
    one.wait(200, one.peers)
    assert one.node.window == 1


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


def test_a_candidate_counts_its_own_votes_only_in_the_best_epoch():
    one = voter()
    one.hear(3, m.Offer(FIRST, 1, b"vote"))
    for epoch, count in (FIRST, 1), (LATER, 0):
        assert len(promised_words((1, 1), one.node._journal, {}, epoch)[1, 1].entries) == count


def test_a_window_that_decides_many_entries_resets_the_pause():
    one = leader()

    def offer(*payloads: bytes) -> None:
        """The leader offers b"own", and its peers vote for these payloads."""
        before, window = one.last, one.node.window
        one.node.offer(b"own")
        one.run()
        for peer, payload in zip(one.peers, payloads, strict=True):
            (vote,) = entries_after(before, one.node.epoch, payload)
            one.hear(peer, m.Vote(one.node.epoch, window, peer, (prefix(before), prefix(vote))))

    for _ in range(2):
        for _ in range(STEADY):
            offer(b"own", b"own")
        offer(b"by 2", b"by 3")
        one.acknowledge(2, one.last.index)
        assert pause_ms(one) == 200


def test_a_late_close_neither_ends_a_later_window_nor_learns_of_its_votes():
    one = voter()
    open_window(one, 2)
    one.hear(3, m.Offer(FIRST, 2, b"later"))
    one.hear(2, m.CloseWindow(FIRST, 1, prefix(one.last)))
    assert (one.node.window, [word.entries for _, word in one.take(m.FinalWord)]) == (2, [()])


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


def test_a_vote_stays_lost_across_writes_and_restarts_until_the_voter_joins_a_later_window():
    one = voter()
    one.hear(3, m.Offer(FIRST, 1, b"lost"))
    one.disk.entries.pop()
    for window in 1, 1, 2:
        one.restart()
        open_window(one, window)
        one.hear(2, m.CloseWindow(FIRST, window, prefix(one.last)))
    assert [word.are_all for _, word in one.take(m.FinalWord)] == [False, False, True]
