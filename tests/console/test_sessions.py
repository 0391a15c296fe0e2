"""The console's list of sessions, and the form of their ids."""

from types import SimpleNamespace

from coord.console.answers import in_hex
from coord.console.sessions import sessions
from coord.status.admin_pages import AdminRequest
from coord.wire.opcodes import OpCode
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


def test_a_long_list_comes_in_steps_and_ends_at_its_limit(monkeypatch):
    monkeypatch.setattr("coord.console.sessions.SLICE_NAMES", 5)
    monkeypatch.setattr("coord.console.sessions.NAMES_AT_ONCE", 3)
    monkeypatch.setattr("coord.console.locks.NAMES_AT_ONCE", 2)
    ensemble = ServedEnsemble.led(1)
    for number in range(3):
        client = ensemble.client(1)
        for name in "ab":
            client.create(f"/{number}{name}", b"", flags=1)
        ensemble.run(20)
    visitor = Visitor(console(ensemble, 1))
    for place in ("sessions", "locks"):
        assert visitor.told(place)["is_cut_off"]
        assert len([*visitor.console.page(AdminRequest(f"/console/{place}", "", b""))]) == 2
    assert [each["count"] for each in visitor.told("sessions")["sessions"]] == [2, 2]


def test_a_session_that_ends_while_it_is_listed_has_no_timeout(monkeypatch):
    monkeypatch.setattr("coord.console.sessions.NAMES_AT_ONCE", 1)
    ensemble = ServedEnsemble.led(1)
    client = ensemble.client(1)
    steps = console(ensemble, 1).page(AdminRequest("/console/sessions"))
    next(steps)
    client.send(OpCode.CLOSE_SESSION)
    ensemble.run(20)
    assert b'"timeout_ms": null' in ended(steps).body


def test_the_slices_of_a_large_session_are_joined():
    counts = ("session_count", "ephemeral_count", "watches", "watched_paths", "watchers")
    status = SimpleNamespace(**dict.fromkeys(counts, 2))
    status.ephemerals = lambda: ((7, [path]) for path in (b"/b", b"/a"))
    told = ended(sessions(status, {}, lambda _session: None))
    assert (told["sessions"][0]["ephemerals"], told["is_cut_off"]) == (["/a", "/b"], False)
