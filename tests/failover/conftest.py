"""The fixture `service`."""

import pytest
import trio

from coord.client import testing
from tests.failover.service import Service


@pytest.fixture
async def service(autojump_clock):
    async with (
        testing.ensemble(replicas=1) as servers,
        servers.connect() as zk,
        trio.open_nursery() as nursery,
    ):
        running = Service(servers, zk, nursery)
        nursery.start_soon(running.listen)
        yield running
        nursery.cancel_scope.cancel()
