"""When SIGHUP reopens a command's log, and when it ends the command because its terminal closed."""

import os
import signal
from types import SimpleNamespace

import pytest

from coord.cli import sighup
from coord.cli.serve import dev
from coord.cli.sighup import _reopen


def test_after_each_rotation_lines_are_appended_to_the_new_log(tmp_path):
    path = tmp_path / "log"
    with path.open("ab", buffering=0) as log:
        for rotation in range(2):
            path.rename(tmp_path / f"log.{rotation}")
            path.write_bytes(b"another process\n")
            _reopen(log.fileno(), str(path))
            log.write(b"ours\n")
            assert path.read_bytes() == b"another process\nours\n"


def test_a_log_that_is_created_after_a_rotation_is_as_private_as_the_old_one(tmp_path):
    path = tmp_path / "log"
    with path.open("ab") as log:
        path.chmod(0o600)
        path.rename(tmp_path / "log.1")
        _reopen(log.fileno(), str(path))
    assert path.stat().st_mode & 0o777 == 0o600


@pytest.mark.parametrize(
    ("had_terminal", "has_terminal", "left_ago_s", "ends"),
    [
        (True, False, 0.4, True),
        (True, False, 0.6, False),
        (True, True, 0.4, False),
        (False, False, 0.4, False),
    ],
)
def test_sighup_ends_a_command_once_and_only_if_its_terminal_has_just_closed(
    monkeypatch, had_terminal, has_terminal, left_ago_s, ends
):
    raised = []
    monkeypatch.setattr(signal, "getsignal", lambda _number: signal.SIG_DFL)
    monkeypatch.setattr(signal, "raise_signal", raised.append)
    monkeypatch.setattr(sighup, "time", SimpleNamespace(monotonic=lambda: 100))
    monkeypatch.setattr(sighup, "_session_leader", lambda: None)
    monkeypatch.setattr(sighup, "_has_terminal", lambda: had_terminal)
    handler = sighup.Hangups()
    monkeypatch.setattr(sighup, "_has_terminal", lambda: has_terminal)
    handler._left_s = 100 - left_ago_s
    for _ in range(2):
        handler._come(signal.SIGHUP, None)
    os.close(handler._wake)
    with open(handler._woken, "rb") as requests_to_reopen:
        expected = ([signal.SIGTERM], b"") if ends else ([], b"..")
        assert (raised, requests_to_reopen.read()) == expected


def test_a_log_that_cannot_be_reopened_is_warned_of(tmp_path, caplog):
    caplog.set_level("INFO")
    with (tmp_path / "log").open("wb") as log:
        sighup.Hangups._open_logs(SimpleNamespace(_logs={log.fileno(): f"{tmp_path}/gone/log"}))
    [message] = caplog.messages
    assert "gone/log: No such file or directory; lines go to the old file. Let" in message


def test_a_new_replica_ignores_hangups_until_it_handles_them(monkeypatch):
    handlers = {}
    guarded = []
    with monkeypatch.context() as patch:
        patch.setattr(signal, "signal", handlers.__setitem__)
        dev._prepare_child(SimpleNamespace(tell=guarded.append))
    assert (handlers, guarded) == ({signal.SIGHUP: signal.SIG_IGN}, [os.getpid()])
