"""Fixtures that run gateways in threads, connected to an in-memory ensemble."""

import asyncio
import logging
import socket
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import ExitStack

import pytest

from coord import client
from coord.client import testing
from coord.programs.gateway.application import Gateway
from coord.programs.gateway.limits import Limits
from coord.programs.gateway.logins import Logins
from tests.gateway.callers import Caller
from tests.support.processes import PATIENCE_S, wait_for


class Running(Caller):
    def __init__(self, servers, config, hosts, limits):
        listener = socket.create_server(("127.0.0.1", 0))
        super().__init__(listener.getsockname()[1])
        limits = Limits(**{"quorum_s": PATIENCE_S, "work_s": PATIENCE_S, **limits})

        def connect(config):
            return client.asyncio.connect(config, open_stream=kit.open_stream, wait=False)

        async def serve():
            async with self.gateway.serving(listener) as self.server:
                await asyncio.wrap_future(self._stop)

        kit = servers._target
        self._stop = Future()
        self.logins = Logins(client.ClientConfig.of(config), connect, limits)
        self.gateway = Gateway(self.logins, limits, hosts, access_log=True)
        self._ended = self.enter_context(ThreadPoolExecutor(1)).submit(asyncio.run, serve())
        self.callback(self.stop)

    def stop(self):
        if not self._stop.done():
            self._stop.set_result(None)
        self._ended.result(PATIENCE_S)

    def until_waiting(self, count):
        """Block until the gateway has exactly `count` long polls waiting for a change."""
        topics = self.gateway._topics._open
        wait_for(lambda: sum(len(t._waiting) for t in [*topics.values()]) == count, "the waiters")


@pytest.fixture
def servers():
    with client.blocking.entered(testing.ensemble()) as servers:
        yield servers


@pytest.fixture
def zk(servers):
    with servers.connect() as zk:
        yield zk


@pytest.fixture
def start(servers, caplog):
    with ExitStack() as stack:
        yield lambda config=None, hosts=(), **limits: stack.enter_context(
            Running(servers, config or servers.hosts, hosts, limits)
        )
    records = caplog.get_records("call") + caplog.records
    assert [each.getMessage() for each in records if each.levelno >= logging.ERROR] == []


@pytest.fixture
def http(start):
    return start()
