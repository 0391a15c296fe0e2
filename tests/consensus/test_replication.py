"""How the leader sends its log to one member, and resends entries that were lost."""

import pytest

from coord.core.consensus import messages as m
from coord.core.consensus.replication import Progress
from coord.core.consensus.role import Flow
from tests.consensus.scripted import FIRST, ScriptedNode, propose


def test_a_member_has_room_again_after_its_connection_was_lost():
    progress = Progress(2, in_flight_max=100)
    progress.begin(0, 1)
    progress.sent(1, 100)
    assert not progress.has_room
    progress.pause()
    progress.begin(0, 2)
    assert progress.has_room


def test_a_late_acknowledgement_does_not_lower_a_members_progress():
    one = ScriptedNode().lead()
    index = propose(one)
    one.acknowledge(2, index)
    one.acknowledge(2, index - 1)
    assert one.node.peers[0].stored == index


@pytest.mark.parametrize(("gathered", "resent"), [(2, [3]), (3, [])])
def test_entries_are_sent_again_that_a_member_lacks_at_the_next_heartbeat(gathered, resent):
    one = ScriptedNode().lead()
    propose(one)
    one.sent.clear()
    one.beat()
    one.answer([2], stored=gathered)
    assert [entry.index for _, sent in one.take(m.Propose) for entry in sent.entries] == resent


def test_the_answer_to_a_heartbeat_says_nothing_of_a_flow_that_began_after_it():
    progress = Progress(2, in_flight_max=100)
    progress.begin(after=5, heartbeat=1)
    progress.note_heartbeat(2)
    progress.begin(after=3, heartbeat=2)
    assert progress.needs_first_send
    progress.sent(9, 10)
    progress.answer(m.HeartbeatReply(FIRST, 2, 0, 2, -1, -1))
    assert (progress.next, progress.in_flight_bytes) == (10, 10)


def test_entries_that_were_lost_on_the_way_leave_room_to_send_them_again():
    progress = Progress(2, in_flight_max=100)
    progress.begin(after=5, heartbeat=1)
    progress.sent(9, 100)
    progress.note_heartbeat(2)
    progress.answer(m.HeartbeatReply(FIRST, 2, 0, 2, 5, 5))
    assert (progress.next, progress.has_room) == (6, True)


def test_the_end_of_a_transfer_cancels_only_that_members_next_snapshot():
    one = ScriptedNode().lead()
    for peer in one.peers:
        one.node.connected(peer, disk_id=99)
        one.node.receive(peer, m.Promise(one.node.epoch, 0, 99, 0, 5, (m.LogPrefix(5, 1),), 0))
    one.node.transfer_ended(2)
    assert [each.peer for each in one.node.take_effects().snapshots] == [3]


def test_a_member_that_has_lost_the_history_that_it_gathered_gets_none_until_it_promises_again():
    progress = Progress(2, in_flight_max=100)
    progress.begin(after=5, heartbeat=1)
    progress.sent(9, 10)
    progress.note_heartbeat(2)
    progress.answer(m.HeartbeatReply(FIRST, 2, 0, 2, -1, -1))
    assert progress.flow is Flow.UNKNOWN


def test_a_heartbeat_that_overtakes_entries_does_not_make_the_leader_send_them_again():
    one = ScriptedNode().lead()
    index = propose(one)
    one.sent.clear()
    one.beat()
    one.node.note_overtaking(2)
    one.answer([2], stored=index - 1)
    assert not one.take(m.Propose)
    one.beat()
    one.answer([2], stored=index - 1)
    assert [peer for peer, _ in one.take(m.Propose)] == [2], "a heartbeat in order finds a loss"


def test_a_promise_that_answers_an_overtaking_heartbeat_does_not_begin_the_flow_anew():
    progress = Progress(2, in_flight_max=100)
    progress.begin(after=5, heartbeat=1)
    progress.note_overtaking(7)
    promises = [m.Promise(FIRST, beat, 2, FIRST, 5, (), 0) for beat in (7, 8)]
    assert [progress.has_begun_since(each) for each in promises] == [True, False]
