"""A removed replica exits. If it has missed its removal, it causes no election on its return."""

import pytest

from coord.base.wire.requests import ReconfigRequest
from coord.core.consensus.messages import PreVote
from coord.core.replica.messages import encode
from tests.replica.ensemble import ServedEnsemble, superuser
from tests.replica.peers.reconfiguring import asked

FOLLOWER, STAYING, LEADER, OBSERVER = 1, 2, 3, 4
ROLES = {"follower": FOLLOWER, "leader": LEADER, "observer": OBSERVER}


def remove_unnoticed(ensemble, number):
    """Remove a replica from the ensemble while no message reaches it.

    Only the leader closes its link to that replica.
    """
    assert ensemble.leader == LEADER
    for sender in ensemble.replicas:
        ensemble.network.hold(sender, number, 7_000_000)
    ensemble.run(5000)
    removal = ReconfigRequest(None, str(number), None, -1)
    assert asked(ensemble, superuser(ensemble, STAYING), removal)[0] == 0
    ensemble.network.break_link(ensemble.leader, number)


@pytest.mark.parametrize("hangs", [True, False], ids=["hung", "deaf"])
@pytest.mark.parametrize("role", ROLES)
def test_a_replica_that_missed_its_removal_exits(role, hangs):
    ensemble = ServedEnsemble.led(3, observers=2)
    if hangs:
        ensemble.pause(ROLES[role])
    remove_unnoticed(ensemble, ROLES[role])
    epoch = ensemble.node(STAYING).epoch
    ensemble.resume()
    ensemble.until(lambda: ROLES[role] not in ensemble.hosts, 10_000)
    assert ensemble.node(STAYING).epoch == epoch


def test_a_removed_leader_exits_after_its_hand_over_although_a_member_is_down():
    ensemble = ServedEnsemble.led(3, observers=1)
    ensemble.stop(OBSERVER)
    removal = ReconfigRequest(None, str(LEADER), None, -1)
    assert asked(ensemble, superuser(ensemble, STAYING), removal)[0] == 0
    ensemble.until(lambda: LEADER not in ensemble.hosts, 3000)


@pytest.mark.parametrize("serves", [True, False])
def test_only_a_serving_replica_closes_its_link_at_a_former_members_pre_vote(ensemble, serves):
    ensemble.pause(FOLLOWER)
    remove_unnoticed(ensemble, FOLLOWER)
    replica = ensemble[STAYING].replica
    if not serves:
        ensemble.stop(LEADER)
        ensemble.until(lambda: not replica.serves)
    link = replica.links.ready[FOLLOWER]
    pre_vote = PreVote(replica.node.ensemble, link.disk_id, nonce=1, empty=False, succeeds=0)
    replica.received(link, encode(pre_vote))
    assert link.transport.is_closing == serves
