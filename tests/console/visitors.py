"""Helpers that build a console on an ensemble in memory, and send it requests as a visitor."""

import json
import random
from urllib.parse import urlencode

import pytest

from coord.base.wire.opcodes import OpCode
from coord.base.wire.records import Acl, Id
from coord.base.wire.requests import CreateRequest
from coord.core.console.editing import EditingRules
from coord.core.console.ensemble import OtherReplicas
from coord.core.console.pages import Console
from coord.core.state.permissions import digest_id
from coord.core.status.admin_pages import AdminRequest, Page
from coord.core.status.status import Status
from tests.console.steps import ended
from tests.replica.ensemble import ServedEnsemble

BOBS = (Acl(31, Id("digest", digest_id(b"bob:secret"))),)


def console(ensemble, number, others=None):
    replica = ensemble[number].replica
    return Console(
        replica,
        lambda: Status(replica),
        others or OtherReplicas(),
        lambda name: name.encode(),
        lambda seed: random.Random(seed).randint,
        clocks=ensemble[number],
        rules=EditingRules(),
        events=(),
    )


def whole(asked, request):
    answer = asked.page(request)
    assert answer is not None
    return answer if isinstance(answer, Page) else ended(answer)


class Visitor:
    def __init__(self, asked, authorization=b""):
        self.console = asked
        self.authorization = authorization

    def get(self, place, **query):
        request = AdminRequest(f"/console/{place}", urlencode(query), self.authorization)
        page = whole(self.console, request)
        return page.status, json.loads(page.body)

    def told(self, place, **query):
        status, answer = self.get(place, **query)
        assert status == 200, answer
        return answer


@pytest.fixture(scope="module")
def three():
    """Three replicas with some znodes. A module's tests share them, so must not change them."""
    ensemble = ServedEnsemble.led(3)
    client = ensemble.client(ensemble.leader)
    for path, data in {
        "/a": b'{"name": "<script>"}',
        "/a/<script>": b"",
        "/a/deep": b"",
        "/a/deep/Needle": b"",
        "/locks": b"",
    }.items():
        client.create(path, data)
    client.send(OpCode.CREATE, CreateRequest("/a/secret", b"hidden", BOBS, 0))
    for _ in range(2):
        client.create("/locks/" + "0" * 32 + "__lock__", b"host", flags=3)
    ensemble.run(500)
    return ensemble
