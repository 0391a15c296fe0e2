"""Fixtures: a replica in memory that enforces grants, and a clock that does not outrun threads."""

import math

import pytest
import trio

from coord.base.wire.numbers import UserAction
from coord.cli.ensemble.reconfiguration import ReconfigClient
from coord.client import testing
from tests.cli.in_memory import SUPER
from tests.client.comeback.mistakes import change_user
from tests.client.comeback.table import as_background_thread
from tests.support.super_user import with_super_user

__all__ = ["with_super_user"]


@pytest.fixture
async def servers(request, with_super_user, autojump_clock):
    async with testing.ensemble(getattr(request, "param", 1)) as made:
        yield made


@pytest.fixture
async def root(servers):
    """A super user's client, on an ensemble that enforces grants and lets `shop` write /shop."""
    async with servers.connect(auth=SUPER) as zk:
        await change_user(zk, UserAction.ADD, write="/shop")
        await ReconfigClient(zk).change("access=closed")
        yield zk


@pytest.fixture
async def skip(servers, root, autojump_clock, monkeypatch):
    """Route Trio, asyncio and blocking clients to `servers`; yield a function that skips time.

    The clock then runs at real speed, and jumps ahead only during `await skip(seconds)`.
    """

    async def jump(seconds):
        autojump_clock.autojump_threshold = 0
        await trio.sleep(seconds)
        autojump_clock.autojump_threshold = math.inf

    autojump_clock.rate, autojump_clock.autojump_threshold = 1, math.inf
    with servers.intercept():
        async with as_background_thread(monkeypatch):
            yield jump
