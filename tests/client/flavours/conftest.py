"""Fixtures: our client beside those of others."""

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
    """For a test that watches each call: the garbage collector calls functions at any moment."""
    gc.disable()
    yield
    gc.enable()
