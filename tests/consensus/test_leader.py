"""A leader, one input at a time."""

import attrs
import pytest

from coord.consensus import messages as m
from coord.consensus.leader import BEHIND_MAX
from coord.consensus.replication import Progress
from coord.consensus.settings import Limits
from tests.consensus.scripted import ScriptedNode


def propose(one: ScriptedNode, size: int = 0) -> int:
    index = one.node.propose(bytes(size))
    one.run()
    return index


def test_committed_entries_make_room_for_proposals():
    one = ScriptedNode(limits=Limits(uncommitted=1000)).lead()
    for _ in range(2):
        index = propose(one, 800)
        assert not one.node.can_propose
        one.acknowledge(2, index)
        assert one.node.can_propose


def test_what_a_lost_disk_had_stored_counts_no_more():
    one = ScriptedNode(5).lead()
    index = propose(one)
    one.acknowledge(2, index)
    one.node.connected(2, disk_id=99)
    one.acknowledge(3, index)
    assert one.node.commit_index < index
    one.acknowledge(4, index)
    assert one.node.commit_index == index


def test_a_read_waits_for_what_a_follower_may_have_committed_by_itself():
    one = ScriptedNode().lead()
    one.node.connected(2, 2, counts=True)
    one.wait(200, one.peers)
    index = propose(one)
    assert [(peer, ack.stored) for peer, ack in one.take(m.Ack)] == [(2, index)]
    one.node.barrier(1)
    one.run()
    one.answer([3], stored=index - 1)
    assert one.confirmed == [(1, index)]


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
    for _ in range(BEHIND_MAX):
        one.node.propose(b"")
    one.acknowledge(2, one.last.index)
    assert one.node.why_not(wanted) == ""
    propose(one)
    assert "3 is missing or behind" in one.node.why_not(wanted)


@pytest.mark.parametrize("answering", [[2], [2, 3]])
def test_during_a_change_the_leader_serves_only_with_both_replication_quorums(answering):
    one = ScriptedNode().lead()
    before = one.last.index
    one.node.change(attrs.evolve(one.configuration, quorums="simple L=1 R=3"))
    for _ in range(15):
        one.now_ms += 100
        one.node.tick(one.now_ms)
        one.run()
        one.answer(answering, before)
    assert one.node.established == (3 in answering)


def test_a_member_has_room_again_after_its_connection_was_lost():
    progress = Progress(2, in_flight_max=100)
    progress.begin(0, 1)
    progress.sent(1, 100)
    assert not progress.has_room
    progress.pause()
    progress.begin(0, 2)
    assert progress.has_room


def test_a_late_report_takes_nothing_back():
    one = ScriptedNode().lead()
    index = propose(one)
    one.acknowledge(2, index)
    one.acknowledge(2, index - 1)
    assert one.node.peers[0].stored == index
