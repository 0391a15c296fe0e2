"""Behaviour that `coord lock`, `elect` and `watch` share: signals, errors, starting the command."""

import signal
from contextlib import nullcontext
from types import SimpleNamespace

import pytest
import trio
import trio.testing

from coord.cli.child.running import taken_signals
from coord.cli.connecting import no_answer
from coord.cli.znodes.watch import Watching
from coord.client import NoAuth
from tests.cli.scripted import ScriptedChild, holding, stage, status_of, watching

pytestmark = pytest.mark.short

__all__ = ["stage"]

RUNNING = {"hosts": "one:1", "path": "/a", "command": ["true"]}


@pytest.mark.parametrize(
    ("make", "number", "is_forwarded", "status"),
    [
        (holding, signal.SIGTERM, True, 3),
        (holding, signal.SIGHUP, True, 3),
        (lambda: watching("job"), signal.SIGTERM, True, 143),
        (lambda: watching("job", once=True), signal.SIGHUP, False, 3),
    ],
)
async def test_a_signal_lets_the_command_finish(stage, make, number, is_forwarded, status):
    async def send():
        stage.send(number)

    stage.children.append(child := ScriptedChild(5, 3))
    run = make()
    run._hangups = SimpleNamespace(take=lambda: False)  # as if logrotate had sent the SIGHUP
    assert (await status_of(run, send), child.signals) == (status, [number] * is_forwarded)
    assert trio.current_time() >= child.exits_at


@pytest.mark.parametrize(
    ("error", "status", "line"),
    [
        (
            NoAuth(),
            1,
            r"NoAuth: /\x1b: an ACL does not allow this."
            " Check your user name and password, or ask the znode's owner for access",
        ),
        (ValueError("odd path"), 2, "odd path"),
        (trio.TooSlowError(), 69, no_answer("zk://a:1")),
    ],
)
async def test_an_error_is_one_harmless_line(stage, monkeypatch, capsys, error, status, line):
    def connected(_config):
        raise error

    monkeypatch.setattr("coord.cli.child.running.connected", connected)
    run = holding(hosts="zk://a:1?auth=digest:ann:secret", path="/\x1b")
    assert (await status_of(run), capsys.readouterr().err) == (status, f"coord: {line}\n")


def test_a_missing_program_is_refused_before_a_server_is_asked(monkeypatch, tmp_path):
    monkeypatch.setattr(trio, "run", lambda _run: 0)
    with pytest.raises(SystemExit, match="127"):
        holding(command=[str(tmp_path / "gone")]).main()


def test_a_signal_that_nohup_ignores_stays_ignored_for_the_command(monkeypatch):
    run = holding(command=["true"])
    monkeypatch.setattr(signal, "getsignal", (handlers := {}).get)
    run._hangups = SimpleNamespace(
        keep_nohup=lambda: handlers.update({signal.SIGHUP: signal.SIG_IGN})
    )
    monkeypatch.setattr(trio, "run", lambda _run: taken_signals())
    with pytest.raises(SystemExit) as ended:
        run.main()
    assert {signal.SIGHUP, signal.SIGTERM} & {*ended.value.code} == {signal.SIGTERM}


@pytest.mark.parametrize(
    ("number", "is_hangup", "status"),
    [(signal.SIGHUP, True, 129), (signal.SIGHUP, False, 0), (signal.SIGTERM, False, 143)],
)
async def test_each_signal_but_a_reload_ends_a_command(monkeypatch, number, is_hangup, status):
    async def arriving():
        yield number

    monkeypatch.setattr(trio, "open_signal_receiver", lambda *_: nullcontext(arriving()))
    watching = Watching(**RUNNING, as_json=False, once=False, fail=False)
    watching._hangups = SimpleNamespace(take=lambda: is_hangup)
    everything = trio.CancelScope()
    await watching._take_signals(everything, task_status=trio.TASK_STATUS_IGNORED)
    assert (watching._status, everything.cancel_called) == (status, status != 0)
