"""A session lasts for its timeout after each answered ping, however late entries arrive.

That guarantee is called the session's *promise*. In most tests, a lock's holder stops pinging at
the end. Its lock must then become free, but not before the promise has ended.
"""

import attrs
import pytest

from coord.base import jute
from coord.base.wire.numbers import CreateFlag, OpCode
from coord.base.wire.records import ConnectRequest
from coord.core.consensus.settings import Limits
from coord.core.operations.sessions import Internal, SessionRequest
from coord.core.replica.messages import Echo
from coord.server.main import _settings_of
from tests.backups.restores import config
from tests.replica.ensemble import ServedEnsemble, WakingClient

pytestmark = pytest.mark.usefixtures("lagging_replicas_keep_their_clients")

LEASE_MS = 1000
REPORTING_MS = 800
"""The delay that the gaps between reports may add to a session's expiry.

An idle replica reports every 400 ms, and an expiry needs a report at each end of the timeout.
"""
FOR_EVER_US = 1 << 60


def five(**plan) -> ServedEnsemble:
    ensemble = ServedEnsemble.led(5, limits=Limits(), log_kept=1000, **plan)
    ensemble.await_leader()
    ensemble.run(7000)  # a new leader delays all expiries at first, which would hide a bug
    return ensemble


def two_of_three() -> ServedEnsemble:
    """Return an ensemble of three with one follower stopped.

    The leader then loses its quorum whenever the remaining follower stalls.
    """
    ensemble = ServedEnsemble.led(3, limits=Limits(), log_kept=1000, sleeps=True)
    ensemble.stop(ensemble.followers[0])
    return ensemble


class Holder:
    """A client whose session owns the ephemeral znode /lock.

    It records until when its answered pings guarantee the session (`promised_ms`), and when /lock
    was deleted (`freed_ms`).
    """

    def __init__(self, ensemble: ServedEnsemble, replica: int, timeout_ms: int = 4000) -> None:
        self.ensemble = ensemble
        self.timeout_ms = timeout_ms
        self.session = (0, b"")
        self.promised_ms = 0
        self.freed_ms = None
        self.resume(replica)
        self.client.create("/lock", flags=CreateFlag.EPHEMERAL)
        ensemble.run(200)
        self._observe()
        assert self.freed_ms is None

    def ask(self, replica: int, timeout_ms: int | None = None) -> WakingClient:
        """Send a handshake, without waiting for its answer."""
        client = WakingClient(self.ensemble[replica])
        request = ConnectRequest(0, 0, timeout_ms or self.timeout_ms, *self.session, None)
        client.send_frame(jute.encode(request))
        return client

    def resume(self, replica: int, timeout_ms: int | None = None) -> None:
        client = self.ask(replica, timeout_ms)
        self.ensemble.run(200)
        welcome = client.welcome()
        self.client = client
        self.session = welcome.session_id, welcome.password
        self.timeout_ms = welcome.timeout_ms
        self._pinged_ms = None

    def abandon_handshake(self, replica: int, timeout_ms: int | None = None) -> None:
        client = self.ask(replica, timeout_ms)
        self.ensemble.run(20)
        client.served.clients.closed(client.connection)

    def ping(self) -> None:
        if not self.client.is_cut:
            self._pinged_ms = self._pinged_ms or self.ensemble.now_ms
            self.client.send(OpCode.PING, xid=-2)
            self._read()

    def keep_pinging(self, duration_ms: int) -> None:
        for _ in range(duration_ms // 1000):
            self.ensemble.run(1000)
            self.ping()

    def keep_reading(self, duration_ms: int) -> None:
        """Send a read every 500 ms, and no pings.

        A reply to a read does not guarantee that the session lives, but it keeps a client such as
        kazoo connected.
        """
        for _ in range(duration_ms // 500):
            self.ensemble.run(500)
            self.client.get("/lock")

    def _read(self) -> None:
        if not self.client.is_cut and -2 in self.client.xids():
            self.promised_ms = self._pinged_ms + self.timeout_ms
            self._pinged_ms = None

    def _observe(self) -> None:
        self._read()
        replicas = [self.ensemble[number].replica for number in self.ensemble.living]
        newest = max(replicas, key=lambda replica: replica.applied.index, default=None)
        if self.freed_ms is None and newest and newest.machine.store.get(b"/lock") is None:
            self.freed_ms = self.ensemble.now_ms
        self.ensemble.timeline.after(20_000, self._observe)

    def fall_silent(self) -> float:
        """Send nothing until /lock is deleted, and return how late that was, in ms.

        The result counts from the end of the session's guaranteed life: its last answered ping plus
        its timeout. A negative result means that the session expired too early.
        """
        self.ensemble.until(lambda: self.freed_ms is not None, 4 * self.timeout_ms)
        assert self.promised_ms
        return self.freed_ms - self.promised_ms


def lag(ensemble: ServedEnsemble, replica: int) -> None:
    """Stop the leader's entries from reaching a replica, which still gets heartbeats."""
    ensemble.network.congest(ensemble.leader, replica, FOR_EVER_US)


def hand_over(ensemble: ServedEnsemble, heir: int) -> None:
    ensemble.node(ensemble.leader).resign(heir)
    ensemble.until(lambda: ensemble.leader == heir)


@pytest.mark.parametrize("is_resumed", [False, True])
def test_on_a_healthy_ensemble_a_silent_holders_lock_is_free_right_after_its_timeout(is_resumed):
    ensemble = five()
    holder = Holder(ensemble, ensemble.followers[0])
    if is_resumed:
        holder.resume(ensemble.followers[1])
    holder.ping()
    assert 0 <= holder.fall_silent() <= REPORTING_MS


@pytest.mark.parametrize(("tick_ms", "heartbeat_ms"), [(200, 100), (2000, 1000)])
def test_that_holds_too_if_the_file_asks_for_heartbeats_as_rare_as_leases(
    tmp_path, tick_ms, heartbeat_ms
):
    file = attrs.evolve(config(tmp_path), tick_ms=tick_ms, heartbeat_ms=heartbeat_ms)
    node = _settings_of(file, 7, 0).node
    ensemble = five(tick_ms=tick_ms, heartbeat_ms=node.heartbeat_ms, election_ms=2 * heartbeat_ms)
    holder = Holder(ensemble, ensemble.followers[0])
    holder.keep_pinging(5000)
    assert not holder.client.is_cut
    assert 0 <= holder.fall_silent() <= tick_ms


def test_a_lagging_replica_delays_that_until_two_timeouts_and_a_tick_after_the_handshake():
    ensemble = five()
    lag(ensemble, ensemble.followers[1])
    holder = Holder(ensemble, ensemble.followers[0])
    holder.ping()
    assert 0 <= holder.fall_silent() <= holder.timeout_ms + 2 * LEASE_MS + REPORTING_MS


@pytest.mark.parametrize("has_moved", [False, True])
def test_a_replica_that_keeps_stalling_does_not_keep_a_dead_holders_lock(has_moved):
    ensemble = five()
    stalling, other = ensemble.followers[:2]
    holder = Holder(ensemble, stalling)
    if has_moved:
        holder.resume(other)
    holder.ping()
    for _ in range(5):
        ensemble.pause(stalling)
        ensemble.run(1500)
        ensemble.resume()
        ensemble.run(1000)
    assert 0 <= holder.fall_silent() <= 2 * holder.timeout_ms


def test_links_that_carry_reports_but_no_echo_do_not_keep_a_dead_holders_lock():
    """The leader gets a replica's reports, but its replies to them (echoes) never arrive.

    A wrong MTU causes this: each new link stalls at the first long entry, ahead of the echo.
    """
    ensemble = five()
    former, home = ensemble.followers[:2]
    holder = Holder(ensemble, former)
    ensemble[former].replica._receivers[Echo] = lambda _peer, _echo: None
    holder.ping()
    holder.resume(home)
    holder.ping()
    for _ in range(10):
        ensemble.network.break_link(ensemble.leader, former)
        ensemble.run(1000)
    assert 0 <= holder.fall_silent() <= REPORTING_MS


@pytest.mark.parametrize("is_at_leader", [True, False])
def test_a_leader_that_keeps_losing_its_quorum_ends_a_dead_holders_session(is_at_leader):
    ensemble = two_of_three()
    leader, [follower] = ensemble.leader, ensemble.followers
    epoch = ensemble.node(leader).epoch
    holder = Holder(ensemble, leader if is_at_leader else follower, 10_000)
    holder.ping()
    for _ in range(4):
        ensemble.hosts[follower].pause(1_500_000)
        ensemble.until(lambda: ensemble.leader is None, 1500)
        ensemble.run(6500)
    assert ensemble.node(leader).epoch == epoch
    assert 0 <= holder.fall_silent() <= (0.5 if is_at_leader else 2) * holder.timeout_ms


def test_at_worst_a_dead_holder_lasts_three_timeouts_two_ticks_and_twice_the_stalls():
    ensemble = two_of_three()
    leader, [home] = ensemble.leader, ensemble.followers
    holder = Holder(ensemble, home, 10_000)
    holder.ping()
    # On the first new link, the replica's report lists the connection again. The second new link
    # ends the claim that this report gave the replica.
    for _ in range(2):
        ensemble.run(9000)
        ensemble.network.break_link(leader, home)
    ensemble.run(9000)
    ensemble.hosts[leader].pause(5_000_000)
    lasted_ms = holder.timeout_ms + holder.fall_silent()
    assert 0 < lasted_ms - 3 * holder.timeout_ms - 4 * LEASE_MS <= 2 * 5000


def test_a_claim_outlasts_a_loss_of_the_quorum_that_its_replica_has_not_noticed():
    ensemble = two_of_three()
    leader, [home] = ensemble.leader, ensemble.followers
    holder = Holder(ensemble, home, 30_000)
    holder.keep_pinging(2000)
    ensemble.run(1000)
    ensemble.pause(home)
    ensemble.run(500)
    # The heartbeats that announce the loss of the quorum and its return arrive together.
    ensemble.network.held_until[leader, home] = ensemble.timeline.now + 1_000_000
    ensemble.until(lambda: ensemble.leader is None, 800)
    ensemble.resume()
    ensemble.run(1000)
    assert ensemble.leader == leader
    ensemble.start_all()
    ensemble.run(9000)
    holder.ping()
    ensemble.network.isolate({home})
    assert holder.fall_silent() >= 0


def test_a_follower_that_restarts_with_nothing_to_replay_delays_no_expiry():
    ensemble = five(flush_every=1)
    home, other = ensemble.followers[:2]
    holder = Holder(ensemble, home)
    ensemble.run(500)
    ensemble.stop(other)
    ensemble.start(other)
    assert ensemble.is_level()
    holder.ping()
    assert 0 <= holder.fall_silent() <= REPORTING_MS


def test_an_election_restarts_the_timeout_also_if_the_same_replica_leads_again():
    ensemble = five()
    first = ensemble.leader
    holder = Holder(ensemble, ensemble.followers[0])
    holder.ping()
    for heir in ensemble.followers[1], first:
        ensemble.run(3000)
        hand_over(ensemble, heir)
    elected_ms = ensemble.now_ms
    holder.fall_silent()
    waited_ms = holder.freed_ms - elected_ms
    assert abs(waited_ms - holder.timeout_ms - 2 * LEASE_MS) <= REPORTING_MS


def test_pings_at_a_lagging_replica_count_after_an_abandoned_handshake_has_committed():
    ensemble = five()
    home, other = ensemble.followers[:2]
    holder = Holder(ensemble, home)
    lag(ensemble, home)
    holder.abandon_handshake(other)
    holder.keep_pinging(20_000)
    assert not holder.client.is_cut
    assert 0 <= holder.fall_silent() <= LEASE_MS


def test_the_last_ping_counts_though_its_replica_applies_a_newer_attachment_at_once():
    ensemble = five()
    home, other = ensemble.followers[:2]
    holder = Holder(ensemble, home)
    lag(ensemble, home)
    holder.abandon_handshake(other)
    holder.keep_pinging(9000)
    ensemble.network.end_all_congestion()
    assert holder.fall_silent() >= 0


@pytest.mark.parametrize("event", ["upgrade", "bar"])
def test_the_last_ping_counts_though_its_replica_lacks_an_event_and_is_cut_off(event):
    ensemble = five(has_local_sessions=event == "upgrade")
    home, other = ensemble.followers[:2]
    if event == "upgrade":
        lag(ensemble, home)
    holder = Holder(ensemble, home)
    if event == "bar":
        lag(ensemble, home)
        ensemble[other].replica.origin.submit(Internal.BAR, SessionRequest(holder.session[0]))
    ensemble.run(3500)
    holder.ping()
    ensemble.network.isolate({home})
    assert holder.fall_silent() >= 0


def test_an_old_ping_that_a_former_replica_reports_to_a_new_leader_displaces_no_newer_one():
    ensemble = five()
    former, home, heir = ensemble.followers[:3]
    holder = Holder(ensemble, former)
    holder.ping()
    ensemble.network.isolate({former})
    holder.resume(home)
    hand_over(ensemble, heir)
    holder.keep_pinging(7000)
    ensemble.run(500)
    ensemble.network.mend()
    ensemble.run(3000)
    holder.ping()
    ensemble.network.isolate({home})
    assert holder.fall_silent() >= 0


def test_a_replica_that_was_paused_and_cut_off_answers_no_ping_when_echoes_overtake_the_expiry():
    ensemble = five()
    home = ensemble.followers[0]
    holder = Holder(ensemble, home, 10_000)
    holder.ping()
    lag(ensemble, home)
    ensemble.network.isolate({home})
    ensemble.pause(home)
    ensemble.run(6000)
    ensemble.resume()
    holder.keep_reading(6000)
    ensemble.network.mend()
    holder.keep_pinging(10_000)
    assert holder.fall_silent() >= 0


@pytest.mark.parametrize("unheard_ms", [3350, 3600])
def test_the_expiry_that_a_deposed_leader_forwards_ends_no_session_that_has_lived_on(unheard_ms):
    ensemble = five(election_ms=5000)
    leader, home = ensemble.leader, ensemble.followers[0]
    holder = Holder(ensemble, home)
    holder.keep_pinging(1000)
    ensemble.run(500)
    ensemble.network.partition({(home, leader)})
    holder.keep_reading(3000)
    ensemble.run(unheard_ms - 3000)
    for other in ensemble.followers:
        ensemble.network.break_link(leader, other)
    ensemble.network.isolate({leader})
    holder.keep_pinging(12_000)
    ensemble.network.mend()
    holder.keep_pinging(3000)
    assert holder.fall_silent() >= 0


def test_a_handshake_whose_answer_is_lost_does_not_shorten_the_timeout():
    ensemble = five()
    holder = Holder(ensemble, ensemble.followers[0], 20_000)
    holder.ping()
    holder.abandon_handshake(ensemble.followers[1], 4000)
    assert holder.fall_silent() >= 0


def test_a_connection_uses_the_timeout_that_its_client_is_told():
    ensemble = five()
    holder = Holder(ensemble, ensemble.followers[0], 10_000)
    holder.resume(ensemble.followers[1], 4000)
    assert holder.timeout_ms == 10_000
    ensemble.run(9000)
    holder.ping()
    assert not holder.client.is_cut
    assert holder.fall_silent() >= 0


@pytest.mark.parametrize("outage", ["pause", "restart"])
def test_a_session_survives_an_outage_of_the_whole_ensemble(outage):
    ensemble = five()
    holder = Holder(ensemble, ensemble.followers[0])
    numbers = list(ensemble.living)
    if outage == "pause":
        ensemble.pause(*numbers)
        ensemble.run(30_000)
        ensemble.resume()
    else:
        for number in numbers:
            ensemble.stop(number)
        ensemble.run(30_000)
        for number in numbers:
            ensemble.start(number)
    ensemble.run(3500)
    holder.resume(ensemble.await_leader())
    assert holder.timeout_ms == 4000


@pytest.mark.parametrize("outage_ms", [1500, 1900, 3000, 8000, 30_000])
def test_a_time_without_a_quorum_costs_a_client_at_most_a_tick_of_its_timeout(outage_ms):
    ensemble = ServedEnsemble.led(3)
    home, follower = ensemble.followers
    holder = Holder(ensemble, home, 10_000)
    holder.ping()
    ensemble.stop(home)
    ensemble.run(3000)
    ensemble.hosts[follower].pause(1000 * outage_ms)
    ensemble.run(outage_ms)
    back_ms = ensemble.now_ms
    holder.fall_silent()
    least_ms = 0.99 * holder.timeout_ms if outage_ms >= 8000 else 7000 - 2 * LEASE_MS
    assert holder.freed_ms - back_ms >= least_ms
