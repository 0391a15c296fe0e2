"""A client of one replica in memory, for threads and for asyncio."""

import asyncio

import pytest

from coord import client
from coord.client import blocking, testing


@pytest.fixture
def zk():
    with (
        blocking.fail_after(120),
        blocking.entered(testing.ensemble(replicas=1)) as servers,
        servers.connect(session_timeout=40) as zk,
    ):
        yield zk


def in_asyncio(program):
    async def main():
        async with (
            asyncio.timeout(120),
            client.asyncio.entered(testing.ensemble(replicas=1)) as servers,
            servers.connect(session_timeout=40) as zk,
        ):
            await program(zk)

    asyncio.run(main())
