"""Known bugs of liveness: they cost a healthy program its lock, or keep it waiting."""

import pytest

from coord.client._connection.server_choice import ServerList
from coord.core.consensus.node import Node
from coord.core.replica import lag
from coord.core.replica.clients import back_pressure
from coord.core.replica.clients.leaderless import Leaderless
from coord.core.replica.peers import links
from coord.core.replica.session_reports import SessionTracker
from coord.server.driver import draining
from tests.simulation.host import Host


def heartbeats_wait_behind_a_large_entry(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(links, "BULK", frozenset())
    patch.setattr(Node, "await_message", lambda _node, _sender: None)


def near_replicas_that_refuse_win_each_race(patch: pytest.MonkeyPatch) -> None:
    kept = ServerList.reach
    patch.setattr(ServerList, "reach", lambda servers, _dials=None: kept(servers))


def a_replica_without_a_leader_keeps_its_clients(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(Leaderless, "tick", lambda _leaderless, _now_ms: None)


def a_replica_that_is_far_behind_keeps_its_clients(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(lag, "FAR_MS", 1 << 40)


def a_drain_shuts_holders_out_first(patch: pytest.MonkeyPatch) -> None:
    kept = draining._drain_order
    patch.setattr(draining, "_drain_order", lambda one, store: not kept(one, store)[0])
    patch.setattr(draining.Drain, "turns_away", lambda _drain, _session_id: True)


def each_new_link_repeats_the_unechoed_sessions(patch: pytest.MonkeyPatch) -> None:
    kept = SessionTracker.link_renewed

    def link_renewed(tracker: SessionTracker, peer: int, now_ms: int) -> None:
        unechoed = dict(tracker._unechoed)
        kept(tracker, peer, now_ms)
        tracker._unechoed = unechoed

    patch.setattr(SessionTracker, "link_renewed", link_renewed)


def a_lost_quorum_restarts_all_timeouts(patch: pytest.MonkeyPatch) -> None:
    kept = SessionTracker.led_by

    def led_by(tracker: SessionTracker, *arguments) -> None:
        tracker._leadership = None
        kept(tracker, *arguments)

    patch.setattr(SessionTracker, "led_by", led_by)


def no_ping_is_a_proof(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(lag.Lag, "allows_proofs", lambda _lag, _applied, _now_ms: False)


def a_throttled_client_is_not_read_from(patch: pytest.MonkeyPatch) -> None:
    def may_park(_pressure, _size: int, divisor: int) -> bool:
        return divisor != back_pressure.THROTTLED_DIVISOR

    patch.setattr(back_pressure.BackPressure, "_may_park", may_park)


def the_loop_waits_for_the_disk(patch: pytest.MonkeyPatch) -> None:
    kept = Host.commit_later

    def commit_later(host: Host, *arguments) -> None:
        host.pause(host.disk_us())
        kept(host, *arguments)

    patch.setattr(Host, "commit_later", commit_later)
