"""When a leader confirms a follower's read barrier at once, without a round of heartbeats.

The follower's request itself can prove that the leader still leads.
"""

import attrs
import pytest

from coord.core.consensus import messages as m
from coord.core.consensus.epochs import make_epoch
from tests.consensus.scripted import ENSEMBLE, FIRST, ScriptedNode, propose


def is_confirmed_at_once(one: ScriptedNode, peer: int, disk_id: int) -> bool:
    token = peer << 8 | disk_id
    one.node.barrier(token, (peer, disk_id), one.node.epoch)
    one.run()
    return token in dict(one.confirmed)


@pytest.mark.rule("L10")
def test_a_request_confirms_its_read_without_a_heartbeat():
    one = ScriptedNode().lead()
    assert is_confirmed_at_once(one, 2, 2)
    assert one.sent == []


@pytest.mark.rule("L10")
@pytest.mark.parametrize(
    ("voters", "disk_id", "epoch"),
    [
        pytest.param(3, 2, 0, id="no epoch"),
        pytest.param(3, 2, FIRST, id="an old epoch"),
        pytest.param(3, 2, make_epoch(9, 1), id="a later epoch"),
        pytest.param(3, 99, None, id="a disk that is not admitted"),
        pytest.param(5, 2, None, id="three others can elect"),
    ],
)
def test_any_other_request_waits_for_a_heartbeat(voters, disk_id, epoch):
    one = ScriptedNode(voters).lead()
    one.node.barrier(1, (2, disk_id), one.node.epoch if epoch is None else epoch)
    one.run()
    assert one.confirmed == []
    one.answer(one.peers, one.last.index)
    assert one.confirmed == [(1, one.last.index)]


@pytest.mark.rule("L10")
def test_while_a_disk_is_being_replaced_neither_the_old_nor_the_new_one_confirms_a_read():
    one = ScriptedNode().lead()
    *kept, lost = one.configuration.members
    members = (*kept, attrs.evolve(lost, disk_id=99))
    index = one.node.change(attrs.evolve(one.configuration, members=members))
    assert not is_confirmed_at_once(one, 3, 3)
    assert not is_confirmed_at_once(one, 3, 99)
    assert is_confirmed_at_once(one, 2, 2)
    one.acknowledge(2, index)
    assert not is_confirmed_at_once(one, 3, 3)
    assert is_confirmed_at_once(one, 3, 99)


@pytest.mark.rule("L10")
def test_a_request_confirms_no_other_read_and_is_no_contact():
    one = ScriptedNode().lead()
    contact_ms = one.node.contact_ms
    one.node.barrier(1)
    one.wait(500)
    assert is_confirmed_at_once(one, 2, 2)
    assert 1 not in dict(one.confirmed)
    assert one.node.contact_ms == contact_ms
    one.wait(700)
    assert not one.node.established


@pytest.mark.rule("L6", "L10")
def test_a_requested_read_waits_for_the_announced_entries():
    one = ScriptedNode().lead()
    one.node.connected(2, 2, counts=True)
    one.wait(200, one.peers)
    index = propose(one)
    assert is_confirmed_at_once(one, 3, 3)
    assert one.confirmed[0][1] == index > one.node.commit_index


@pytest.mark.rule("L10")
def test_a_leader_that_has_promised_a_later_epoch_confirms_nothing():
    one = ScriptedNode().lead()
    epoch = one.node.epoch
    one.hear(3, m.Prepare(ENSEMBLE, make_epoch(9, 3), 3))
    one.node.barrier(1, (2, 2), epoch)
    one.run()
    assert (one.confirmed, one.failed) == ([], [1])
