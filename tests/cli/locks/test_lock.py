"""The options of `coord lock` and `coord elect`."""

import pytest
from click.testing import CliRunner

from coord.cli.locks.hold import Holding
from coord.cli.locks.lock import elect, lock

pytestmark = pytest.mark.short


@pytest.mark.parametrize(("command", "what"), [(lock, "lock"), (elect, "lead")])
def test_lock_takes_a_lock_and_elect_a_leadership(monkeypatch, command, what):
    held = []
    monkeypatch.setattr("coord.cli.locks.lock._hold", lambda *given: held.append(given))
    assert CliRunner().invoke(command, "/a true").exit_code == 0
    assert [(kind, options["path"]) for kind, options in held] == [(what, "/a")]


@pytest.mark.parametrize(("command", "what"), [(lock, "lock"), (elect, "lead")])
def test_lock_and_elect_pass_their_options_to_the_recipe(monkeypatch, command, what):
    made = []
    monkeypatch.setattr(Holding, "main", lambda self: made.append(self))
    options = "--hosts a:1 --no-wait --session-timeout 4s --data me --layout kazoo"
    CliRunner().invoke(command, f"{options} /l -- job --data its", catch_exceptions=False)
    (run,) = made
    assert (run.what, run.path, run.command) == (what, "/l", ("job", "--data", "its"))
    assert (run.wait, run.data, run.layout) == (False, "me", "kazoo")
    assert run._settings().session_timeout == 4


@pytest.mark.parametrize(
    ("options", "limits"),
    [
        ("", [None]),
        ("--timeout 1m", [60]),
        ("--timeout 0", [0]),
        ("--timeout -3", [0]),
        ("--timeout soon", []),
        ("--timeout 5 --no-wait", []),
        ("--timeout 5 --skip", []),
    ],
)
def test_a_timeout_is_a_time_and_may_be_zero_or_less(monkeypatch, options, limits):
    made = []
    monkeypatch.setattr(Holding, "main", lambda self: made.append(self.timeout))
    done = CliRunner().invoke(lock, f"{options} /l -- job")
    assert (made, done.exit_code) == (limits, 0 if limits else 2)


@pytest.mark.parametrize(
    ("command", "options", "limits"),
    [
        (lock, "", [None]),
        (lock, "--limit 1", [1]),
        (lock, "--limit 3 --layout kazoo --skip", [3]),
        (lock, "--limit 0", []),
        (lock, "--limit 1.5", []),
        (lock, "--limit 2 --at-least 5m", []),
        (lock, "--limit 2 --layout curator", []),
        (lock, "--limit 2 --layout zk", []),
        (elect, "--limit 2", []),
    ],
)
def test_a_limit_is_positive_and_excludes_some_options(monkeypatch, command, options, limits):
    made = []
    monkeypatch.setattr(Holding, "main", lambda self: made.append(self.limit))
    done = CliRunner().invoke(command, f"{options} /l -- job")
    assert (made, done.exit_code) == (limits, 0 if limits else 2)


def test_an_option_of_the_command_needs_two_dashes_before_it():
    done = CliRunner().invoke(lock, "/a ls -l")
    assert (done.exit_code, "write -- before COMMAND" in done.output) == (2, True)
