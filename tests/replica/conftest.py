"""What most of these tests begin with."""

import pytest

from tests.replica.ensemble import ServedEnsemble
from tests.replica.served import Served, ServedClient


@pytest.fixture
def served(request: pytest.FixtureRequest) -> Served:
    return Served(**getattr(request, "param", {}))


@pytest.fixture
def client(served: Served) -> ServedClient:
    """One of a replica, its session attached."""
    return served.attached()


@pytest.fixture
def other(served: Served) -> ServedClient:
    return served.attached()


@pytest.fixture
def ensemble() -> ServedEnsemble:
    """Three replicas, one of which leads."""
    return ServedEnsemble.led(3)


@pytest.fixture
def lagging_replicas_keep_their_clients(monkeypatch):
    """As they do while writes are slow. A session's promise must hold at any lag."""
    monkeypatch.setattr("coord.replica.lag.FAR_MS", 1 << 62)
