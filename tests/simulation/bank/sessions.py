"""Ways in which release 0.7 ended a session before the time that its client was promised."""

from functools import partial

import attrs
import pytest

from coord.replica.clients.requests import Clients
from coord.replica.session_expiry import SessionExpiry
from tests.simulation.plan import Faults, Plan, idle_crowd_plan


def a_late_handshake_silences_a_lagging_replica(patch: pytest.MonkeyPatch) -> None:
    """The leader ignores a replica's pings of a session until it has applied the newest ATTACH.

    The client may have abandoned that handshake, and still be connected to the lagging replica.
    """
    kept = SessionExpiry.reported

    def reported(expiry, replica, sent_ms, sessions, now_ms, index) -> None:
        watched = expiry._sessions
        counted = [s for s in sessions if s not in watched or index >= watched[s].attached_index]
        kept(expiry, replica, sent_ms, counted, now_ms, index)

    patch.setattr(SessionExpiry, "reported", reported)


def connections_outlive_a_pause_without_a_lease(patch: pytest.MonkeyPatch) -> None:
    """A replica counts its time without a lease from its waking. Echoes overtake the EXPIRE."""
    kept = Clients.take_time

    def take_time(clients: Clients, now_ms: int) -> None:
        lease = clients.lease
        if now_ms - clients.now_ms > lease.duration_ms:
            clients.now_ms = clients._lease_ends_ms = now_ms
        kept(clients, now_ms)

    patch.setattr(Clients, "take_time", take_time)


def a_deposed_leaders_expiry_ends_a_living_session(patch: pytest.MonkeyPatch) -> None:
    """Such a connection lives on under a new leader, until the old leader forwards its EXPIRE.

    No replica lags in the plans for this bug.
    """
    connections_outlive_a_pause_without_a_lease(patch)


def _plan(faults: Faults, seed: int) -> Plan:
    return attrs.evolve(idle_crowd_plan(seed), has_local_sessions=False, faults=faults)


PLANS = {
    connections_outlive_a_pause_without_a_lease: partial(
        _plan, Faults(congestion=10_000, blackout=1500)
    ),
    a_deposed_leaders_expiry_ends_a_living_session: partial(
        _plan, Faults(blackout=1500, late_expiry=1.0)
    ),
}
"""For each bug that needs blackouts, what makes the plan of a seed. The first bug meets the seed's
ordinary plan."""
