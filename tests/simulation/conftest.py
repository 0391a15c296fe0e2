"""The fixture for tests whose seeds were searched for one rare order of events."""

from types import SimpleNamespace

import pytest

from coord.client._session import connector, introduction


@pytest.fixture
def introductions_only_with_locks():
    """Keep a session from introducing itself after its first write, or after 5 s.

    Those requests shift all later delays of a run, and with them its rare event. Tests of random
    seeds keep them. The fixture `monkeypatch` would keep a test from running on compiled modules.
    """
    silent = SimpleNamespace(UNASKED_SECONDS=introduction.UNASKED_SECONDS, offer=lambda *_: None)
    connector.introduction = silent
    yield
    connector.introduction = introduction
