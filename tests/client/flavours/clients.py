"""Fixtures and helpers that give a test a client for threads or asyncio, or a shared client.

The server is one replica in memory, except with the fixture `no_servers`.
"""

import asyncio
import socket
from contextlib import contextmanager

import pytest

from coord import client
from coord.client import blocking, testing
from coord.client._connection import dev_addresses
from coord.client._flavours import shared


@pytest.fixture
def zk():
    with (
        blocking.fail_after(120),
        blocking.entered(testing.ensemble(replicas=1)) as servers,
        servers.connect(session_timeout=40) as zk,
    ):
        yield zk


@pytest.fixture
def no_servers(monkeypatch):
    """Configure no servers and no `coord dev`, so that calls of a `shared()` client raise Away."""
    monkeypatch.delenv("COORD_HOSTS", raising=False)
    monkeypatch.setattr(shared, "_clients", {})
    with socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        monkeypatch.setattr(dev_addresses, "DEV_ADDRESSES", (closed.getsockname(),))
        yield


@contextmanager
def intercepting(rate):
    """In this block, shared clients reach a replica in memory whose znode /rate holds `rate`."""
    with blocking.entered(testing.ensemble(replicas=1)) as servers, servers.intercept():
        blocking.shared().put("/rate", rate)
        yield


def in_asyncio(program):
    async def main():
        async with (
            asyncio.timeout(120),
            client.asyncio.entered(testing.ensemble(replicas=1)) as servers,
            servers.connect(session_timeout=40) as zk,
        ):
            await program(zk)

    asyncio.run(main())
