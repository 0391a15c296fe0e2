"""Known bugs by which release 0.7 ended a session before the time promised to its client."""

from functools import partial

import attrs
import pytest

from coord.core.replica.clients.requests import Clients
from coord.core.replica.session_expiry import SessionExpiry
from tests.simulation.plan import Faults, Plan, idle_crowd_plan


def a_late_handshake_silences_a_lagging_replica(patch: pytest.MonkeyPatch) -> None:
    """Bug: the leader ignores pings at a replica that lacks the session's newest handshake.

    The client may have abandoned that handshake, and still be connected to the lagging replica.
    """
    kept = SessionExpiry.reported

    def reported(expiry, replica, sent_ms, sessions, now_ms, index) -> None:
        watched = expiry._sessions
        counted = [s for s in sessions if s not in watched or index >= watched[s].attached_index]
        kept(expiry, replica, sent_ms, counted, now_ms, index)

    patch.setattr(SessionExpiry, "reported", reported)


def connections_outlive_a_pause_without_a_lease(patch: pytest.MonkeyPatch) -> None:
    """Bug: after a pause, a replica measures its time without a lease only from when it woke.

    The lease is the leader's permission to answer pings, and a replica that lacks it for long must
    close its connections. With the bug it keeps them. The leader's lease renewals then overtake a
    session's EXPIRE, and the replica answers pings of the expired session.
    """
    kept = Clients.take_time

    def take_time(clients: Clients, now_ms: int) -> None:
        lease = clients.lease
        if now_ms - clients.now_ms > lease.duration_ms:
            clients.now_ms = clients._lease_ends_ms = now_ms
        kept(clients, now_ms)

    patch.setattr(Clients, "take_time", take_time)


def a_deposed_leaders_expiry_ends_a_living_session(patch: pytest.MonkeyPatch) -> None:
    """Bug: a paused replica keeps its clients, and a deposed leader's late expiry ends a session.

    The patch is that of `connections_outlive_a_pause_without_a_lease`, under other faults: no
    replica lags, and the session lives on under a new leader until the old one forwards its EXPIRE.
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
"""For two of the bugs, the function that returns a run's settings for a seed.

Both need *blackouts*: a replica is paused and cut off while its clients stay connected. The
module's first bug runs with the seed's ordinary settings.
"""
