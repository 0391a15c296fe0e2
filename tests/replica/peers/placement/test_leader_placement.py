"""Automatic leader transfer, tested with complete in-memory replicas in up to three sites."""

from types import SimpleNamespace

import pytest

from coord.base import jute
from coord.base.wire.records import ConnectRequest
from coord.core.consensus.settings import Limits
from coord.core.replica.peers.placement.quiet_probes import QuietProbes
from coord.core.state.genesis import SITES_LEVEL
from tests.replica.ensemble import ServedEnsemble, WakingClient
from tests.replica.peers.placement.sites import TWO_SITES, Sites

pytestmark = pytest.mark.costly


def test_the_leader_moves_to_the_most_preferred_site_after_about_15_s():
    ensemble = Sites()
    assert ensemble.stays(14)
    ensemble.await_site("A", 8)
    assert ensemble.stays()
    assert (ensemble.moves, ensemble.back_off_s) == (1, 0)


@pytest.mark.parametrize("quorums", ["majority", "simple L=4 R=2", TWO_SITES])
def test_leadership_returns_to_the_preferred_site_after_a_crash_restart_or_outage(quorums):
    ensemble = Sites("AABBC", quorums=quorums)
    ensemble.await_site("A")
    ensemble.stop(ensemble.leader)
    ensemble.run(5000)
    ensemble.start_all()
    ensemble.await_site("A", 45)
    for number in ensemble.replicas:
        ensemble.restart_as_planned(number)
    ensemble.await_site("A", 45)
    ensemble.network.isolate({1, 2})
    ensemble.run(20_000)
    ensemble.network.mend()
    ensemble.await_site("A", 75)


def test_a_leader_with_slow_links_hands_over_without_any_preference():
    ensemble = Sites("AAA", "")
    ensemble.network.slow_us[3] = 200_000
    ensemble.run(60_000)
    assert ensemble.leader != 3
    ensemble.network.slow_us.clear()
    assert ensemble.stays()
    assert ensemble.moves == 1


def test_briefly_slow_links_cause_no_leader_transfer():
    ensemble = Sites("AAA", "")
    ensemble.network.slow_us[3] = 200_000
    assert ensemble.stays(14)
    ensemble.network.slow_us.clear()
    assert ensemble.stays()


def test_a_preferred_site_with_slow_links_loses_leadership_until_they_heal_despite_restarts():
    ensemble = Sites()
    ensemble.await_site("A")
    ensemble.network.slow_us[1] = 200_000
    ensemble.await_site("B", 60)
    for number in ensemble.replicas:
        ensemble.restart_as_planned(number)
    ensemble.await_site("B", 60)
    assert ensemble.stays(120)
    ensemble.network.slow_us.clear()
    ensemble.await_site("A", 30)


def test_a_preferred_site_that_was_always_far_keeps_the_lead():
    ensemble = Sites("ABB", "A", delays={"AB": 100})
    ensemble.await_site("A")
    assert ensemble.stays(120)


def test_latency_caused_by_a_busy_processor_triggers_no_leader_transfer():
    ensemble = Sites("AAA", "")
    ensemble.run(3000)
    ensemble.network.slow_us[3] = 100_000
    for _ in range(70):
        ensemble[3].replica.measurements.last_round_ms = 100
        assert ensemble.stays(1)
    ensemble.network.slow_us.clear()
    assert ensemble.stays()


def log_of(ensemble, number):
    """Return a list that collects a replica's log lines on leader placement, as (seconds, text)."""
    lines = []
    replica = ensemble[number].replica
    replica.placement._tell = lambda line: lines.append((replica.now_ms / 1000, line))
    return lines


def test_a_leader_whose_links_never_fall_quiet_stays_logs_its_pauses_and_backs_off():
    ensemble = Sites("AAA", "", limits=Limits())
    ensemble.network.slow_us[3] = 100_000
    lines = log_of(ensemble, 3)
    replica = ensemble[3].replica
    paused_ms = 0
    for _ in range(550):
        ensemble.propose(3, 20_000)  # a direct proposal ignores the leader's pause of writes
        ensemble.run(200)
        paused_ms += 200 * (replica.links.paused_until_ms > replica.now_ms)
    assert (ensemble.leader, ensemble.moves) == (3, 0)
    assert 0 < paused_ms <= 6600
    assert all(line.startswith("writes pause for up to 2 s") for _at, line in lines)
    (first, _), (second, _), (third, last) = lines
    assert 22 <= second - first < 24
    assert 42 <= third - second < 44
    assert "no such pause for 80 s" in last


def test_the_wait_between_pauses_has_a_limit_and_is_forgotten_after_a_calm_time():
    probes = QuietProbes(SimpleNamespace(paused_until_ms=0), int, pause_ms=2000, second_ms=1000)
    waits_s = []
    for calm_s in (0, 0, 300, 0, 0, 0, 321, 0):
        probes.start([], probes.wait_until_ms + 1000 * calm_s)
        waits_s.append(probes.wait_s)
    assert waits_s == [20, 40, 80, 160, 320, 320, 20, 40]


@pytest.mark.parametrize(("sessions", "delay_ms"), [(1500, 120), (6000, 60)])
def test_the_session_reports_of_many_readers_do_not_keep_a_leader_with_slow_links(
    sessions, delay_ms
):
    ensemble = Sites("AAA", "")
    ensemble.network.slow_us[3] = 1000 * delay_ms
    lines = log_of(ensemble, 3)
    for _ in range(600):
        ensemble[1].clients.activity.heard.update(range(1, sessions))
        ensemble.run(100)
        if len(lines) == 2:
            break
    (_, pause), (_, hand_over) = lines
    assert pause.startswith("writes pause")
    assert "will take over as leader: this leader's links are slow" in hand_over


def test_no_leader_transfer_starts_if_one_more_failure_would_block_elections_but_not_writes():
    ensemble = Sites("AABBC", quorums="simple L=4 R=2")
    ensemble.stop(4)
    assert ensemble.stays()
    ensemble.start(4)
    ensemble.await_site("A")


def test_a_voter_that_reaches_only_the_leader_is_not_chosen_as_successor():
    ensemble = Sites("ABBBC")
    ensemble.run(10_000)
    ensemble.network.partition({(1, 2), (1, 3), (1, 4)})
    ensemble.await_site("B")
    assert ensemble.stays()
    assert ensemble.moves == 1


def test_leadership_is_not_transferred_to_a_replica_that_is_shutting_down():
    ensemble = Sites(preferred="A")
    ensemble[1].replica.announce_stop()
    assert ensemble.stays()


def test_leadership_is_not_transferred_to_a_replica_whose_disk_hangs():
    ensemble = Sites(preferred="A")
    with ensemble.stuck_disk(1):
        ensemble.commit()
        assert ensemble.stays()
    assert ensemble.stays(14)
    ensemble.await_site("A")


def test_leadership_is_not_transferred_to_a_replica_whose_disk_lags_over_a_second():
    ensemble = Sites(preferred="A")
    for _ in range(15):
        with ensemble.stuck_disk(1):
            ensemble.propose(3, 10)
            assert not ensemble.run(1500, lambda: ensemble.moves > 0)
        assert not ensemble.run(100, lambda: ensemble.moves > 0)
    ensemble.await_site("A")


def test_leadership_returns_to_a_preferred_site_only_when_no_large_entry_is_on_its_way():
    ensemble = Sites()
    link = ensemble[3].replica.links.ready[2]
    link.transport.unsent_bytes = 100_000
    assert ensemble.stays(25)
    link.transport.unsent_bytes = 0
    ensemble.await_site("A", 3)


def test_no_hand_over_starts_during_a_change_of_members():
    ensemble = Sites("ABBBC", "A")
    ensemble.run(1000)
    with ensemble.stuck_disk(2):
        ensemble.node(5).change(ensemble.configuration([1, 2, 5], "simple L=1 R=3"))
        assert ensemble.stays()


def test_no_hand_over_starts_while_a_member_may_run_an_older_release():
    ensemble = ServedEnsemble(3, observers=1, founded_with={"format_level": SITES_LEVEL - 1})
    ensemble.stop(4)
    ensemble.run(3000)
    leader = ensemble.leader
    ensemble.network.slow_us[leader] = 200_000
    assert not ensemble.run(70_000, lambda: ensemble.leader != leader)


def test_each_failed_leader_transfer_doubles_the_back_off():
    ensemble = Sites(preferred="A")
    for back_off_s in (30, 60):
        ensemble.until(lambda: ensemble.node(3).is_resigning, 60_000)
        ensemble.stop(1)
        ensemble.run(5000)
        ensemble.start(1)
        assert ensemble.back_off_s == back_off_s
        assert ensemble.stays(back_off_s - 5)


def test_a_planned_leader_restart_causes_no_transfer_back_off():
    ensemble = Sites()
    for _ in range(3):
        ensemble.await_site("A")
        ensemble.restart_as_planned(1)
    assert ensemble.back_off_s == 0


def test_a_preferred_replica_that_keeps_crashing_gets_at_most_ten_hand_overs_an_hour():
    ensemble = Sites(preferred="A", delays={})
    for _ in range(180):
        ensemble.run(20_000)
        ensemble.stop(1)
        ensemble.run(300)
        ensemble.start(1)
    assert 5 <= ensemble.moves <= 10
    for number in (2, 3):
        ensemble.restart_as_planned(number)
    assert ensemble.back_off_s == 900
    ensemble.await_site("A", 920)
    assert ensemble.stays(610)
    assert ensemble.back_off_s == 0


@pytest.mark.parametrize("preferred", ["", "ABC"])
def test_hand_overs_keep_no_dead_session_even_if_each_new_leader_gets_slow_links(preferred):
    """Each election restarts a session's timeout, so endless hand-overs would keep it alive.

    The back-off between hand-overs soon exceeds the longest timeout, 40 s.
    """
    ensemble = Sites(preferred=preferred, delays={})
    client = WakingClient(ensemble[ensemble.leader])
    client.send_frame(jute.encode(ConnectRequest(0, 0, 40_000, 0, b"", None)))
    ensemble.run(200)
    session_id, died_ms = client.welcome().session_id, ensemble.now_ms
    client.served.clients.closed(client.connection)
    while ensemble[1].replica.machine.session(session_id) is not None:
        ensemble.network.slow_us = {ensemble.await_leader(): 200_000}
        ensemble.run(1000)
        assert ensemble.now_ms - died_ms < 180_000
    assert 1 <= ensemble.moves <= 4


@pytest.mark.parametrize("chosen", [2, 3])
def test_a_manual_leader_move_suspends_automatic_transfers_until_that_leader_steps_down(chosen):
    ensemble = Sites()
    ensemble.move(chosen)
    assert [n for n in ensemble.replicas if ensemble[n].replica.placement.is_suspended] == [chosen]
    ensemble.network.slow_us[chosen] = 200_000
    assert ensemble.stays(70)
    ensemble.network.slow_us.clear()
    ensemble.restart_as_planned(chosen)
    ensemble.await_site("A")
    assert not ensemble[1].replica.placement.is_suspended
