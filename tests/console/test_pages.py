"""The console's pages and JSON answers, and who may see them, on an ensemble in memory."""

import json

import attrs
import pytest

from coord.base.wire.opcodes import OpCode
from coord.base.wire.records import Acl, Id
from coord.base.wire.requests import CreateRequest, DeleteRequest
from coord.core.console.clients import Whereabouts
from coord.core.console.ensemble import OtherReplicas
from coord.core.console.pages import FILES
from coord.core.replica.driver_interface import ClientLimits
from coord.core.status.admin_pages import AdminRequest
from tests.console.steps import ended
from tests.console.visitors import Visitor, console, three, whole
from tests.replica.ensemble import ServedEnsemble

__all__ = ["three"]


@pytest.fixture
def anybody(three):
    return Visitor(console(three, three.leader))


def test_the_page_runs_and_loads_nothing_but_its_own_files(anybody):
    for place, (name, content_type) in FILES.items():
        page = whole(anybody.console, AdminRequest(f"/console{place}"))
        assert (page.status, page.body, page.content_type) == (200, name.encode(), content_type)
        policy = dict(page.headers)["Content-Security-Policy"]
        assert policy.startswith("default-src 'none'; script-src 'self'; ")


def test_the_page_says_what_would_stop_without_each_replica(three):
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


def test_with_one_replica_down_the_page_warns_that_the_next_failure_stops_writes():
    ensemble = ServedEnsemble.led(3)
    gone, other = ensemble.followers
    ensemble.stop(gone)
    ensemble.run(100)
    members = Visitor(console(ensemble, ensemble.leader)).told("ensemble")["members"]
    without = {member["id"]: member["without"] for member in members}
    assert without[gone] == "This replica's vote is missing already: nothing more would stop."
    assert without[other].startswith("Writes stop: start replica ")


def test_missing_znodes_bad_queries_and_foreign_paths_are_refused(anybody):
    assert anybody.console.page(AdminRequest("/consoles")) is None
    assert anybody.get("nothing")[0] == 404
    assert anybody.get("znode", path="/none")[0] == 404
    assert whole(anybody.console, AdminRequest("/console/znode", "path=%FF")).status == 400


def test_a_search_finds_names_in_any_case_and_goes_on_where_it_ended(anybody, monkeypatch):
    assert anybody.told("search", path="/a", text="nEEDLE")["found"] == ["/a/deep/Needle"]
    assert anybody.told("search", path="/locks", text="needle")["found"] == []
    monkeypatch.setattr("coord.core.console.search.LOOKED_AT_MAX", 1)
    found, after = [], ""
    while True:
        told = anybody.told("search", path="/a", text="", after=after)
        found += told["found"]
        after = told["after"]
        if not after:
            break
    assert found == ["/a/<script>", "/a/deep", "/a/deep/Needle", "/a/secret"]


def test_a_lock_is_shown_with_holders_and_waiters_and_a_session_with_its_znodes(anybody):
    (queue,) = anybody.told("locks")["queues"]
    assert (queue["path"], queue["what"], queue["holders"]) == ("/locks", "lock or election", 1)
    assert [each["says"] for each in queue["contenders"]] == ["host", "host"]
    assert {each["library"] for each in queue["contenders"]} == {"kazoo"}
    (session,) = anybody.told("sessions")["sessions"]
    assert session["count"] == 2
    assert session["client"] == "10.0.0.1:999"


def test_the_console_needs_a_login_where_clients_need_one():
    ensemble = ServedEnsemble.led(1)
    replica, limits = ensemble[1].replica, ClientLimits(require_auth=frozenset({"digest"}))
    replica.settings = attrs.evolve(replica.settings, limits=limits)
    shown = console(ensemble, 1)
    assert Visitor(shown).get("znode", path="/")[0] == 401
    assert Visitor(shown, b"digest bob:secret").get("znode", path="/")[0] == 200
    assert Visitor(shown).get("ensemble")[0] == 200
    assert Visitor(shown).told("sessions")["limited_by"] == "require_auth"
    limits = ClientLimits(require_auth=frozenset({"sasl"}))
    replica.settings = attrs.evolve(replica.settings, limits=limits)
    assert Visitor(shown, b"digest bob:secret").get("znode", path="/")[0] == 401


def test_a_session_that_has_moved_here_is_not_shown_at_its_last_replica(three):
    (connection,) = three[three.leader].clients.connections
    outdated = {connection.session_id: Whereabouts(three.followers[0], "10.0.0.1:1", 0)}
    visitor = Visitor(console(three, three.leader, OtherReplicas(clients=outdated)))
    (session,) = visitor.told("sessions")["sessions"]
    assert (session["replica"], session["client"]) == (three.leader, "10.0.0.1:999")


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
    monkeypatch.setattr("coord.core.console.search.ZNODES_AT_ONCE", 1)
    steps = console(ensemble, 1).page(AdminRequest("/console/search", "path=/t"))
    next(steps)
    client.send(OpCode.DELETE, DeleteRequest("/t/b", -1))
    ensemble.run(20)
    assert json.loads(ended(steps).body)["found"] == ["/t/a", "/t/a/x", "/t/b", "/t/closed"]


def test_the_keys_that_a_page_of_an_earlier_release_reads_are_there(three):
    """The JSON must keep its old keys: a browser keeps its scripts while a replica is upgraded."""
    visitor = Visitor(console(three, three.leader))
    ensemble, locks, sessions = map(visitor.told, ("ensemble", "locks", "sessions"))
    (queue,) = locks["queues"]
    _at, simulated = visitor.told("simulator", until=10)["changes"][0]
    for told, keys in (
        (ensemble, "leader committed is_well findings warnings sessions ephemerals znodes bytes"),
        (ensemble["epoch"], "round owner"),
        (ensemble["members"][0], "id role mode serves lag is_voter is_heard counts without"),
        (locks, "more is_cut_off unlisted"),
        (queue, "path what limit is_complete holders count"),
        (queue["contenders"][0], "name path holds reads library session client age_ms says"),
        (sessions["sessions"][0], "id timeout_ms replica client requests count ephemerals"),
        (simulated, "id role has_vote is_cut promised log"),
    ):
        assert set(keys.split()) - told.keys() == set()
