"""Runs `coord user` and similar commands against an ensemble in memory."""

import json
from functools import partial

import pytest
import trio
from click.testing import CliRunner

from coord.cli.ensemble.user import user
from coord.client import AuthFailed, testing
from coord.core.state.genesis import ACCESS_LEVEL
from tests.cli.in_memory import SUPER


class Operator:
    """Runs commands in a worker thread, and connects them to an in-memory ensemble."""

    def __init__(self, servers, clock):
        self.servers = servers
        self._clock = clock
        self.auth = SUPER

    async def run(self, words, typed=b"", command=user):
        invoke = partial(CliRunner().invoke, command, words, typed, catch_exceptions=False)
        # Stop the virtual clock from jumping ahead while the command runs in its thread.
        self._clock.autojump_threshold = float("inf")
        try:
            return await trio.to_thread.run_sync(invoke)
        finally:
            self._clock.autojump_threshold = 0

    async def done(self, words, typed=b"", command=user):
        result = await self.run(words, typed, command)
        assert result.exit_code == 0, result.stderr
        return result.stdout

    async def users(self):
        told = json.loads(await self.done("list --json"))["users"]
        return {
            each["name"]: {key: each[key] for key in ("passwords", "read", "write")}
            for each in told
        }

    async def logs_in(self, credential):
        async with self.servers.connect() as zk:
            try:
                await zk.add_auth("digest", credential)
            except AuthFailed:
                return False
            return True

    def run_connected(self, _config, work):
        result, error = trio.from_thread.run(self._session, work)
        if error is not None:
            raise error
        return result

    async def _session(self, work):
        self._clock.autojump_threshold = 0
        async with self.servers.connect(auth=self.auth) as zk:
            try:
                outcome = await work(zk), None
            except Exception as error:  # noqa: BLE001  (the caller raises it)
                outcome = None, error
        self._clock.autojump_threshold = float("inf")
        return outcome


@pytest.fixture
def level():
    """The format level (feature version) to test: by default, the first that supports users."""
    return ACCESS_LEVEL


@pytest.fixture
async def operator(monkeypatch, with_super_user, autojump_clock, level):
    if level < ACCESS_LEVEL:
        for module in ("operations.queries", "operations.reconfiguration"):
            monkeypatch.setattr(f"coord.core.{module}.ACCESS_LEVEL", 1000)
    async with testing.ensemble(3) as servers:
        made = Operator(servers, autojump_clock)
        monkeypatch.setattr("coord.cli.ensemble.reconfiguration.run_connected", made.run_connected)
        yield made
