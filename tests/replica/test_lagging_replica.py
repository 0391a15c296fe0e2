"""What operators and clients see of a replica that a burst of writes has left behind."""

import re
from itertools import groupby

import pytest

from coord.base import jute
from coord.base.wire.numbers import CreateFlag, OpCode
from coord.base.wire.requests import AlterReply, AlterRequest, ReconfigRequest
from coord.core.status.diagnosis import NOT_SERVING, WELL, diagnose
from coord.core.status.event_log import EventLog, Level
from coord.core.status.four_letter_words import answer
from coord.core.status.metrics import metrics
from coord.core.status.status import Status
from tests.replica.ensemble import superuser
from tests.replica.narrow_lines import BURSTS, Burst, NarrowEnsemble
from tests.status.rows import reports

pytestmark = pytest.mark.costly

over_bursts = pytest.mark.parametrize("burst", BURSTS, ids=str)
LARGE = BURSTS[0]


def left_behind(ensemble, burst=LARGE, seconds=30):
    ensemble.narrow(ensemble.far, burst.mbit)
    ensemble.overfill(burst, seconds=seconds)


def exit_status(rows, *, strict=False):
    return diagnose(reports(rows)).status_for(len(rows), strict=strict)


def synced_followers(ensemble):
    told = answer("mntr", Status(ensemble[ensemble.leader].replica))
    return int(re.search(rb"zk_synced_followers\t(\d+)", told)[1])


def lacks(ensemble, number):
    return ensemble.node(ensemble.leader).commit_index - ensemble[number].replica.applied.index


def alter(ensemble, joining=None, leaving=None):
    operator = superuser(ensemble, ensemble.leader)
    wanted = ReconfigRequest(joining, leaving, None, -1)
    operator.send(OpCode.ALTER, AlterRequest(wanted, is_trial=False))
    ensemble.until(lambda: not operator.connection.queue)
    [(_, _, body)] = operator.replies()
    return jute.decode_all(AlterReply, body)


@over_bursts
def test_a_replica_that_is_far_behind_sends_its_clients_away_and_says_so(burst):
    ensemble = NarrowEnsemble()
    far = ensemble.far
    holder = ensemble.pinging(far)
    holder.create("/lock", flags=CreateFlag.EPHEMERAL)
    left_behind(ensemble, burst, seconds=20)
    assert not ensemble.run(7000, lambda: holder.is_cut)
    assert ensemble.run(4000, lambda: holder.is_cut)
    moved = ensemble.resuming(ensemble.near[0], holder)
    ensemble.run(200)
    assert moved.welcome().session_id == holder.session.session_id
    assert ensemble.resuming(far).is_cut
    assert answer("isro", Status(ensemble[far].replica)) == b"null"
    assert (ensemble.passes(far, "/health"), ensemble.passes(far, "/ready")) == (True, False)
    assert "\ncoord_behind 1\n" in metrics(Status(ensemble[far].replica))
    leaders = metrics(Status(ensemble[ensemble.leader].replica))
    assert re.search(rf'\ncoord_peer_lag_seconds{{peer="{far}"}} (9|10|11)\b', leaders)
    for asked in (), (far,), (ensemble.leader,):
        assert exit_status(ensemble.rows(*asked), strict=True) == NOT_SERVING
    assert exit_status(ensemble.rows(far)) == exit_status(ensemble.rows(ensemble.leader)) == WELL
    ensemble.until(lambda: ensemble.passes(far, "/ready"), 20_000)
    assert lacks(ensemble, far) == 0
    ensemble.run(100)  # until the leader learns that the replica has stored the entries
    assert exit_status(ensemble.rows(), strict=True) == WELL
    ensemble.pinging(far)


@pytest.mark.parametrize(("seconds", "counts"), [(5, [2]), (20, [2, 1, 2])])
def test_a_follower_counts_as_synced_unless_status_calls_it_behind(seconds, counts):
    ensemble = NarrowEnsemble()
    left_behind(ensemble, seconds=seconds)
    seen = []
    for _ in range(2 * seconds + 20):
        ensemble.run(500)
        seen.append(synced_followers(ensemble))
    assert [count for count, _ in groupby(seen)] == counts


def test_status_names_the_mtu_for_a_follower_that_gets_no_entry():
    ensemble = NarrowEnsemble()
    ensemble.network.starved_until[ensemble.far] = 1 << 62
    ensemble.write_ms()
    ensemble.run(11_000)
    assert "wrong MTU" in str(diagnose(reports(ensemble.rows())))
    assert synced_followers(ensemble) == 1


@over_bursts
def test_no_change_of_the_ensemble_counts_on_a_replica_that_lags(burst):
    ensemble = NarrowEnsemble()
    leader, far = ensemble.leader, ensemble.far
    left_behind(ensemble, burst, seconds=8)
    ensemble.run(1200)
    changes = [(None, str(ensemble.near[0])), ("quorums=simple L=1 R=3",), (f"leader={far}",)]
    for change in changes:
        reply = alter(ensemble, *change)
        assert "behind" in reply.refusal
        assert [member.id for member in reply.before.members if not member.is_level] == [far]
        assert ensemble.write_ms() < 100
    assert ensemble.leader == leader
    ensemble.until(lambda: not lacks(ensemble, far), 10_000)
    assert alter(ensemble, "quorums=simple L=1 R=3").refusal == ""


@over_bursts
def test_an_observer_that_lags_gets_its_vote_only_when_it_has_caught_up(burst):
    ensemble = NarrowEnsemble(1, observers=1)
    far = ensemble.far
    left_behind(ensemble, burst, seconds=8)
    ensemble.run(1200)
    assert alter(ensemble, f"server.{far}=p{far}:1:2:participant;c{far}:1").refusal == ""
    assert ensemble.write_ms() < 100
    ensemble.until(lambda: far in ensemble.node(ensemble.leader).membership.voters, 10_000)
    assert ensemble.write_ms() < 100


@over_bursts
def test_a_rolling_restart_that_waits_for_readiness_stops_no_write(burst):
    ensemble = NarrowEnsemble()
    far = ensemble.far
    ensemble.stop(far)
    left_behind(ensemble, burst, seconds=8)
    ensemble.start(far)
    ensemble.until(lambda: ensemble[far].replica.serves)
    while not ensemble.passes(far, "/ready"):
        assert ensemble.passes(far, "/health")
        assert exit_status(ensemble.rows(), strict=True) == NOT_SERVING
        assert exit_status(ensemble.rows(far)) == WELL
        assert synced_followers(ensemble) == 1
        ensemble.run(700)
    ensemble.stop(ensemble.near[0])
    assert ensemble.write_ms() < 100


@over_bursts
def test_a_holder_does_not_wait_for_its_session_at_a_second_replica_that_lags(burst):
    ensemble = NarrowEnsemble(5)
    other, far = ensemble.near[-1], ensemble.far
    holder = ensemble.pinging(far)
    ensemble.narrow(other, burst.mbit)
    left_behind(ensemble, burst, seconds=6)
    ensemble.run(1000)
    assert ensemble.resuming(other, holder).is_cut
    returned = ensemble.resuming(other, holder)  # as a client does that has found no other replica
    assert not ensemble.run(8000, lambda: returned.is_cut)
    assert returned.welcome().session_id == holder.session.session_id


def test_a_client_may_wait_even_after_a_long_back_off_unless_it_was_served_elsewhere_meanwhile():
    ensemble = NarrowEnsemble()
    holder = ensemble.pinging(ensemble.leader)
    left_behind(ensemble, seconds=11)
    ensemble.run(700)
    assert ensemble.resuming(ensemble.far, holder, zxid=1).is_cut
    ensemble.run(7000)
    assert not ensemble.resuming(ensemble.far, holder, zxid=1).is_cut
    assert ensemble.resuming(ensemble.far, holder, zxid=2).is_cut


def test_a_client_that_waits_for_its_session_is_turned_away_when_the_replica_begins_to_lag():
    ensemble = NarrowEnsemble()
    holder = ensemble.pinging(ensemble.leader)
    left_behind(ensemble, seconds=4)
    moving, new = ensemble.resuming(ensemble.far, holder), ensemble.resuming(ensemble.far)
    assert not moving.is_cut
    assert ensemble.run(700, lambda: moving.is_cut)
    assert not new.is_cut


def test_clients_are_sent_away_gradually():
    ensemble = NarrowEnsemble()
    clients = [ensemble.resuming(ensemble.far) for _ in range(120)]
    ensemble.run(200)
    for client in clients:
        ensemble.keep_pinging(client)
    left_behind(ensemble)
    ensemble.until(lambda: any(client.is_cut for client in clients), 11_000)
    ensemble.run(2000)
    assert 30 < sum(client.is_cut for client in clients) < 70
    ensemble.run(3200)
    assert all(client.is_cut for client in clients)


def test_a_replica_keeps_its_clients_and_stays_ready_while_writes_are_slow():
    """Each entry commits within a second, but writes are slow: they wait in the leader's queue.

    The lagging replica disconnects its clients only after this load has ended.
    """
    ensemble = NarrowEnsemble()
    holder = ensemble.pinging(ensemble.far)
    writers = [ensemble.pinging(ensemble.leader) for _ in range(4)]
    ensemble.narrow(ensemble.near[0], 10)
    ensemble.narrow(ensemble.far, 1)
    for _ in range(150):
        for writer in writers:
            if not writer.connection.queue:
                writer.set("/large", bytes(600_000))
        ensemble.run(100)
        assert ensemble.passes(ensemble.far, "/ready")
    assert diagnose(reports(ensemble.rows())).behind == (ensemble.far,)
    assert holder.xids().count(-2) >= 5
    assert not holder.is_cut
    assert ensemble.run(9000, lambda: holder.is_cut)


@pytest.mark.parametrize("is_gone", [False, True], ids=["stopping", "gone"])
def test_a_replica_keeps_its_idle_holders_if_the_next_write_would_wait_for_that_replica(is_gone):
    ensemble = NarrowEnsemble()
    holder = ensemble.pinging(ensemble.far)
    left_behind(ensemble)
    ensemble.run(7000)
    if is_gone:
        ensemble.stop(ensemble.near[0])
    else:
        ensemble[ensemble.near[0]].replica.announce_stop()
    assert not ensemble.run(8000, lambda: holder.is_cut)
    assert ensemble[ensemble.far].replica.lag.is_behind


def test_no_change_of_the_ensemble_counts_on_a_leader_whose_own_disk_lags():
    ensemble = NarrowEnsemble()
    with ensemble.stuck_disk(ensemble.leader):
        ensemble.write_ms()
        ensemble.run(1200)
        assert "behind" in alter(ensemble, leaving=str(ensemble.far)).refusal
        assert ensemble.write_ms() < 100
    ensemble.run(200)
    assert alter(ensemble, leaving=str(ensemble.far)).refusal == ""


def test_a_replica_whose_line_is_narrower_than_the_writes_never_gets_ready():
    ensemble = NarrowEnsemble()
    far = ensemble.far
    ensemble.stop(far)
    left_behind(ensemble, Burst(0.5, 50_000, 1), seconds=3)
    ensemble.start(far)
    for _ in range(20):
        ensemble.writer.set("/large", bytes(50_000))
        ensemble.run(500)
        assert not ensemble.passes(far, "/ready")
    [finding] = [
        each for each in diagnose(reports(ensemble.rows())).findings if each.startswith("behind")
    ]
    assert f"replica {far} by " in finding
    assert "the link may be too narrow" in finding


@pytest.mark.parametrize("needs_snapshot", [False, True])
def test_a_replica_that_catches_up_after_an_election_is_behind_and_healthy(needs_snapshot):
    ensemble = NarrowEnsemble(**({"log_kept": 0, "flush_every": 1} if needs_snapshot else {}))
    far, successor = ensemble.far, ensemble.near[0]
    if needs_snapshot:
        ensemble.stop(far)
    for number in range(5):
        ensemble.writer.create(f"/{number}", bytes(900_000))
        ensemble.narrow(far, 2)
    assert alter(ensemble, f"leader={successor}").refusal == ""
    ensemble.until(lambda: ensemble.leader == successor)
    if needs_snapshot:
        ensemble.start(far)
    ensemble.run(2500)
    assert ensemble[far].replica.transfers.is_receiving == needs_snapshot
    assert not ensemble[far].replica.serves
    for asked in (), (far,):
        rows = ensemble.rows(*asked)
        assert exit_status(rows, strict=True) == NOT_SERVING
        said = " ".join(diagnose(reports(rows)).findings)
        assert f"behind: replica {far} by" in said
        assert "without a leader" not in said
        assert "writes stop" not in said
    assert exit_status(ensemble.rows(far)) == WELL
    log, lines = EventLog(ensemble[far].replica), []
    while not ensemble.passes(far, "/ready"):
        assert ensemble.passes(far, "/health")
        lines += log.due_lines()
        ensemble.run(100)
    [warning] = [line.text for line in lines if line.level > Level.INFO]
    assert warning.startswith("this replica is behind its leader")
    assert log.summary == warning
    assert "this replica has caught up with its leader" in [line.text for line in log.due_lines()]


def test_a_replica_that_fetches_its_state_again_is_behind_and_healthy_without_any_write():
    ensemble = NarrowEnsemble(flush_every=1)
    far = ensemble.far
    ensemble.writer.set("/large", bytes(500_000))
    ensemble.narrow(far, 1)
    ensemble.run(6000)
    ensemble.stop(far)
    ensemble.hosts[far].disk.distrust_tree()
    ensemble.start(far)
    ensemble.run(2000)
    assert ensemble[far].replica.reload.is_needed
    assert (ensemble.passes(far, "/health"), ensemble.passes(far, "/ready")) == (True, False)
    ensemble.until(lambda: ensemble.passes(far, "/ready"), 10_000)


def test_status_knows_at_once_that_a_replica_is_behind_when_it_is_back_from_a_cut():
    ensemble = NarrowEnsemble()
    ensemble.network.isolate({ensemble.far})
    left_behind(ensemble, seconds=8)
    ensemble.run(10_000)
    ensemble.network.mend()
    ensemble.run(1500)
    assert ensemble[ensemble.far].replica.serves
    assert diagnose(reports(ensemble.rows())).behind == (ensemble.far,)


def test_a_replica_that_lags_and_loses_its_leader_is_not_healthy():
    ensemble = NarrowEnsemble()
    left_behind(ensemble)
    ensemble.run(11_000)
    ensemble.stop(ensemble.leader, *ensemble.near)
    ensemble.run(2000)
    assert not ensemble.passes(ensemble.far, "/health")
    assert exit_status(ensemble.rows()) == NOT_SERVING


@pytest.mark.parametrize("are_all_busy", [False, True])
def test_a_busy_replica_refuses_clients_only_if_the_others_are_not_as_busy(are_all_busy):
    ensemble = NarrowEnsemble()
    far = ensemble.far
    holder, other = ensemble.pinging(far), ensemble.pinging(ensemble.leader)
    for number in ensemble.living if are_all_busy else [far]:
        ensemble[number].clients.back_pressure.fan_out.is_behind = True  # no entry is applied
    ensemble.writer.set("/small", b"")
    ensemble.run(700)
    assert ensemble.resuming(far, other).is_cut != are_all_busy
    assert ensemble.run(10_500, lambda: holder.is_cut) != are_all_busy
    assert ensemble.passes(far, "/ready") == are_all_busy
