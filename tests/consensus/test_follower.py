"""A follower's response to single messages, timeouts and disk events, on a `ScriptedNode`."""

import pytest

from coord.core.consensus import messages as m
from coord.core.consensus.effects import InstalledSnapshot
from coord.core.consensus.epochs import make_epoch, owner_of
from coord.core.consensus.role import RoleName
from coord.core.consensus.settings import Limits
from tests.consensus.scripted import ENSEMBLE, FIRST, ScriptedNode, entries_after, prefix

LATER = make_epoch(5, 3)


@pytest.mark.rule("F5")
def test_only_replies_to_the_newest_pre_vote_count():
    one = ScriptedNode()
    old, new = one.pre_vote(), one.pre_vote()
    one.hear(2, m.PreVoteReply(old.nonce, 2, granted=True, promised=FIRST))
    assert one.node.role is RoleName.FOLLOWER
    one.hear(2, m.PreVoteReply(new.nonce, 2, granted=True, promised=FIRST))
    assert one.node.role is RoleName.CANDIDATE


@pytest.mark.parametrize("is_quorate", [True, False])
def test_only_a_leader_that_can_commit_ends_a_pre_vote(is_quorate):
    one = ScriptedNode()
    nonce = one.pre_vote().nonce
    one.heartbeat(is_quorate=is_quorate)
    one.hear(3, m.PreVoteReply(nonce, 3, granted=True, promised=FIRST))
    assert one.node.role is (RoleName.FOLLOWER if is_quorate else RoleName.CANDIDATE)


def test_after_its_own_pause_a_follower_gives_the_leader_two_heartbeats():
    one = ScriptedNode()
    one.heartbeat()
    one.now_ms += 10_000
    one.wait(200)
    assert not one.take(m.PreVote)
    one.wait(10)
    assert one.take(m.PreVote)


@pytest.mark.rule("F9")
@pytest.mark.parametrize("is_leaders", [True, False])
def test_a_follower_holds_no_pre_vote_while_a_long_message_of_its_leader_arrives(is_leaders):
    one = ScriptedNode()
    one.heartbeat()
    (sender,) = [peer for peer in one.peers if (peer == one.node.leader) == is_leaders]
    for _ in range(10):
        one.wait(500)
        one.node.await_message(sender)
    assert bool(one.take(m.PreVote)) != is_leaders
    one.wait(2000)
    assert one.take(m.PreVote)


def receive_slowly(one, duration_ms=3000):
    for _ in range(duration_ms // 100):
        one.wait(100)
        one.node.await_message(2)
        one.run()


def grants_pre_vote(one):
    one.hear(3, m.PreVote(ENSEMBLE, 3, nonce=5, empty=False, succeeds=0))
    return one.take(m.PreVoteReply)[-1][1].granted


@pytest.mark.rule("F9")
def test_a_follower_keeps_its_leader_while_data_arrive_and_answers_only_the_old_heartbeat():
    one = ScriptedNode()
    one.heartbeat()
    one.sent.clear()
    receive_slowly(one)
    assert one.node.established
    assert not grants_pre_vote(one)
    replies = [(reply.beat, reply.sent_ms) for _, reply in one.take(m.HeartbeatReply)]
    assert replies == 10 * [(1, 0)]


@pytest.mark.rule("F9")
@pytest.mark.parametrize(
    "end_of_office",
    [
        lambda one: one.heartbeat(is_quorate=False),
        lambda one: one.hear(2, m.PreVote(ENSEMBLE, 2, nonce=4, empty=False, succeeds=0)),
        lambda one: one.node.disconnected(2),
    ],
    ids=["it has no quorum", "it seeks a leader", "it may have restarted"],
)
def test_the_data_of_a_former_leader_prevent_no_election(end_of_office):
    one = ScriptedNode()
    one.heartbeat()
    end_of_office(one)
    receive_slowly(one)
    assert grants_pre_vote(one)
    assert one.take(m.PreVote)


@pytest.mark.rule("C1")
def test_a_refused_candidate_stands_next_above_the_epoch_that_refused_it():
    one = ScriptedNode()
    one.stand()
    one.hear(3, m.Refusal(one.node.epoch, LATER))
    one.stand()
    assert one.node.epoch == make_epoch(6, 1)


def test_a_follower_with_a_hanging_disk_takes_no_more_than_twice_the_bytes_in_flight():
    one = ScriptedNode(limits=Limits(in_flight=1000))
    one.disk_works = False
    for _ in range(5):
        entries = entries_after(one.last, FIRST, bytes(800))
        one.hear(2, m.Propose(FIRST, 1, prefix(one.last), 1, entries))
    assert one.node.last_index == 4


@pytest.mark.parametrize("ensemble", [ENSEMBLE, ENSEMBLE + 1])
def test_lost_entries_are_sent_only_within_the_ensemble(ensemble):
    one = ScriptedNode()
    one.hear(3, m.Lost(ensemble, m.LogPrefix(0, 0), prefix(one.first)))
    assert bool(one.take(m.FoundEntries)) == (ensemble == ENSEMBLE)


@pytest.mark.rule("F1", "N2", "log 2")
def test_only_the_owner_of_the_epoch_appends_and_commits():
    one = ScriptedNode()
    proposal = m.Propose(FIRST, 1, prefix(one.first), 1, entries_after(one.first, FIRST, b"2"))
    for message, before, after in (proposal, (1, 1), (2, 1)), (m.Commit(FIRST, 2), (2, 1), (2, 2)):
        for sender, reached in (3, before), (2, after):
            one.hear(sender, message)
            assert (one.node.last_index, one.node.commit_index) == reached


def test_a_follower_that_loses_the_leaders_connection_holds_a_pre_vote_within_20_ms():
    one = ScriptedNode()
    one.heartbeat()
    for peer, leader in (3, 2), (2, None):
        one.node.disconnected(peer)
        one.wait(20)
        assert (one.node.leader, bool(one.take(m.PreVote))) == (leader, leader is None)


@pytest.mark.rule("F5")
def test_a_follower_grants_pre_votes_as_soon_as_the_leaders_connection_is_lost():
    one = ScriptedNode()
    one.heartbeat()
    one.hear(3, m.PreVote(ENSEMBLE, 3, 1, False, 0))
    one.node.disconnected(2)
    one.hear(3, m.PreVote(ENSEMBLE, 3, 2, False, 0))
    assert [reply.granted for _, reply in one.take(m.PreVoteReply)] == [False, True]


def test_a_follower_knows_no_leader_once_it_holds_a_pre_vote():
    one = ScriptedNode()
    one.heartbeat()
    assert one.node.leader == 2
    one.pre_vote()
    assert one.node.leader is None


@pytest.mark.rule("M3")
def test_a_replica_asks_for_its_lost_entries_until_it_has_them():
    one = ScriptedNode()
    one.hear(2, m.Propose(FIRST, 1, prefix(one.first), 1, entries_after(one.first, FIRST, b"2")))
    one.disk.entries.pop()
    one.restart()
    for _ in range(2):
        one.wait(2 * one.settings.heartbeat_ms)
        assert [peer for peer, _ in one.take(m.Lost)] == [2, 3]


@pytest.mark.rule("C1")
def test_a_candidate_stands_above_the_epochs_that_its_pre_vote_has_shown():
    one = ScriptedNode()
    one.hear(3, m.PreVoteReply(one.pre_vote().nonce, 3, granted=True, promised=LATER))
    assert one.node.epoch == make_epoch(6, 1)


@pytest.mark.rule("F7")
def test_a_follower_commits_by_itself_only_under_an_established_leader_and_up_to_its_disk():
    one = ScriptedNode()
    one.hear(3, m.Heartbeat(ENSEMBLE, LATER, 1, 0, 2, 1, True, 3, 2))
    entries = entries_after(one.first, LATER, b"", b"3", b"4")
    one.hear(3, m.Propose(LATER, 2, prefix(one.first), 1, entries))
    one.hear(3, m.Ack(LATER, 3, 3, 3))
    assert one.node.commit_index == 1
    one.hear(3, m.Commit(LATER, 2))
    one.hear(2, m.Ack(LATER, 2, 4, 4))
    assert one.node.commit_index == 3


@pytest.mark.rule("F3")
def test_the_reply_to_a_heartbeat_claims_no_entry_until_the_epoch_is_durable():
    one = ScriptedNode()
    beat = m.Heartbeat(ENSEMBLE, LATER, 1, 0, 2, 1, True, 3, 2)
    one.hear(3, beat)
    one.disk_works = False
    one.hear(3, m.Propose(LATER, 2, prefix(one.first), 1, entries_after(one.first, LATER, b"")))
    for _ in range(2):
        one.hear(3, beat)
        one.disk_works = True
        one.run()
    assert [reply.stored for _, reply in one.take(m.HeartbeatReply)] == [-1, -1, 2]


def test_a_repeated_pre_vote_still_says_that_the_leader_has_asked_for_it():
    one = ScriptedNode()
    one.hear(2, m.TimeoutNow(FIRST))
    assert one.pre_vote().succeeds == FIRST


def test_in_each_outage_the_first_pre_vote_is_repeated_within_a_heartbeat():
    one = ScriptedNode()
    for _ in range(2):
        one.heartbeat()
        one.pre_vote()
        one.wait(one.settings.heartbeat_ms)
        assert one.take(m.PreVote)
        one.wait(3000)


def test_a_replica_asks_for_its_lost_entries_from_where_its_log_ends_by_now():
    one = ScriptedNode()
    entries = entries_after(one.first, FIRST, b"2", b"3")
    one.hear(2, m.Propose(FIRST, 1, prefix(one.first), 1, entries))
    del one.disk.entries[1:]
    one.restart()
    one.wait(10)
    one.hear(2, m.Propose(FIRST, 1, prefix(one.first), 1, entries[:1]))
    one.wait(2 * one.settings.heartbeat_ms)
    assert [lost.before.index for _, lost in one.take(m.Lost)] == [1, 1, 2, 2]


@pytest.mark.rule("F1", "F2")
def test_a_follower_stores_only_committed_entries_until_it_has_the_whole_history():
    one = ScriptedNode()
    second, third, fourth = entries_after(one.first, LATER, b"2", b"3", b"")
    one.hear(3, m.Heartbeat(ENSEMBLE, LATER, 1, 0, 4, 2, True, 3, 4))
    one.hear(3, m.Propose(LATER, 4, prefix(one.first), 2, (second, third)))
    assert (one.disk.entries, one.disk.hard.current_epoch) == ([one.first, second], FIRST)
    one.disk_works = False
    one.hear(3, m.Propose(LATER, 4, prefix(third), 2, (fourth,)))
    (write,) = one.disk.under_way
    assert (write.entries, write.hard.current_epoch) == ((third, fourth), LATER)


@pytest.mark.rule("F3")
@pytest.mark.parametrize("answer", [m.Promise, m.Ack])
def test_a_promise_and_an_acknowledgement_leave_only_when_they_are_durable(answer):
    one = ScriptedNode()
    one.disk_works = False
    if answer is m.Promise:
        one.hear(3, m.Prepare(ENSEMBLE, LATER, 3))
    else:
        entries = entries_after(one.first, FIRST, b"2")
        one.hear(2, m.Propose(FIRST, 1, prefix(one.first), 1, entries))
    assert not one.take(answer)
    one.disk_works = True
    one.run()
    assert one.take(answer)


@pytest.mark.rule("F1", "F4", "N1")
def test_after_a_promise_the_old_leader_cannot_change_the_log():
    one = ScriptedNode()
    one.hear(3, m.Prepare(ENSEMBLE, LATER, 3))
    ((_, promise),) = one.take(m.Promise)
    one.hear(2, m.Propose(FIRST, 1, prefix(one.first), 2, entries_after(one.first, FIRST, b"2")))
    assert (one.node.last_index, one.sent) == (promise.last_index, [])


@pytest.mark.rule("F6")
def test_a_follower_with_a_damaged_tree_does_not_become_a_candidate():
    one = ScriptedNode()
    one.node.abstain(abstains=True)
    one.wait(3000)
    assert not one.take(m.PreVote)
    one.node.abstain(abstains=False)
    one.pre_vote()


@pytest.mark.rule("F6", "M1")
def test_a_follower_with_a_damaged_log_does_not_stand_and_promises_with_what_it_owes():
    one = ScriptedNode()
    one.hear(2, m.Propose(FIRST, 1, prefix(one.first), 1, entries_after(one.first, FIRST, b"2")))
    one.disk.entries.pop()
    one.restart()
    one.wait(3000)
    assert not one.take(m.PreVote)
    one.hear(3, m.Prepare(ENSEMBLE, LATER, 3))
    assert [(each.last_index, each.owed) for _, each in one.take(m.Promise)] == [(1, 2)]


@pytest.mark.parametrize("epoch", [FIRST, LATER], ids=["adopted", "not yet adopted"])
def test_entries_behind_a_gap_are_ignored_until_the_gap_is_filled(epoch):
    one, leader = ScriptedNode(), owner_of(epoch)
    one.hear(leader, m.Heartbeat(ENSEMBLE, epoch, 1, 0, 1, 1, True, leader, 1))
    second, third = entries_after(one.first, epoch, b"2", b"3")
    one.hear(leader, m.Propose(epoch, 1, prefix(second), 3, (third,)))
    assert (one.disk.entries, one.node.commit_index) == ([one.first], 1)
    one.hear(leader, m.Propose(epoch, 1, prefix(one.first), 3, (second, third)))
    assert one.disk.entries == [one.first, second, third]


@pytest.mark.parametrize(("epoch", "index"), [(LATER, 4), (LATER, 2), (FIRST, 2)])
def test_a_snapshot_of_another_history_does_not_replace_an_adopted_log(epoch, index):
    one = ScriptedNode()
    entries = entries_after(one.first, FIRST, b"2", b"3")
    one.hear(2, m.Propose(FIRST, 1, prefix(one.first), 1, entries))
    one.node.snapshot_received(InstalledSnapshot(index, epoch, 99, "tree", one.configuration))
    one.run()
    assert (one.disk.entries, one.node.commit_index) == ([one.first, *entries], 1)


def test_a_snapshot_that_the_log_holds_only_commits_and_keeps_the_entries_behind_it():
    one = ScriptedNode()
    second, third = entries_after(one.first, FIRST, b"2", b"3")
    one.hear(2, m.Propose(FIRST, 1, prefix(one.first), 1, (second, third)))
    one.node.snapshot_received(InstalledSnapshot(2, FIRST, second.chain, "tree", one.configuration))
    one.run()
    assert (one.disk.entries, one.node.commit_index) == ([one.first, second, third], 2)


@pytest.mark.rule("F4")
def test_a_late_fetch_gets_no_answer_from_a_log_that_has_adopted_the_epoch():
    one, fetch = ScriptedNode(), m.Fetch(LATER, ())
    one.hear(3, m.Heartbeat(ENSEMBLE, LATER, 1, 0, 2, 1, True, 3, 2))
    one.hear(3, fetch)
    assert one.take(m.History)
    one.hear(3, m.Propose(LATER, 2, prefix(one.first), 1, entries_after(one.first, LATER, b"")))
    one.hear(3, fetch)
    assert not one.take(m.History)


def test_of_entries_that_begin_before_its_snapshot_a_follower_appends_only_the_new_ones():
    one = ScriptedNode()
    one.heartbeat()
    _, third, fourth = entries = entries_after(one.first, FIRST, b"2", b"3", b"4")
    one.node.snapshot_received(InstalledSnapshot(3, FIRST, third.chain, "tree", one.configuration))
    one.hear(2, m.Propose(FIRST, 1, prefix(one.first), 3, entries))
    assert one.disk.entries == [fourth]
