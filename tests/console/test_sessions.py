"""The console's list of sessions, and the form of their ids."""

from coord.console.answers import in_hex
from coord.status.admin_pages import AdminRequest
from tests.console.test_pages import Visitor, console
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
