"""Runs the tests against coord's servers in memory."""

import os
from contextlib import ExitStack

import pytest

from coord import client
from coord.client import testing

pytest_plugins = ["coord.client.testing.pytest_plugin"]


def pytest_configure(config):
    """Give the modules servers while pytest imports them."""
    os.environ["CELERY_BROKER_URL"] = "memory://"
    stack = ExitStack()
    config.add_cleanup(stack.close)
    servers = stack.enter_context(client.blocking.entered(testing.ensemble()))
    stack.enter_context(servers.intercept())


@pytest.fixture(autouse=True)
def in_memory(servers, tmp_path, monkeypatch):
    """Give each test its own servers, settings and database."""
    from settings import config, zk  # not at the top, which runs before pytest_configure

    monkeypatch.chdir(tmp_path)
    with servers.intercept():
        zk.put("/shop/settings", b'{"price": 100, "ship_every": "1h", "packing_time": "0s"}')
        config.ready(timeout=30)
        yield
