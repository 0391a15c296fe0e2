"""The shared client: one for each process and its settings, connected at its first use."""

import itertools
import pickle
import socket
import sys
from functools import partial
from types import SimpleNamespace

import pytest

from coord import client
from coord.client import blocking, testing
from coord.client._flavours import shared
from coord.client._flavours.shared import Sharing, _Lasting
from coord.client._process import exit_and_fork


@pytest.fixture
def servers():
    with blocking.entered(testing.ensemble(replicas=1)) as ensemble:
        yield ensemble


def test_a_shared_counter_follows_its_client_to_a_new_connection():
    """A counter made from a shared client uses whichever real client is behind that at the moment.

    The real client is replaced after a fork, for example, or after an error has ended it.
    """
    shared = SimpleNamespace(_target="the parent's")
    counter = _Lasting(shared, lambda zk: f"{zk} counter")
    assert counter._target == "the parent's counter"
    shared._target = "the child's"
    assert counter._target == "the child's counter"


def test_a_shared_client_connects_at_its_first_use():
    with socket.create_server(("127.0.0.1", 0)) as silent:
        hosts = f"127.0.0.1:{silent.getsockname()[1]}"
        shared = blocking.shared(hosts, session_timeout=20)
        assert blocking.shared(hosts) is not shared
        assert pickle.loads(pickle.dumps(shared)) is shared
        with pytest.raises(TimeoutError), blocking.fail_after(0.01):
            shared.get("/")


def test_a_thread_that_waits_for_the_connect_of_another_keeps_its_time_limit():
    sharing = Sharing(client.ClientConfig("one:1"))
    with sharing._opening, blocking.fail_after(0), pytest.raises(TimeoutError, match="one:1"):
        sharing._open()


def test_a_shared_client_passes_options_on_and_is_not_closed_while_it_has_a_hold(servers):
    zk = shared.SharedClient(client.ClientConfig("one:1"))
    zk._connect = partial(servers._target.connect, session_timeout=40)
    with pytest.raises(ValueError, match="attempts must be at least 1"):
        zk.queue("/jobs", attempts=0).put(b"")
    with zk.lock("/lock") as held:
        zk.close()
        held.check()
    zk.close()
    assert zk.state is client.State.CLOSED


def test_instruments_select_no_client_and_a_repeated_call_adds_none(caplog):
    counting = client.CountingInstrument()
    for make in (blocking.shared, client.asyncio.shared):
        zk = make("measured:1")
        assert make("measured:1", instruments=[counting]) is zk
        for _ in range(3):
            make("measured:1", instruments=[counting, client.LogInstrument()])
        assert [type(each) for each in zk._all_instruments()] == [
            client.CountingInstrument,
            client.LogInstrument,
        ]
    assert caplog.text.count("already has a LogInstrument") == 2


def test_an_instrument_that_is_added_to_a_connected_client_sees_only_whole_requests(servers):
    class Early(client.Instrument):
        def request(self, call):
            zk._opened[1]._calls.loop.instruments.adopt([during], client.State.CONNECTED)

    during, later = client.CountingInstrument(), client.CountingInstrument()
    zk = shared.SharedClient(client.ClientConfig("one:1"))
    zk._connect = partial(servers._target.connect)
    session = zk.session.id
    zk._add_instruments([later, Early()])
    zk.exists("/a")
    zk.exists("/a")
    assert zk.session.id == session
    assert later.counts().states == {"connected": 1}
    assert [each.counts().requests["exists"].count for each in (later, during)] == [2, 1]
    assert during.counts().under_way == 0
    zk.close()


def test_a_shared_client_tries_again_after_a_connect_that_failed():
    async def open_stream(host, port):
        raise KeyError(host)

    sharing = Sharing(client.ClientConfig("one:1"))
    sharing._connect = partial(client.connect, "one:1", open_stream=open_stream)
    for _ in range(2):
        with pytest.raises(KeyError, match="one"):
            sharing._open()
        assert not sharing._opening.locked()


async def test_the_end_of_a_worker_is_hooked_once_for_all_its_clients(monkeypatch):
    process = exit_and_fork.ProcessClients()
    hooks = []
    monkeypatch.setattr(exit_and_fork, "_watch_worker", partial(hooks.append, "hook"))
    with process.registered("first"), process.registered("second"):
        assert hooks == ["hook"]


def test_a_fork_does_not_inherit_the_connection_of_a_shared_client(monkeypatch):
    monkeypatch.setattr(shared, "_clients", {})
    sharing = Sharing.of("one:1", {})
    sharing._opened = "the parent's scope", "the parent's client"
    sharing._opening.acquire()  # as if held by a thread that the child lacks
    shared._forget_all()
    assert (sharing._opened, sharing._opening.locked()) == (None, False)


def test_a_signal_handler_may_call_the_client_at_any_line_of_another_call(servers):
    """A call of the shared client succeeds even if it interrupts another call, at any line.

    That includes the lines at which the other call is connecting. A trace function stands in for
    the signal handler.
    """

    def trace(frame, event, _argument):
        if event == "line" and "client" in frame.f_code.co_filename:
            lines.append(frame.f_lineno)
            if len(lines) == number:
                with blocking.fail_after(60):
                    answers.append(zk.exists("/"))
        return trace

    for number in itertools.count(1):
        zk = shared.SharedClient(client.ClientConfig("one:1"))
        lines = []
        answers = []
        zk._connect = partial(servers._target.connect, session_timeout=40)
        sys.settrace(trace)
        try:
            zk.sync()
        finally:
            sys.settrace(None)
        zk.close()
        if len(lines) < number:
            break
        assert answers[0] is not None
    assert number > 50
