"""While one or several disks stall: when a leader hands over, and when clients are sent away."""

from contextlib import ExitStack, contextmanager

import pytest

from coord.core.consensus.settings import Limits
from coord.core.status.admin_pages import page
from coord.core.status.status import ServerFacts, Status
from tests.replica.ensemble import ServedEnsemble
from tests.replica.narrow_lines import NarrowEnsemble
from tests.replica.peers.placement.sites import Sites


@contextmanager
def stalled(ensemble, numbers):
    with ExitStack() as stack:
        for number in numbers:
            stack.enter_context(ensemble.stuck_disk(number))
        yield


def all_serve_for(ensemble, ms):
    leader = ensemble.node(ensemble.leader)
    replicas = [ensemble[number].replica for number in ensemble.living]
    return not ensemble.run(ms, lambda: leader.is_resigning or not all(r.serves for r in replicas))


@pytest.mark.rule("L8")
def test_a_leader_whose_disk_hangs_hands_over_only_once_the_other_disks_work_together():
    ensemble = ServedEnsemble.led(3)
    leader, (one, other) = ensemble.leader, ensemble.followers
    with ensemble.stuck_disk(leader):
        ensemble.commit(ensemble.plan.limits.uncommitted)
        with ensemble.stuck_disk(one):
            assert all_serve_for(ensemble, 4000)
        with ensemble.stuck_disk(other):
            assert all_serve_for(ensemble, 1500)
        ensemble.await_leader(other_than=leader)


@pytest.mark.rule("F7")
def test_writes_at_a_follower_whose_disk_stalls_wait_for_no_heartbeat():
    ensemble = ServedEnsemble.led(3, limits=Limits())
    client = ensemble.client(ensemble.followers[0])
    with ensemble.stuck_disk(ensemble.followers[0]):
        ensemble.commit()
        ensemble.run(1000)
        for number in range(20):
            client.create(f"/{number}")
            ensemble.until(client.xids, 40)


def write_for_100_ms(ensemble, bytes_a_second):
    ensemble.writer.set("/large", bytes(bytes_a_second // 10))
    ensemble.run(100)


@pytest.mark.costly
@pytest.mark.parametrize("bytes_a_second", [500_000, 5_000_000])
def test_a_follower_whose_disk_hangs_sends_its_clients_away_once_it_stops_applying(bytes_a_second):
    ensemble = NarrowEnsemble()
    clients = [ensemble.pinging(ensemble.far) for _ in range(10)]
    lag = ensemble[ensemble.far].replica.lag
    lags_ms = {}
    with ensemble.stuck_disk(ensemble.far):
        while len(lags_ms) < len(clients) and lag.ms < 7000:
            write_for_100_ms(ensemble, bytes_a_second)
            lags_ms = {client: lag.ms for client in clients if client.is_cut} | lags_ms
    assert len(lags_ms) == len(clients)
    assert 1000 <= min(lags_ms.values()) < max(lags_ms.values()) - 4000
    ensemble.until(lambda: ensemble.passes(ensemble.far, "/ready"), 20_000)


@pytest.mark.costly
@pytest.mark.parametrize(("bytes_a_second", "after_ms"), [(1000, 20_000), (5_000_000, 1200)])
def test_disks_that_stall_one_after_another_close_no_connection(bytes_a_second, after_ms):
    ensemble = NarrowEnsemble()
    clients = [ensemble.pinging(number) for number in ensemble.living]
    with ensemble.stuck_disk(ensemble.far):
        for _ in range(after_ms // 100):
            write_for_100_ms(ensemble, bytes_a_second)
        with stalled(ensemble, ensemble.near):
            write_for_100_ms(ensemble, bytes_a_second)
            ensemble.run(15_000)
    ensemble.run(10_000)
    assert not any(client.is_cut for client in clients)


@pytest.mark.parametrize("disks", [(1,), (2, 3), (1, 2), (1, 2, 3)], ids=str)
def test_an_idle_leader_returns_to_the_preferred_site_only_when_the_disks_work(disks):
    ensemble = Sites(preferred="A")
    assert ensemble.stays(14)
    with stalled(ensemble, disks):
        assert all_serve_for(ensemble, 12_000)
    ensemble.await_site("A")


@pytest.mark.parametrize("is_idle", [True, False], ids=["idle", "writing"])
@pytest.mark.parametrize("is_leaders", [True, False], ids=["the leader's", "a follower's"])
def test_one_stalled_disk_delays_the_return_to_the_preferred_site_but_not_for_ever(
    is_leaders, is_idle
):
    ensemble = Sites(preferred="A")
    assert ensemble.stays(10)
    (follower,) = {2, 3} - {ensemble.leader}
    with ensemble.stuck_disk(ensemble.leader if is_leaders else follower):
        if not is_idle:
            ensemble.commit()
        assert all_serve_for(ensemble, 60_000)
        ensemble.await_site("A")


@pytest.mark.rule("W7")
def test_a_leader_that_closes_a_window_stays_while_all_disks_stall():
    ensemble = ServedEnsemble.led(5, "simple L=3 R=3 F=4")
    client = ensemble.client(ensemble.followers[0])
    ensemble.until(lambda: ensemble.node(ensemble.leader).window > 0)
    with stalled(ensemble, ensemble.replicas):
        xid = client.sync()
        assert all_serve_for(ensemble, 2500)
        assert client.xids() == []
    assert all_serve_for(ensemble, 1000)
    assert client.xids() == [xid]


@pytest.mark.parametrize(("disk_hangs", "ready"), [(False, 200), (True, 503)])
def test_a_replica_whose_disk_hangs_is_healthy_but_not_ready(disk_hangs, ready):
    status = Status(ServedEnsemble.led(3)[1].replica, ServerFacts(disk_hangs=disk_hangs))
    assert [page(path, status).status for path in ("/health", "/ready")] == [200, ready]
