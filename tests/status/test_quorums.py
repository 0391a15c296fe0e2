"""Which voters a replica counts as present, and which quorums they make."""

from types import SimpleNamespace

import pytest

from coord.cli.ensemble.status_explain import uncommitted_slots, voted_slots
from coord.core.status.diagnosis import diagnose
from coord.core.status.four_letter_words import answer
from coord.core.status.quorums import counted_voters, is_spare, missing, silent
from coord.core.status.status import Status
from tests.replica.ensemble import ServedEnsemble
from tests.status.moments import exported
from tests.status.rows import reports


@pytest.fixture
def three() -> ServedEnsemble:
    return ServedEnsemble.led(3)


@pytest.mark.parametrize(("place", "soon_ms"), [(0, 700), (2, 4500)], ids=["leads", "follows"])
def test_replicas_that_stand_still_with_their_links_open_do_not_count(three, place, soon_ms):
    """A leader notices that both other replicas are paused, and so does a leaderless follower."""
    still = [three.leader, *three.followers]
    replica = three[still.pop(place)].replica
    three.pause(*still)
    three.run(500)  # an idle leader's last contact may be 400 ms old
    assert missing(replica) == ""
    three.run(soon_ms)
    a, b = sorted(still)
    assert missing(replica).startswith(f"writes stop: start replica {a} or {b} ")


def test_a_voter_that_came_back_without_its_disk_has_lost_its_vote(three):
    leader, (lost, other) = three.leader, three.followers
    three.hosts[lost].wipe()
    three.start(lost)
    three.run(200)
    assert counted_voters(three[leader].replica) == ({leader, other}, {lost})
    three.stop(other)
    three.run(100)
    assert f"start replica {other} (" in missing(three[leader].replica)


def told(status):
    lines = answer("tell", status).decode().replace("zk_", "").splitlines()
    return dict(line.split("\t") for line in lines)


def test_before_the_founding_all_voters_are_missed_though_a_majority_runs():
    ensemble = ServedEnsemble(3)
    ensemble.stop(3)
    ensemble.run(5000)
    rows = [told(Status(ensemble[number].replica)) for number in (1, 2)]
    assert "needs all voters: start replica 3" in diagnose(reports(rows)).findings[0]
    assert uncommitted_slots(reports(rows)) == voted_slots(reports(rows)) == []


def test_during_a_change_a_leaving_voter_is_missed_too():
    five = ServedEnsemble.led(5)
    leader, (near, *gone) = five.leader, five.followers
    five.pause(*gone)
    weights = " ".join(f"{voter}=1" for voter in sorted([leader, near, gone[0]]))
    five[leader].node.change(five.configuration([leader, near, gone[0]], f"weighted {weights} R=2"))
    five[leader].input(lambda: None)
    five.run(5000)
    status = Status(five[leader].replica)
    row = told(status)
    assert f"start replica {gone[0]}, {gone[1]} or {gone[2]} (" in status.missing
    assert diagnose(reports([row])).findings[0] == status.missing
    assert all(slot.table for slot in uncommitted_slots(reports([row])))


def test_half_of_the_voters_are_no_majority():
    ensemble = ServedEnsemble.led(4, "simple L=3 R=2")
    client = ensemble.client(ensemble.leader)
    ensemble.pause(*ensemble.followers[:2])
    client.create("/a")
    ensemble.run(25)
    assert exported(ensemble) == (1, 1)


@pytest.mark.parametrize(
    ("quorums", "expected"),
    [("majority", True), ("simple L=3 R=1", False), ("simple L=1 R=3", False)],
)
def test_a_replica_is_spare_if_the_others_can_both_elect_and_commit(quorums, expected):
    assert is_spare(ServedEnsemble.led(3, quorums)[1].replica) == expected


def test_a_refusal_explains_only_a_replica_that_is_absent_while_nobody_leads(three):
    replica, away = three[three.leader].replica, three.followers[0]
    three.stop(away)
    three.run(100)
    replica.links.refusals[away] = "a reason"
    assert missing(replica) == ""
    unfounded = ServedEnsemble(3)
    unfounded.stop(3)
    unfounded.run(500)
    unfounded[1].replica.links.refusals[2] = "an old reason"
    assert missing(unfounded[1].replica).endswith("start replica 3")


@pytest.mark.parametrize(
    ("leader", "is_voter", "reloads", "limit_ms"),
    [(1, 1, 0, 1000), (None, 1, 0, 2000), (3, 1, 0, 0), (None, 0, 0, 0), (None, 1, 1, 0)],
)
def test_only_a_replica_that_asks_finds_a_peer_silent(leader, is_voter, reloads, limit_ms):
    node = SimpleNamespace(leader=leader, membership=SimpleNamespace(is_voter=is_voter), peers=())
    links = SimpleNamespace(ready={2: SimpleNamespace(heard_ms=0, is_silent=True)})
    replica = SimpleNamespace(id=1, node=node, links=links)
    replica.settings = SimpleNamespace(node=SimpleNamespace(election_ms=1000))
    replica.reload = SimpleNamespace(is_needed=reloads)
    for replica.now_ms in (1000, 1001, 2000, 2001):
        assert bool(silent(replica)) == (0 < limit_ms < replica.now_ms)
