"""The console's list of sessions, and the form of their ids."""

import pytest

from coord.base.wire.opcodes import OpCode
from coord.base.wire.requests import CreateRequest, IntroduceRequest
from coord.client._locks.queue.layouts import LOCKS
from coord.core.console.answers import in_hex
from coord.core.state.sessions import LOCAL_IDS
from coord.core.status.admin_pages import AdminRequest
from tests.console.queues import HEX, WRITER, QueueStage
from tests.console.steps import ended
from tests.console.teams import SUPER, TwoTeams
from tests.console.visitors import BOBS, Visitor, console
from tests.replica.ensemble import ServedEnsemble


def test_a_session_id_with_its_top_bit_set_has_no_sign():
    assert [in_hex(-1), in_hex(0), in_hex(1 << 62)] == ["0x" + "f" * 16, "0x0", "0x4" + "0" * 15]


def listed(visitor, **query):
    return [each["id"] for each in visitor.told("sessions", **query)["sessions"]]


def test_the_pages_reach_each_session_and_each_of_its_znodes(monkeypatch):
    monkeypatch.setattr("coord.core.console.sessions.ROWS_ALONE", 2)
    monkeypatch.setattr("coord.core.console.paging.ROWS_AMONG_OTHERS", 1)
    ensemble = ServedEnsemble.led(1)
    visitor = Visitor(console(ensemble, 1))
    for number in range(3):
        client = ensemble.client(1)
        for name in "ab":
            client.create(f"/{number}{name}", b"", flags=1)
        ensemble.run(20)
    first = visitor.told("sessions")
    assert [each["others"] for each in first["sessions"]] == [["/0a"], ["/1a"]]
    after = first["page"]["next"]
    (last,) = visitor.told("sessions", after=after)["sessions"]
    inner = {last["others_page"]["parameter"]: last["others_page"]["next"]}
    (again,) = visitor.told("sessions", after=after, **inner)["sessions"]
    assert (last["others"], again["others"]) == (["/2a"], ["/2b"])


def test_a_session_is_found_by_its_id_host_pid_or_a_path():
    stage = QueueStage()
    stage.client = stage.ensemble.client(1)
    stage.client.send(OpCode.INTRODUCE, IntroduceRequest("Web-7", 4711))
    stage.ensemble.run(20)
    stage.join()
    _other, own = listed(stage.visitor)
    for text in (own, " web-7 ", "4711", "web-7:4711", "/q/", "pid 4711", "Web-7,\xa0pid 4711"):
        assert listed(stage.visitor, text=text) == [own], text
    assert [listed(stage.visitor, id=each) for each in (own, own + "0", "x")] == [[own], [], []]


def test_a_host_is_neither_shown_nor_found_if_acls_hide_the_sessions_znodes():
    stage = QueueStage()
    stage.client.send(OpCode.INTRODUCE, IntroduceRequest("web", 7))
    stage.client.send(OpCode.CREATE, CreateRequest("/q/private", b"", BOBS, 1))
    stage.ensemble.run(20)
    assert "host" not in stage.visitor.told("sessions")["sessions"][0]
    assert listed(stage.visitor, text="web") == []
    stage.visitor.authorization = b"digest bob:secret"
    assert stage.visitor.told("sessions", text="web")["sessions"][0]["pid"] == "7"


@pytest.mark.parametrize(("view", "found"), [("sessions", "sessions"), ("locks", "queues")])
@pytest.mark.parametrize("text", ["team/blue", "pid 7"])
def test_a_label_and_a_pid_are_found_only_by_those_who_may_read_the_holder(view, found, text):
    stage = QueueStage()
    stage.client.send(OpCode.INTRODUCE, IntroduceRequest("web", 7))
    stage.client.send(OpCode.CREATE, CreateRequest(f"/q/{WRITER}", b"Team/Blue", BOBS, 3))
    stage.ensemble.run(20)
    assert stage.visitor.told(view, text=text)[found] == []
    stage.visitor.authorization = b"digest bob:secret"
    assert len(stage.visitor.told(view, text=text)[found]) == 1


def test_a_part_of_a_word_about_a_client_selects_no_lock():
    stage = QueueStage()
    stage.join()
    counts = [stage.visitor.told("locks", text=each)["matching"] for each in ("rep", "replica 1")]
    assert counts == [0, 1]


def test_a_local_session_has_its_host_and_pid_at_its_own_replica():
    stage = QueueStage()
    stage.ensemble[1].replica.clients.admission.local.mode = "upgrade"
    stage.ensemble.client(1).send(OpCode.INTRODUCE, IntroduceRequest("web", 7))
    stage.ensemble.run(20)
    (session,) = stage.visitor.told("sessions", text="pid 7")["sessions"]
    assert int(session["id"], 16) in LOCAL_IDS


def test_a_team_gets_neither_the_request_count_nor_the_user_of_another_users_session():
    teams = TwoTeams()
    shop = teams.signed_in("shop:pw")
    (session,) = shop.told("sessions")["sessions"]
    (holder,) = shop.told("locks")["queues"][0]["contenders"]
    assert (session["requests"], holder.get("requests")) == (None, None)
    assert listed(shop, text="super") == listed(shop, text="/teams/bank") == []
    assert teams.signed_in(SUPER).told("sessions", text="super")["sessions"][0]["requests"] > 0


def test_a_hold_is_shown_once_whatever_its_aliases_and_a_wait_as_a_wait():
    stage = QueueStage()
    stage.create("/r")
    for marker, parent in (("a", "/q"), ("b", "/q"), ("c", "/r")):
        for path in LOCKS["coord"].paths("", "write", marker * 32, 1):
            stage.join(path[1:], parent)
    others = [stage.create(f"/q/{name}", flags=1) for name in (HEX, "web-1")]
    (session,) = stage.visitor.told("sessions")["sessions"]
    places = [(each["path"], each["holds"]) for each in session["places"]]
    assert places == [("/q", True), ("/q", False), ("/r", True)]
    assert (session["place_count"], session["others"], session["count"]) == (3, others, 11)


def test_a_session_that_ends_while_it_is_listed_has_no_timeout(monkeypatch):
    monkeypatch.setattr("coord.core.console.scans.NAMES_AT_ONCE", 1)
    ensemble = ServedEnsemble.led(1)
    client = ensemble.client(1)
    steps = console(ensemble, 1).page(AdminRequest("/console/sessions"))
    next(steps)
    client.send(OpCode.CLOSE_SESSION)
    ensemble.run(20)
    assert b'"timeout_ms": null' in ended(steps).body


def test_the_slices_of_a_large_session_are_joined(monkeypatch):
    monkeypatch.setattr("coord.core.console.scans.NAMES_AT_ONCE", 1)
    stage = QueueStage()
    for path in ("/b", "/a"):
        stage.create(path, flags=1)
    told = stage.visitor.told("sessions")
    assert (told["sessions"][0]["ephemerals"], told["is_cut_off"]) == (["/a", "/b"], False)
