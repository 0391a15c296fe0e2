"""GET /v1/locks while the first waiter in the queue has not been granted the lock yet."""

from contextlib import asynccontextmanager

import pytest

from coord import client
from coord.client import testing
from tests.gateway.callers import Answer
from tests.support.reservations import first_and_waiting, stay_at_level


@pytest.fixture(params=[12, 13])
def servers(request, monkeypatch):
    stay_at_level(monkeypatch, request.param)

    @asynccontextmanager
    async def with_a_waiter():
        async with testing.ensemble() as made:
            async with made.connect() as zk:
                await first_and_waiting(zk, "/l", "a")
            yield made

    with client.blocking.entered(with_a_waiter()) as servers:
        yield servers


def test_the_first_waiter_is_shown_as_holder_only_once_granted_which_wakes_long_polls(http):
    before = http("GET locks/l")
    assert before.json["holder"] is None
    assert [each["data"] for each in before.json["waiters"]] == ["a"]
    following = http.begin("GET locks/l?wait=10m", if_none_match=before.tag)
    http.until_waiting(1)
    assert http("PUT locks/l?holder=b&ttl=1h").json["holder"] is None
    token = http("PUT locks/l?holder=a&ttl=1h&wait=5m").json["token"]
    assert Answer(following).json["holder"]["token"] == token
