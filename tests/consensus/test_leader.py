"""A leader's response to single messages, timeouts and disk events, on a `ScriptedNode`."""

import attrs
import pytest

from coord.core.consensus import messages as m
from coord.core.consensus.effects import InstalledSnapshot
from coord.core.consensus.epochs import make_epoch
from coord.core.consensus.leader import ChangeRefusedError
from coord.core.consensus.log import EntryKind
from coord.core.consensus.replication import Progress
from coord.core.consensus.settings import Limits
from tests.consensus.scripted import ENSEMBLE, FIRST, ScriptedNode, prefix, propose


def test_committed_entries_make_room_for_proposals():
    one = ScriptedNode(limits=Limits(uncommitted=1000)).lead()
    for _ in range(2):
        index = propose(one, 800)
        assert not one.node.can_propose
        one.acknowledge(2, index)
        assert one.node.can_propose


@pytest.mark.rule("L3")
def test_acknowledgements_of_a_lost_disk_no_longer_count():
    one = ScriptedNode(5).lead()
    index = propose(one)
    one.acknowledge(2, index)
    one.node.connected(2, disk_id=99)
    one.acknowledge(3, index)
    assert one.node.commit_index < index
    one.acknowledge(4, index)
    assert one.node.commit_index == index


@pytest.mark.rule("L6")
def test_a_read_waits_for_entries_that_a_follower_may_have_committed_by_itself():
    one = ScriptedNode().lead()
    one.node.connected(2, 2, counts=True)
    one.wait(200, one.peers)
    index = propose(one)
    assert [(peer, ack.stored) for peer, ack in one.take(m.Ack)] == [(2, index)]
    one.node.barrier(1)
    one.run()
    one.answer([3], stored=index - 1)
    assert one.confirmed == [(1, index)]


@pytest.mark.rule("L6")
def test_a_read_does_not_wait_for_a_large_entry_that_is_still_on_its_way():
    one = ScriptedNode().lead()
    one.node.connected(2, 2, counts=True)
    one.wait(200, one.peers)
    index = propose(one, 900_000)
    assert not one.take(m.Ack), "the follower must not commit before the leader"
    one.node.barrier(1)
    one.run()
    one.answer([3], stored=index - 1)
    assert one.confirmed == [(1, index - 1)]
    one.acknowledge(2, index)
    assert (2, m.Commit(one.node.epoch, index)) in one.sent


@pytest.mark.rule("L9")
@pytest.mark.parametrize(
    ("size", "member_sends", "stays"), [(900_000, False, True), (9, True, True), (9, False, False)]
)
def test_late_answers_keep_a_leader_only_behind_data_and_confirm_nothing(size, member_sends, stays):
    one = ScriptedNode().lead()
    one.beat()
    (_, beat), *_ = one.take(m.Heartbeat)
    index = propose(one, size)
    one.node.barrier(1)
    for _ in range(10):
        one.wait(300)
        one.hear(2, m.HeartbeatReply(beat.epoch, beat.beat, beat.sent_ms, 2, index - 1, index - 1))
        if member_sends:
            one.node.await_message(2)
    assert one.node.established == stays
    assert one.node.contact_ms <= beat.sent_ms, "leases go by this time"
    assert one.confirmed == []
    one.wait(1200)
    assert not one.node.established


def test_a_follower_counts_commits_only_if_its_newest_connection_says_so():
    one = ScriptedNode().lead()
    one.node.connected(2, 2, counts=True)
    one.node.connected(2, 2, counts=False)
    one.wait(200, one.peers)
    propose(one)
    assert not one.take(m.Ack)


def test_a_follower_that_reconnects_is_told_the_commit_that_it_was_to_count():
    one = ScriptedNode().lead()
    one.node.connected(2, 2, counts=True)
    one.wait(200, one.peers)
    index = propose(one)
    one.node.connected(2, 2, counts=True)
    one.wait(100)
    one.node.barrier(1)
    one.run()
    one.answer([2], stored=index - 1)
    one.acknowledge(3, index)
    assert (2, m.Commit(one.node.epoch, index)) in one.sent


@pytest.mark.rule("L4")
def test_reads_fail_when_the_replication_quorum_is_gone():
    one = ScriptedNode().lead()
    one.node.barrier(1)
    one.wait(1200)
    assert (one.failed, one.confirmed) == ([1], [])


def test_each_hand_over_asks_a_voter_that_has_not_failed_to_take_over():
    one = ScriptedNode().lead()
    asked = []
    for _ in range(3):
        one.node.resign()
        one.wait(2200, one.peers)
        asked.append({peer for peer, _ in one.take(m.TimeoutNow)})
    assert asked == [{2}, {3}, {2}]


def test_a_change_does_not_count_on_a_voter_that_is_far_behind():
    one = ScriptedNode().lead()
    wanted = attrs.evolve(one.configuration, quorums="simple L=1 R=3")
    stored = one.last.index
    propose(one)
    one.acknowledge(2, one.last.index)
    one.node.note_overdue(stored)
    assert one.node.why_not(wanted) == ""
    one.node.note_overdue(stored + 1)
    assert "3 is missing or behind" in one.node.why_not(wanted)


@pytest.mark.rule("G2")
@pytest.mark.parametrize("answering", [[2], [2, 3]])
def test_during_a_change_the_leader_serves_only_with_both_replication_quorums(answering):
    one = ScriptedNode().lead()
    before = one.last.index
    one.node.change(attrs.evolve(one.configuration, quorums="simple L=1 R=3"))
    for _ in range(15):
        one.beat()
        one.answer(answering, before)
    assert one.node.established == (3 in answering)


@pytest.mark.rule("G1", "L7")
def test_a_change_is_refused_while_another_one_is_uncommitted():
    one = ScriptedNode().lead()
    one.node.change(attrs.evolve(one.configuration, settings=b"first"))
    with pytest.raises(ChangeRefusedError, match="another change of the ensemble is under way"):
        one.node.change(attrs.evolve(one.configuration, settings=b"second"))


def test_a_leader_ignores_a_replica_that_is_no_member():
    one = ScriptedNode().lead()
    index = propose(one)
    one.acknowledge(9, index)
    assert (one.node.commit_index, [each.peer for each in one.node.peers]) == (index - 1, [2, 3])


@pytest.mark.parametrize("kind", [m.Ack, m.HeartbeatReply, m.Promise])
def test_a_late_message_of_a_lost_disk_changes_nothing(kind):
    one = ScriptedNode().lead()
    index = propose(one)
    epoch = one.node.epoch
    one.node.connected(2, disk_id=99)
    before = one.node.peers
    fields = {
        m.Ack: (2, index, index),
        m.HeartbeatReply: (99, one.now_ms, 2, index, index),
        m.Promise: (99, 2, FIRST, 1, (prefix(one.first),), 0),
    }
    one.hear(2, kind(epoch, *fields[kind]))
    assert (one.node.peers, one.node.commit_index) == (before, index - 1)


def test_a_leader_discards_a_snapshot():
    one = ScriptedNode().lead()
    one.node.snapshot_received(InstalledSnapshot(9, FIRST, 5, "tree", one.configuration))
    one.run()
    assert (one.discarded, one.node.base_index) == (["tree"], 0)


@pytest.mark.parametrize("was_serving", [True, False])
def test_after_its_own_pause_a_leader_that_served_serves_for_an_election_timeout(was_serving):
    one = ScriptedNode().lead()
    one.wait(0 if was_serving else 1200)
    one.now_ms += 10_000
    one.wait(1000)
    assert one.node.established == was_serving
    one.wait(10)
    assert not one.node.established


@pytest.mark.rule("L6")
def test_a_read_is_not_confirmed_by_the_answer_to_an_earlier_heartbeat():
    one = ScriptedNode().lead()
    one.beat()
    (_, earlier), _ = one.take(m.Heartbeat)
    one.node.barrier(1)
    one.run()
    one.hear(2, m.HeartbeatReply(earlier.epoch, earlier.beat, earlier.sent_ms, 2, 2, 2))
    assert one.confirmed == []
    one.answer([2], stored=2)
    assert one.confirmed == [(1, 2)]


@pytest.mark.rule("L6")
def test_heartbeats_for_reads_overlap_and_each_confirms_only_the_reads_before_it():
    one = ScriptedNode().lead()
    one.take(m.Heartbeat)
    for token in 1, 2, 3:
        one.node.barrier(token)
        one.run()
    (_, first), _ = one.take(m.Heartbeat)
    assert one.node.reads_due_ms == first.sent_ms + 4
    one.node.tick(first.sent_ms + 4)
    one.run()
    (_, second), _ = one.take(m.Heartbeat)
    assert one.node.reads_due_ms is None
    for answered, tokens in (first, [1]), (second, [1, 2, 3]):
        one.hear(2, m.HeartbeatReply(answered.epoch, answered.beat, answered.sent_ms, 2, 2, 2))
        assert [token for token, _ in one.confirmed] == tokens


def test_an_heir_that_is_behind_is_asked_only_after_an_election_timeout():
    one = ScriptedNode().lead()
    propose(one)
    one.node.resign(heir=3)
    for _ in range(10):
        assert not one.take(m.TimeoutNow)
        one.beat()
        one.answer(one.peers, stored=2)
    assert [peer for peer, _ in one.take(m.TimeoutNow)] == [3]


@pytest.mark.rule("L5")
def test_each_refusal_makes_the_leader_hold_one_pre_vote():
    one = ScriptedNode().lead()
    for _ in range(2):
        one.hear(3, m.Refusal(one.node.epoch, make_epoch(9, 3)))
        one.wait(500, [2])
        assert [peer for peer, _ in one.take(m.PreVote)] == [2, 3]
        assert one.node.established, "it stands only when the pre-vote is won"


def test_reads_fail_when_the_leader_is_deposed():
    one = ScriptedNode().lead()
    one.node.barrier(7)
    one.hear(3, m.Heartbeat(ENSEMBLE, make_epoch(9, 3), 1, 0, 2, 1, True, 3, 2))
    assert (one.confirmed, one.failed) == ([], [7])


def test_a_leader_that_was_removed_has_left_only_when_it_no_longer_leads():
    one = ScriptedNode().lead()
    one.node.change(attrs.evolve(one.configuration, members=one.configuration.members[1:]))
    one.wait(300, one.peers)
    one.hear(3, m.Refusal(one.node.epoch, one.node.epoch))
    assert (one.node.has_stable_members, one.node.has_left) == (True, False)
    one.hear(3, m.Refusal(one.node.epoch, make_epoch(9, 3)))
    assert one.node.has_left


def test_a_members_new_disk_is_heard_while_a_change_counts_both_of_its_disks():
    one = ScriptedNode().lead()
    own, second, third = one.configuration.members
    members = own, attrs.evolve(second, disk_id=99), third
    index = one.node.change(attrs.evolve(one.configuration, members=members))
    one.run()
    one.hear(2, m.Ack(one.node.epoch, 99, index, index))
    assert (one.node.peers[0].disk_id, one.node.peers[0].stored) == (99, index)


@pytest.mark.rule("L7")
def test_a_removed_member_stays_known_until_the_final_entry_is_committed():
    one = ScriptedNode().lead()
    wanted = attrs.evolve(one.configuration, members=one.configuration.members[:2])
    joint = one.node.change(wanted)
    for committed, others in (joint, (2, 3)), (joint + 1, (2,)):
        one.acknowledge(2, committed)
        assert (one.node.commit_index, one.node.others) == (committed, others)


def test_each_hand_over_goes_to_its_own_heir_or_to_any_voter():
    one = ScriptedNode().lead()
    asked = []
    for heir in 3, 0, 3, 2:
        one.node.resign(heir)
        one.wait(2200, one.peers)
        asked.append({peer for peer, _ in one.take(m.TimeoutNow)})
    assert asked == [{3}, {2}, {3}, {2}]


def test_another_heir_replaces_that_of_a_hand_over_in_progress():
    one = ScriptedNode().lead()
    for heir in 3, 2:
        one.node.resign(heir)
        one.run()
        assert [peer for peer, _ in one.take(m.TimeoutNow)] == [heir]


def test_a_change_does_not_count_on_a_voter_without_a_connection_nor_on_its_lost_disk():
    one = ScriptedNode().lead()
    one.node.disconnected(3)
    wanted = attrs.evolve(one.configuration, quorums="simple L=1 R=3")
    assert "3 is missing or behind" in one.node.why_not(wanted)
    one.node.connected(3, disk_id=99)
    assert one.node.peers[1].stored == -1


def test_a_change_does_not_count_on_a_voter_that_is_silent_on_an_open_connection():
    one = ScriptedNode().lead()
    wanted = attrs.evolve(one.configuration, quorums="simple L=1 R=3")
    one.wait(1200, [2])
    assert "3 is missing or behind" in one.node.why_not(wanted)
    one.wait(200, one.peers)
    assert one.node.why_not(wanted) == ""


@pytest.mark.rule("L8")
@pytest.mark.parametrize(("quorums", "hands_over"), [("majority", True), ("simple L=3 R=2", False)])
def test_a_hung_disk_makes_a_leader_hand_over_only_if_the_others_can_elect(quorums, hands_over):
    one = ScriptedNode(3, quorums, limits=Limits(uncommitted=1000)).lead()
    one.disk_works = False
    propose(one, 1000)
    one.wait(1500, one.peers)
    assert bool(one.take(m.TimeoutNow)) == hands_over


@pytest.mark.rule("L8")
@pytest.mark.parametrize(
    ("storing", "answering", "hands_over"),
    [([2, 3, 4], [2, 3, 4], True), ([2, 3], [2, 3, 4], False), ([2, 3, 4], [2, 3], False)],
)
def test_a_leader_with_a_hung_disk_counts_only_on_voters_that_store_and_answer(
    storing, answering, hands_over
):
    one = ScriptedNode(4, "simple L=3 R=2", limits=Limits(uncommitted=1000)).lead()
    one.disk_works = False
    index = propose(one, 1000)
    for peer in storing:
        one.acknowledge(peer, index)
    assert one.node.commit_index == index
    for _ in range(15):
        one.beat()
        one.answer(answering, stored=index - 1)
        for peer in storing:
            one.acknowledge(peer, one.node.last_index)  # the probe
    assert bool(one.take(m.TimeoutNow)) == hands_over


def test_a_voter_that_no_longer_answers_is_not_asked_to_take_over():
    one = ScriptedNode().lead()
    one.wait(1200, [3])
    one.node.resign()
    one.run()
    assert [peer for peer, _ in one.take(m.TimeoutNow)] == [3]


def test_a_late_answer_to_a_heartbeat_does_not_move_the_last_contact_back():
    progress = Progress(2, in_flight_max=100)
    for number in 2, 1:
        progress.answer(m.HeartbeatReply(FIRST, number, 100 * number, 2, 5, 5))
    assert (progress.answered_beat, progress.contact_ms) == (2, 200)


def elected() -> ScriptedNode:
    """Return a new leader whose disk hangs, and whose epoch no follower has adopted yet."""
    one = ScriptedNode()
    one.stand()
    one.disk_works = False
    one.hear(2, m.Promise(one.node.epoch, 0, 2, FIRST, 1, (prefix(one.first),), 0))
    return one


@pytest.mark.rule("L1")
def test_a_new_leader_stores_its_own_entry_and_its_epoch_in_one_transaction():
    one = elected()
    (write,) = one.disk.under_way
    assert [(each.index, each.kind) for each in write.entries] == [(2, EntryKind.EMPTY)]
    assert write.hard.current_epoch == write.entries[0].epoch == one.node.epoch


@pytest.mark.rule("L2")
def test_a_leader_does_nothing_until_a_replication_quorum_has_adopted_its_epoch():
    one = elected()
    one.disk_works = True
    one.node.barrier(1)
    one.run()
    assert (one.node.commit_index, one.node.can_propose, one.failed) == (1, False, [1])
    one.acknowledge(2, 2)
    assert (one.node.commit_index, one.node.can_propose) == (2, True)


@pytest.mark.rule("L3")
def test_the_leaders_disk_counts_only_after_its_flush_and_need_not_be_in_the_quorum():
    one = ScriptedNode().lead()
    one.disk_works = False
    index = propose(one)
    one.acknowledge(2, index)
    assert one.node.commit_index < index
    one.acknowledge(3, index)
    assert one.node.commit_index == index


@pytest.mark.rule("L4")
def test_a_leader_serves_exactly_while_a_replication_quorum_answers():
    """Two replicas suffice to commit here, while an election would need all three."""
    one = ScriptedNode(3, "simple L=3 R=2").lead()
    epoch = one.node.epoch
    for answering in [2], [], [2]:
        one.wait(1500, answering)
        one.beat()
        says_so = {beat.is_quorate for _, beat in one.take(m.Heartbeat)}
        assert says_so == {one.node.established} == {bool(answering)}
    assert one.node.epoch == epoch
