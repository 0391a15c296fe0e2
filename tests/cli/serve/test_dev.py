"""How `coord dev` starts, watches and stops its replicas."""

import signal
import socket
import subprocess
from contextlib import nullcontext
from types import SimpleNamespace

import pytest
import trio
from click.testing import CliRunner

from coord.base.wire.address import Address
from coord.cli.serve import dev
from coord.cli.serve.dev import _EndedError, _Ensemble
from tests.cli.scripted import NotedChild
from tests.support.processes import reserve_ports


def test_dev_raises_an_early_signal_once(tmp_path):
    before = signal.getsignal(signal.SIGTERM)
    ensemble = _Ensemble(tmp_path, [], [], [], [])
    with ensemble:
        for number in (signal.SIGTERM, signal.SIGINT):
            signal.raise_signal(number)
            with pytest.raises(_EndedError, match=f"^{number:d}$"):
                ensemble.pause(0)
            ensemble.pause(0)
    assert signal.getsignal(signal.SIGTERM) == before


def test_dev_kills_only_the_replica_that_does_not_stop(tmp_path):
    processes = {1: NotedChild(), 2: NotedChild(0)}
    with _Ensemble(tmp_path, [], [], [], [], processes):
        pass
    assert processes[1].signals == [signal.SIGTERM, signal.SIGKILL]
    assert processes[2].signals == [signal.SIGTERM]


def test_dev_reports_each_exit_once_and_returns_after_the_last(tmp_path, monkeypatch, capsys):
    processes = {1: NotedChild(), 2: NotedChild(3)}
    monkeypatch.setattr(_Ensemble, "pause", lambda *_: setattr(processes[1], "returncode", 0))
    _Ensemble(tmp_path, [], [], [], [], processes).wait()
    ended = ["replica 2 ended with status 3", "replica 1 ended with status 0"]
    assert capsys.readouterr().out.splitlines() == ended


@pytest.mark.parametrize(("status", "words"), [(2, "ended with status 2"), (None, "did not begin")])
def test_dev_gives_up_on_replicas_that_do_not_serve(tmp_path, monkeypatch, capsys, status, words):
    monkeypatch.setattr(subprocess, "Popen", lambda *_, **__: NotedChild(status))
    monkeypatch.setattr(dev, "_prctl", print)  # no guardian is needed
    monkeypatch.setattr(dev, "_serves", lambda _place: False)
    monkeypatch.setattr(dev, "SERVES_WITHIN_S", -1)
    ensemble = _Ensemble(tmp_path, [], [Address("a", 1)], [Address("a", 2)], [])
    with pytest.raises(SystemExit, match="2"), ensemble:
        ensemble.start([], {})
    assert words in capsys.readouterr().err


def test_dev_refuses_a_host_that_is_no_address():
    done = CliRunner().invoke(dev.dev, ["--host", "a b"])
    assert (done.exit_code, done.stderr.startswith("coord: cannot use --host")) == (2, True)


@pytest.mark.usefixtures("autojump_clock")
async def test_dev_forwards_signals_to_its_command_and_ends_with_its_status(monkeypatch):
    forward, forwarded = trio.open_memory_channel(1)

    class SignalledChild(nullcontext):
        """A fake child process that exits at its first signal."""

        group = 7
        signal = forward.send_nowait
        wait = forwarded.receive

    send, arriving = trio.open_memory_channel(1)
    send.send_nowait(signal.SIGTERM)
    guard = SimpleNamespace(pid=6, start=lambda *_: SignalledChild())
    monkeypatch.setattr(trio, "open_signal_receiver", lambda *_: nullcontext(arriving))
    monkeypatch.setattr(dev, "start_guardian", lambda: nullcontext(guard))
    ensemble = SimpleNamespace(variables={}, pause=lambda _seconds: None)
    with trio.fail_after(1):
        assert await dev._run_beside(("cat",), ensemble) == signal.SIGTERM


def test_dev_takes_a_port_whose_last_connection_still_lingers():
    (port,) = reserve_ports(1)
    place = Address("127.0.0.1", port)
    with (
        socket.create_server((place.host, port)) as listener,
        socket.create_connection((place.host, port)),
    ):
        listener.accept()[0].close()  # the side that closes first lingers
    assert dev._is_free(place)
