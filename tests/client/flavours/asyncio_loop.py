"""Runs a test in an asyncio loop, with an ensemble in memory."""

import asyncio

from coord import client
from coord.client import testing


def in_asyncio(test):
    """Decorate an async test to run in a new asyncio loop, with `servers` in memory and `zk`."""

    async def run():
        ensemble = client.asyncio.entered(testing.ensemble(replicas=1))
        async with asyncio.timeout(120), ensemble as servers, servers.connect() as zk:
            await test(servers, zk)

    def sync():
        asyncio.run(run())

    sync.__name__, sync.__doc__ = test.__name__, test.__doc__
    return sync
