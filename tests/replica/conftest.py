"""Fixtures for tests of replicas: one replica's client side, its clients, and an ensemble."""

import pytest

from tests.replica.ensemble import ServedEnsemble
from tests.replica.served import Served, ServedClient


@pytest.fixture
def served(request: pytest.FixtureRequest) -> Served:
    return Served(**getattr(request, "param", {}))


@pytest.fixture
def client(served: Served) -> ServedClient:
    """A client of the `served` replica, with an open session."""
    return served.attached()


@pytest.fixture
def other(served: Served) -> ServedClient:
    return served.attached()


@pytest.fixture
def ensemble() -> ServedEnsemble:
    """An in-memory ensemble of three replicas that has elected a leader."""
    return ServedEnsemble.led(3)


@pytest.fixture
def lagging_replicas_keep_their_clients(monkeypatch):
    """Stop a replica from disconnecting its clients merely because it is far behind.

    A real replica also keeps them while writes are slow, so the guarantee that a session lasts for
    its timeout must hold at any lag.
    """
    monkeypatch.setattr("coord.core.replica.lag.FAR_MS", 1 << 62)
