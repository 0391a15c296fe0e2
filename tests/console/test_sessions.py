"""The console's list of sessions, and the form of their ids."""

from coord.console.answers import in_hex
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
