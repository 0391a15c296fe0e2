"""Fixtures: a client for threads at a real server, and a disabled garbage collector."""

import gc

import pytest

from coord import client
from tests.client.conftest import SESSION_SECONDS


@pytest.fixture
def zk(hosts):
    with client.blocking.connect(hosts, session_timeout=SESSION_SECONDS) as ours:
        yield ours


@pytest.fixture
def without_collector():
    """Disable the garbage collector: its finalizers would disturb a test that traces calls."""
    gc.disable()
    yield
    gc.enable()
