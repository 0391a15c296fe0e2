"""Helpers to post edits to the web console of an in-memory replica."""

import json
from base64 import b64encode
from functools import partial
from types import SimpleNamespace

import pytest
import trio

from coord.base.wire.numbers import OpCode
from coord.base.wire.requests import CreateRequest
from coord.core.console.editing import EditingRules
from coord.core.console.tree import revision_of
from coord.core.status.admin_pages import JSON, AdminRequest
from coord.server.driver.admin import console_edits
from coord.server.driver.admin.console_edits import ConsoleEdits
from coord.server.driver.net.client_connections import ClientSocket
from coord.server.driver.net.poller import Poller
from tests.console.visitors import console
from tests.replica.ensemble import ServedEnsemble


class PostingEditor:
    """Posts edits as the user bob to a follower's console, and advances the clocks meanwhile."""

    def __init__(self, clock, history):
        self.ensemble = ServedEnsemble.led(3)
        self.life = self.ensemble[self.ensemble.followers[0]]
        self.client = self.ensemble.client(self.ensemble.leader)
        self.poller, self._clock = Poller(), clock
        self.console = console(self.ensemble, self.life.replica.id)
        self.console.rules = EditingRules(("*",))
        self.admit = partial(ClientSocket, self.poller, self.life.clients)
        self.edits = ConsoleEdits(self.console, self.admit, history)

    def create(self, path, data=b"old", acl=None):
        if acl is None:
            self.client.create(path, data)
        else:
            self.client.send(OpCode.CREATE, CreateRequest(path, data, acl, 0))
        self.ensemble.run(100)
        return revision_of(self.record(path))

    def record(self, path):
        return self.life.replica.machine.store.get(path.encode())

    async def _serve(self):
        while True:
            self.life.input(self.poller.serve, self.poller.wait(0))
            self.life.host.wake_after(0)
            self.ensemble.run(20)
            self.poller.flush_all()
            self._clock.jump(0.02)
            await trio.lowlevel.checkpoint()

    async def post(self, action, path="/a", data=None, **fields):
        encoded = None if data is None else b64encode(data).decode()
        body = json.dumps({"path": path, "data": encoded, **fields}).encode()
        headers = {"content_type": JSON, "host": "localhost", "peer": "10.0.0.9:1"}
        request = AdminRequest(f"/console/{action}", "", b"digest bob:secret", body=body, **headers)
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._serve)
            page = await self.edits.post(request)
            nursery.cancel_scope.cancel()
        return page.status, json.loads(page.body)

    async def refusal(self, *arguments, **fields):
        status, answer = await self.post(*arguments, **fields)
        return f"{status} {answer.get('error')}"


@pytest.fixture
def jobs(monkeypatch):
    """Replace the console's subprocess: each job is appended to `all`, and returns `result`."""

    async def run(job, _answers=()):
        asked.all.append(job)
        return asked.result

    asked = SimpleNamespace(all=[], result={})
    monkeypatch.setattr(console_edits, "_run", run)
    return asked
