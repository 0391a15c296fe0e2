"""The console's list of sessions, and the form of their ids."""

from coord.client.recipes._locking.layouts import LOCKS
from coord.console.answers import in_hex
from coord.status.admin_pages import AdminRequest
from coord.wire.opcodes import OpCode
from tests.console.queues import HEX, QueueStage
from tests.console.steps import ended
from tests.console.visitors import Visitor, console
from tests.replica.ensemble import ServedEnsemble


def test_a_session_id_with_its_top_bit_set_has_no_sign():
    assert [in_hex(-1), in_hex(0), in_hex(1 << 62)] == ["0x" + "f" * 16, "0x0", "0x4" + "0" * 15]


def test_the_list_ends_at_its_limit_and_says_so(monkeypatch):
    monkeypatch.setattr("coord.console.sessions.SESSIONS_MAX", 2)
    ensemble = ServedEnsemble.led(1)
    visitor, seen = Visitor(console(ensemble, 1)), []
    for number in range(3):
        ensemble.client(1).create(f"/{number}", b"", flags=1)
        ensemble.run(20)
        told = visitor.told("sessions")
        seen.append((told["count"], len(told["sessions"]), told["is_cut_off"]))
    assert seen == [(1, 1, False), (2, 2, False), (3, 2, True)]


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
    monkeypatch.setattr("coord.console.scans.NAMES_AT_ONCE", 1)
    ensemble = ServedEnsemble.led(1)
    client = ensemble.client(1)
    steps = console(ensemble, 1).page(AdminRequest("/console/sessions"))
    next(steps)
    client.send(OpCode.CLOSE_SESSION)
    ensemble.run(20)
    assert b'"timeout_ms": null' in ended(steps).body


def test_the_slices_of_a_large_session_are_joined(monkeypatch):
    monkeypatch.setattr("coord.console.scans.NAMES_AT_ONCE", 1)
    stage = QueueStage()
    for path in ("/b", "/a"):
        stage.create(path, flags=1)
    told = stage.visitor.told("sessions")
    assert (told["sessions"][0]["ephemerals"], told["is_cut_off"]) == (["/a", "/b"], False)
