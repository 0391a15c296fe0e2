"""What happens to clients, threads and callbacks when the process exits."""

import asyncio
import socket
import sys
import threading
from contextlib import nullcontext
from functools import partial
from types import SimpleNamespace

import pytest
import trio
from outcome import Value

from coord import client
from coord.client import threads
from coord.client._flavours import asyncio_tasks
from coord.client._flavours.bridge import Visit
from coord.client._process import exit_and_fork


@pytest.mark.parametrize(
    ("answer", "is_block"), [(Visit(pytest.fail, None), False), (Value("held"), True)]
)
def test_a_thread_that_has_paused_at_exit_begins_no_body(monkeypatch, answer, is_block):
    monkeypatch.setattr(threads, "_pause_at_exit", lambda give_up: True)
    (answers := threads.Answers()).put(answer)
    with pytest.raises(client.ClientClosed, match="the process ends"):
        threads._wait(answers, list, list, is_block=is_block)


@pytest.mark.parametrize(
    ("answer", "is_block"), [(Visit(pytest.fail, None), False), (Value("held"), True)]
)
def test_a_task_that_has_paused_at_exit_begins_no_body(monkeypatch, answer, is_block):
    async def main():
        (answers := asyncio_tasks.Answers()).put(answer)
        await asyncio_tasks._wait(answers, list, answers, is_block=is_block)

    monkeypatch.setattr(asyncio_tasks, "_pause_at_exit", lambda give_up: asyncio.sleep(0, True))
    with pytest.raises(client.ClientClosed, match="the process ends"):
        asyncio.run(main())


@pytest.mark.parametrize(
    ("error", "is_printed"),
    [
        (client.ClientClosed(), False),
        (ExceptionGroup("", [client.LockLost("/a", 1, "ended")]), False),
        (ExceptionGroup("", [client.ClientClosed(), KeyError()]), True),
    ],
)
def test_at_exit_only_unexpected_errors_of_threads_are_printed(error, is_printed):
    printed = []
    exit_and_fork._hush(printed.append, SimpleNamespace(exc_value=error))
    assert bool(printed) is is_printed


def test_the_ending_thread_runs_each_callback_even_if_one_fails(monkeypatch):
    process, calls = exit_and_fork.ProcessClients(), []
    monkeypatch.setattr(sys, "excepthook", lambda kind, *rest: calls.append(kind))
    for news in ({}.popitem, partial(calls.append, "second"), set()):
        process.news.put(news)
    process._await_bodies(clients=1)
    assert calls == [KeyError, "second"]


@pytest.mark.parametrize(("is_exported", "uses_dns"), [(True, True), (False, False)])
def test_no_farewell_closes_an_exported_session_or_bypasses_a_transport(is_exported, uses_dns):
    with socket.socket() as plain:
        loop = SimpleNamespace(
            session=SimpleNamespace(is_exported=is_exported),
            servers=SimpleNamespace(uses_dns=uses_dns),
            stream=trio.SocketStream(trio.socket.from_stdlib_socket(plain)),
        )
        assert exit_and_fork._prepare_farewell(loop) is None


@pytest.mark.parametrize("ended_by", [None, threading.main_thread()])
def test_on_lost_runs_in_the_ending_thread_if_python_starts_no_other(monkeypatch, ended_by):
    def refuse(**options):
        raise RuntimeError("can't create new thread at interpreter shutdown")

    process, inside = exit_and_fork.ProcessClients(), threads.ThreadBody(None)
    process.ended_by, inside.body.is_over = ended_by, True
    monkeypatch.setattr(threads, "PROCESS", process)
    monkeypatch.setattr(threads, "threading", SimpleNamespace(Thread=refuse))
    with nullcontext() if ended_by else pytest.raises(RuntimeError):
        inside._tell(print)
    assert process.news.qsize() == (ended_by is not None)


@pytest.mark.parametrize("is_daemon", [True, False])
def test_only_a_daemon_thread_pauses_at_exit(monkeypatch, is_daemon):
    process, caller = exit_and_fork.ProcessClients(), threading.Thread(daemon=is_daemon)
    process.ended_by = threading.Thread()
    monkeypatch.setattr(exit_and_fork, "threading", SimpleNamespace(current_thread=lambda: caller))
    assert process.pauses_caller is is_daemon
