"""How a node handles promises, pre-votes, snapshots and its own removal."""

import attrs
import pytest

from coord.core.consensus import messages as m
from coord.core.consensus.effects import InstalledSnapshot
from coord.core.consensus.epochs import epoch_above, make_epoch
from coord.core.consensus.log import EntryKind, make_entry, position_after
from coord.core.consensus.node import NotLeading
from coord.core.consensus.role import RoleName
from tests.consensus.scripted import ENSEMBLE, FIRST, ScriptedNode, entries_after, prefix

LATER = make_epoch(5, 3)


def snapshot_at(one: ScriptedNode, entry) -> InstalledSnapshot:
    return InstalledSnapshot(entry.index, entry.epoch, entry.chain, "tree", one.configuration)


@pytest.mark.parametrize("is_empty", [True, False])
def test_a_replica_with_entries_refuses_the_pre_vote_of_an_empty_one(is_empty):
    one = ScriptedNode()
    one.hear(3, m.PreVote(0, 3, 1, is_empty, 0))
    assert [reply.granted for _, reply in one.take(m.PreVoteReply)] == [not is_empty]


@pytest.mark.parametrize("replica", [1, 2, 3])
def test_a_new_epoch_has_the_next_number(replica):
    assert epoch_above(make_epoch(4, 2), replica) == make_epoch(5, replica)


def test_a_later_adopted_epoch_outranks_a_longer_log():
    adopted, before = m.DiskProgress(LATER, LATER, 3), m.DiskProgress(LATER, FIRST, 9)
    assert adopted.is_beyond(before)
    assert not before.is_beyond(adopted)


def test_a_snapshot_replaces_the_history_that_was_being_gathered():
    one = ScriptedNode()
    entries = entries_after(one.first, LATER, b"2", b"3", b"4", b"5")
    one.hear(3, m.Heartbeat(ENSEMBLE, LATER, 1, 0, 5, 1, True, 3, 5))
    one.hear(3, m.Propose(LATER, 5, prefix(one.first), 1, entries[:1]))
    one.node.snapshot_received(snapshot_at(one, entries[2]))
    one.run()
    one.hear(3, m.Propose(LATER, 5, prefix(entries[2]), 4, entries[3:]))
    assert (one.node.adopted_epoch, one.node.last_index) == (LATER, 5)


@pytest.mark.rule("N3")
def test_nothing_is_applied_until_the_snapshot_before_it_is_durable():
    one = ScriptedNode()
    entries = entries_after(one.first, FIRST, b"2", b"3", b"4")
    one.disk_works = False
    one.node.snapshot_received(snapshot_at(one, entries[1]))
    one.hear(2, m.Propose(FIRST, 1, prefix(entries[1]), 4, entries[2:]))
    assert one.applied == [one.first]
    one.disk_works = True
    one.run()
    assert one.applied == [one.first, entries[2]]


def test_a_snapshot_that_the_log_does_not_need_is_discarded():
    one = ScriptedNode()
    one.node.snapshot_received(snapshot_at(one, one.first))
    one.run()
    assert one.discarded == ["tree"]


def test_a_follower_does_nothing_that_only_a_leader_can():
    one = ScriptedNode()
    one.heartbeat()
    one.node.barrier(1)
    one.run()
    assert (one.failed, one.confirmed) == ([1], [])
    for method in one.node.why_not, one.node.change:
        with pytest.raises(NotLeading):
            method(one.configuration)


@pytest.mark.rule("N2")
@pytest.mark.parametrize(
    ("sender", "ensemble", "epoch"),
    [(3, ENSEMBLE, LATER), (3, 0, LATER), (2, ENSEMBLE, FIRST), (3, ENSEMBLE + 1, FIRST)],
)
def test_an_epoch_is_promised_only_to_its_owner_in_this_ensemble(sender, ensemble, epoch):
    one = ScriptedNode()
    one.hear(sender, m.Prepare(ensemble, LATER, sender))
    assert (one.node.epoch, len(one.take(m.Promise))) == (epoch, epoch == LATER)


@pytest.mark.rule("N4")
@pytest.mark.parametrize(("disk_id", "is_heard"), [(3, False), (33, True)])
def test_a_candidate_is_ignored_whose_disk_was_replaced(disk_id, is_heard):
    one = ScriptedNode()
    *kept, third = one.configuration.members
    changed = attrs.evolve(one.configuration, members=(*kept, attrs.evolve(third, disk_id=33)))
    payload = changed.after(one.configuration, 2).encode()
    entry = make_entry(position_after(one.first), FIRST, EntryKind.CONFIGURATION, payload)
    one.hear(2, m.Propose(FIRST, 1, prefix(one.first), 1, (entry,)))
    one.hear(3, m.PreVote(ENSEMBLE, disk_id, 1, False, 0))
    one.hear(3, m.Prepare(ENSEMBLE, LATER, disk_id))
    assert len(one.take(m.PreVoteReply)) == len(one.take(m.Promise)) == is_heard


def test_a_follower_acknowledges_a_snapshot_without_being_asked():
    one = ScriptedNode()
    one.heartbeat()
    one.node.snapshot_received(snapshot_at(one, entries_after(one.first, FIRST, b"2", b"3")[1]))
    one.run()
    assert one.take(m.Ack) == [(2, m.Ack(FIRST, 1, 3, 3))]


def test_a_snapshots_last_entry_counts_as_stored_once_it_is_committed_and_durable():
    one = ScriptedNode()
    one.heartbeat()
    second, third = entries_after(one.first, FIRST, b"2", b"3")
    one.hear(2, m.Propose(FIRST, 1, prefix(one.first), 1, (second,)))
    assert not one.node.has_stored(snapshot_at(one, second))
    one.disk_works = False
    one.hear(2, m.Propose(FIRST, 1, prefix(second), 3, (third,)))
    stored = [one.node.has_stored(snapshot_at(one, entry)) for entry in (second, third)]
    assert (one.node.commit_index, stored) == (3, [True, False])


@pytest.mark.parametrize(("leaders_commit", "has_left"), [(3, True), (4, False)])
def test_a_removal_ends_a_replica_only_when_it_has_caught_up(leaders_commit, has_left):
    """The replica must not exit earlier, because a later entry may add it again."""
    one = ScriptedNode()
    one.heartbeat()
    without = attrs.evolve(one.configuration, members=one.configuration.members[1:])
    joint = without.after(one.configuration, 2)
    for each in joint, without.after(joint, 3):
        entry = make_entry(position_after(one.last), FIRST, EntryKind.CONFIGURATION, each.encode())
        one.hear(2, m.Propose(FIRST, 1, prefix(one.last), leaders_commit, (entry,)))
    assert (one.node.has_stable_members, one.node.has_left) == (True, has_left)


@pytest.mark.rule("log 4")
def test_a_replica_that_has_lost_its_whole_log_does_not_pass_for_an_empty_one():
    one = ScriptedNode()
    one.disk.entries.clear()
    one.restart()
    one.hear(3, m.PreVote(0, 3, 1, True, 0))
    assert [reply.granted for _, reply in one.take(m.PreVoteReply)] == [False]
    assert one.node.progress() == m.DiskProgress(FIRST, FIRST, 1)


@pytest.mark.rule("N1")
def test_a_later_epoch_ends_the_role_and_an_older_one_is_refused():
    one = ScriptedNode().lead()
    one.hear(3, m.Prepare(ENSEMBLE, LATER, 3))
    assert (one.node.role, one.node.epoch) == (RoleName.FOLLOWER, LATER)
    one.heartbeat()
    one.hear(2, m.Prepare(ENSEMBLE, FIRST, 2))
    assert one.take(m.Refusal) == [(2, m.Refusal(FIRST, LATER))] * 2


@pytest.mark.rule("N3")
def test_committed_entries_are_applied_in_order_and_once_however_often_they_arrive():
    one = ScriptedNode()
    entries = entries_after(one.first, FIRST, b"2", b"3", b"4")
    for commit_index in 2, 3, 2, 3:
        one.hear(2, m.Propose(FIRST, 1, prefix(one.first), commit_index, entries))
    assert one.applied == [one.first, *entries[:2]]
