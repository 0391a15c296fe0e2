"""What happens to clients, threads and callbacks when the process exits or forks."""

import asyncio
import multiprocessing
import os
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
from coord.client import blocking, testing
from coord.client._flavours import asyncio_tasks, bridge, thread_calls
from coord.client._flavours.bridge import Visit
from coord.client._process import exit_and_fork
from tests.support.processes import PATIENCE_S


@pytest.mark.parametrize("is_block", [False, True])
def test_a_thread_that_has_paused_at_exit_begins_no_body(monkeypatch, is_block):
    body = bridge.Body(bridge.trio_thread(), list)
    answer = Value("held") if is_block else Visit(pytest.fail, body)
    monkeypatch.setattr(thread_calls, "_pause_at_exit", lambda give_up: True)
    (answers := thread_calls.Answers()).put(answer)
    with pytest.raises(client.ClientClosed, match="the process ends"):
        thread_calls._wait(answers, list, list, is_block=is_block)


@pytest.mark.parametrize("is_block", [False, True])
def test_a_task_that_has_paused_at_exit_begins_no_body(monkeypatch, is_block):
    body = bridge.Body(bridge.trio_thread(), list)
    answer = Value("held") if is_block else Visit(pytest.fail, body)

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

    process, inside = (
        exit_and_fork.ProcessClients(),
        thread_calls.ThreadBody(bridge.trio_thread(), None),
    )
    process.ended_by, inside.body.is_over = ended_by, True
    monkeypatch.setattr(thread_calls, "PROCESS", process)
    monkeypatch.setattr(thread_calls, "threading", SimpleNamespace(Thread=refuse))
    with nullcontext() if ended_by else pytest.raises(RuntimeError):
        inside._tell(print)
    assert process.news.qsize() == (ended_by is not None)


@pytest.mark.parametrize("is_daemon", [True, False])
def test_only_a_daemon_thread_pauses_at_exit(monkeypatch, is_daemon):
    process, caller = exit_and_fork.ProcessClients(), threading.Thread(daemon=is_daemon)
    process.ended_by = threading.Thread()
    monkeypatch.setattr(exit_and_fork, "threading", SimpleNamespace(current_thread=lambda: caller))
    assert process.pauses_caller is is_daemon


def test_a_fork_connects_while_another_thread_of_its_parent_starts_the_clients_thread(monkeypatch):
    """The thread that starts the clients' Trio thread holds a mutex at the moment of the fork.

    The child lacks that thread, so nothing there would release the mutex. It must still connect.
    """
    parent, running, begin = os.getpid(), bridge.trio_thread(), bridge.TrioThread.begin
    is_starting, has_forked = threading.Event(), threading.Event()

    def begin_slowly():
        if os.getpid() != parent:
            return begin()
        is_starting.set()
        has_forked.wait()
        return running

    def connect():
        with blocking.entered(testing.ensemble(replicas=1)) as servers, servers.connect() as zk:
            zk.create("/from-the-fork")

    monkeypatch.setattr(bridge, "_thread", None)
    monkeypatch.setattr(bridge.TrioThread, "begin", begin_slowly)
    (starter := threading.Thread(target=bridge.trio_thread)).start()
    is_starting.wait()
    (child := multiprocessing.get_context("fork").Process(target=connect)).start()
    has_forked.set()
    starter.join()
    child.join(PATIENCE_S)
    child.kill()  # if it hangs
    child.join()
    assert child.exitcode == 0
