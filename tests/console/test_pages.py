"""What the console answers, and to whom: on an ensemble in memory."""

import json
import random
from base64 import b64decode
from urllib.parse import urlencode

import attrs
import pytest

from coord.console.editing import EditingRules
from coord.console.ensemble import OtherReplicas
from coord.console.pages import FILES, Console
from coord.console.sessions import Whereabouts
from coord.replica.driver_interface import ClientLimits
from coord.state.permissions import digest_id
from coord.status.admin_pages import AdminRequest, Page
from coord.status.status import Status
from coord.wire.opcodes import OpCode
from coord.wire.records import Acl, Id
from coord.wire.requests import CreateRequest, DeleteRequest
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
    """Three replicas with some znodes; no test changes them."""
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


@pytest.fixture
def anybody(three):
    return Visitor(console(three, three.leader))


@pytest.fixture
def bob(three):
    return Visitor(console(three, three.leader), b"digest bob:secret")


def test_the_page_runs_and_loads_nothing_but_its_own_files(anybody):
    for place, (name, content_type) in FILES.items():
        page = whole(anybody.console, AdminRequest(f"/console{place}"))
        assert (page.status, page.body, page.content_type) == (200, name.encode(), content_type)
        policy = dict(page.headers)["Content-Security-Policy"]
        assert policy.startswith("default-src 'none'; script-src 'self'; ")


def test_it_tells_what_would_stop_without_each_replica(three):
    told = Visitor(console(three, three.leader)).told("ensemble")
    first, second = three.followers
    without = {member["id"]: member["without"] for member in told["members"]}
    assert without == {
        three.leader: "Writes would wait for an election, about a second, until "
        f"replica {first} or {second} leads. After that, the next failure may stop writes.",
        first: "Nothing would stop. After that, the next failure may stop writes.",
        second: "Nothing would stop. After that, the next failure may stop writes.",
    }
    assert told["quorums"]["replication"] == {"count": 3, "sets": [[1, 2], [1, 3], [2, 3]]}


def test_where_one_is_gone_the_next_would_stop_the_writes():
    ensemble = ServedEnsemble.led(3)
    gone, other = ensemble.followers
    ensemble.stop(gone)
    ensemble.run(100)
    members = Visitor(console(ensemble, ensemble.leader)).told("ensemble")["members"]
    without = {member["id"]: member["without"] for member in members}
    assert without[gone] == "Its vote is missing already: nothing more would stop."
    assert without[other].startswith("Writes stop: start replica ")


def test_a_znode_is_told_with_its_children(anybody):
    told = anybody.told("znode", path="/a")
    assert b64decode(told["data"]) == b'{"name": "<script>"}'
    assert told["acl"] == [{"who": "world:anyone", "may": "rwcda"}]
    assert [child["name"] for child in told["children"]] == ["<script>", "deep", "secret"]
    rest = anybody.told("znode", path="/a", after="deep")
    assert [child["name"] for child in rest["children"]] == ["secret"]


def test_data_is_cut_off_except_for_the_editor_and_children_come_in_pages(anybody, monkeypatch):
    monkeypatch.setattr("coord.console.tree.DATA_SHOWN", 2)
    monkeypatch.setattr("coord.console.tree.CHILDREN_SHOWN", 2)
    first = anybody.told("znode", path="/a")
    second = anybody.told("znode", path="/a", after="<script>", whole="")
    assert (len(b64decode(first["data"])), first["has_more"]) == (2, True)
    assert (len(b64decode(second["data"])), second["has_more"]) == (first["bytes"], False)


def test_what_an_acl_protects_takes_the_password(anybody, bob):
    assert anybody.get("znode", path="/a/secret")[0] == 403
    assert b64decode(bob.told("znode", path="/a/secret")["data"]) == b"hidden"
    listed = {each["name"]: each["bytes"] for each in anybody.told("znode", path="/a")["children"]}
    assert listed == {"<script>": 0, "deep": 0, "secret": None}
    assert Visitor(anybody.console, b"digest bob:guess").get("znode", path="/a/secret")[0] == 403
    assert Visitor(anybody.console, b"Basic Ym9i").get("znode", path="/a")[0] == 200


def test_what_is_missing_bad_queries_and_what_is_not_below_the_console_are_refused(anybody):
    assert anybody.console.page(AdminRequest("/consoles")) is None
    assert anybody.get("nothing")[0] == 404
    assert anybody.get("znode", path="/none")[0] == 404
    assert whole(anybody.console, AdminRequest("/console/znode", "path=%FF")).status == 400


def test_a_search_finds_names_in_any_case_and_goes_on_where_it_ended(anybody, monkeypatch):
    assert anybody.told("search", path="/a", text="nEEDLE")["found"] == ["/a/deep/Needle"]
    assert anybody.told("search", path="/locks", text="needle")["found"] == []
    monkeypatch.setattr("coord.console.search.LOOKED_AT_MAX", 1)
    found, after = [], ""
    while True:
        told = anybody.told("search", path="/a", text="", after=after)
        found += told["found"]
        after = told["after"]
        if not after:
            break
    assert found == ["/a/<script>", "/a/deep", "/a/deep/Needle", "/a/secret"]


def test_a_lock_is_told_with_who_holds_it_and_waits_and_a_session_with_what_ends(anybody):
    (queue,) = anybody.told("locks")["queues"]
    assert (queue["path"], queue["what"], queue["holders"]) == ("/locks", "lock or election", 1)
    assert [each["says"] for each in queue["contenders"]] == ["host", "host"]
    assert {each["library"] for each in queue["contenders"]} == {"kazoo"}
    (session,) = anybody.told("sessions")["sessions"]
    assert session["count"] == 2
    assert session["client"] == "10.0.0.1:999"


def test_where_clients_must_show_who_they_are_so_must_who_reads_here():
    ensemble = ServedEnsemble.led(1)
    replica, limits = ensemble[1].replica, ClientLimits(require_auth=frozenset({"digest"}))
    replica.settings = attrs.evolve(replica.settings, limits=limits)
    shown = console(ensemble, 1)
    assert Visitor(shown).get("znode", path="/")[0] == 401
    assert Visitor(shown, b"digest bob:secret").get("znode", path="/")[0] == 200
    assert Visitor(shown).get("ensemble")[0] == 200
    limits = ClientLimits(require_auth=frozenset({"sasl"}))
    replica.settings = attrs.evolve(replica.settings, limits=limits)
    assert Visitor(shown, b"digest bob:secret").get("znode", path="/")[0] == 401


def test_of_children_with_very_long_names_a_page_lists_some():
    ensemble = ServedEnsemble.led(1)
    client = ensemble.client(ensemble.leader)
    for number in range(40):
        client.create(f"/{number:0200000}")
        ensemble.run(20)
    told = Visitor(console(ensemble, ensemble.leader)).told("znode", path="/")
    assert (len(told["children"]), told["has_all"]) == (16, False)


def test_a_session_that_has_moved_here_is_not_shown_at_its_last_replica(three):
    (connection,) = three[three.leader].clients.connections
    outdated = {connection.session_id: Whereabouts(three.followers[0], "10.0.0.1:1", 0)}
    visitor = Visitor(console(three, three.leader, OtherReplicas(clients=outdated)))
    (session,) = visitor.told("sessions")["sessions"]
    assert (session["replica"], session["client"]) == (three.leader, "10.0.0.1:999")


@pytest.mark.parametrize(
    ("of_ensemble", "passwords"), [(None, ["file", "users"]), (b"super:own", ["own", "users"])]
)
def test_the_files_super_password_counts_only_if_the_ensemble_has_none(of_ensemble, passwords):
    founded_with = {"super_digest": of_ensemble and digest_id(of_ensemble)}
    ensemble = ServedEnsemble.led(1, founded_with=founded_with)
    ensemble.client(1).send(OpCode.CREATE, CreateRequest("/secret", b"", BOBS, 0))
    ensemble.run(100)
    replica = ensemble[1].replica
    replica.settings = attrs.evolve(
        replica.settings,
        super_digest=digest_id(b"super:file"),
        super_users=frozenset({Id("digest", digest_id(b"super:users"))}),
    )

    def may_read(password):
        visitor = Visitor(console(ensemble, 1), f"digest super:{password}".encode())
        return visitor.get("znode", path="/secret")[0] == 200

    assert [*filter(may_read, ("own", "file", "users"))] == passwords


@pytest.mark.parametrize(("permissions", "sees_hash"), [(1, False), (15, False), (17, True)])
def test_only_an_admin_of_a_znode_sees_the_hashes_in_its_acl(permissions, sees_hash):
    ensemble, acl = ServedEnsemble.led(1), (*BOBS, Acl(permissions, Id("world", "anyone")))
    ensemble.client(1).send(OpCode.CREATE, CreateRequest("/a", b"", acl, 0))
    ensemble.run(100)
    bobs, _ = Visitor(console(ensemble, 1)).told("znode", path="/a")["acl"]
    assert bobs["who"] == f"digest:{BOBS[0].id.id if sees_hash else 'bob:x'}"


def test_a_search_does_not_enter_what_is_closed_or_deleted_meanwhile(monkeypatch):
    ensemble = ServedEnsemble.led(1)
    client = ensemble.client(1)
    for path in ("/t", "/t/a", "/t/a/x", "/t/b"):
        client.create(path)
    client.send(
        OpCode.CREATE, CreateRequest("/t/closed", b"", (Acl(30, Id("world", "anyone")),), 0)
    )
    client.create("/t/closed/hidden")
    ensemble.run(20)
    monkeypatch.setattr("coord.console.search.ZNODES_AT_ONCE", 1)
    steps = console(ensemble, 1).page(AdminRequest("/console/search", "path=/t"))
    next(steps)
    client.send(OpCode.DELETE, DeleteRequest("/t/b", -1))
    ensemble.run(20)
    assert json.loads(ended(steps).body)["found"] == ["/t/a", "/t/a/x", "/t/b", "/t/closed"]
