"""The client in programs that run several asyncio loops in turn, or use gevent or eventlet."""

import asyncio  # noqa: TID251  (the client for it is tested)
import pickle
import socket

import pytest

from coord import client
from tests.support.commands import run_python

LOOPS = """
import asyncio, os
from coord import client

zk = client.asyncio.shared(os.environ["COORD_HOSTS"], when_away="fail")
runs = zk.counter("/runs")

async def task():
    async with zk.lock("/loops"):
        await runs.add(1)
    return zk.session.id

sessions = {asyncio.run(task()) for _ in range(3)}
if not os.fork():
    print(asyncio.run(task()) in sessions, end=" ")
    raise SystemExit
os.wait()
asyncio.run(zk.sync())
print(len(sessions), asyncio.run(runs.get()))
"""
GREEN = """
import os, sys
patch = {"gevent": (
"import gevent.monkey as m; m.patch_all()"
), "eventlet": "import eventlet as m; m.monkey_patch()"}
if sys.argv[2] == "first":
    exec(patch[sys.argv[1]])
from coord import client
zk = client.blocking.shared(os.environ["COORD_HOSTS"])
if sys.argv[2] == "late":
    zk.sync()
    exec(patch[sys.argv[1]])
try:
    with zk.lock("/green"):
        pass
except RuntimeError as error:
    print(error)
"""


def test_loops_share_one_session_and_a_fork_has_its_own(coord):
    assert run_python("-W", "ignore", "-c", LOOPS, COORD_HOSTS=coord.hosts) == "False 1 4\n"


def test_a_shared_client_blocks_no_loop_while_it_connects_and_tries_anew_after_a_failure():
    async def ask():
        with pytest.raises(TimeoutError):
            await asyncio.wait_for(zk.get("/"), 0.01)
        first = zk._target
        with pytest.raises(client.Away, match="no connection within 1 s"):
            await zk.get("/")
        assert zk._target is not first

    with socket.create_server(("127.0.0.1", 0)) as silent:
        zk = client.asyncio.shared(f"127.0.0.1:{silent.getsockname()[1]}", connect_timeout=1)
        assert pickle.loads(pickle.dumps(zk)) is zk
        asyncio.run(ask())


@pytest.mark.parametrize("when", ["first", "late"])
@pytest.mark.parametrize("name", ["gevent", "eventlet"])
def test_green_threads_are_refused_with_what_to_do(coord, name, when):
    said = run_python("-W", "ignore", "-c", GREEN, name, when, COORD_HOSTS=coord.hosts)
    assert f"{name} has monkey-patched this process: use workers with threads" in said
    assert "Traceback" not in said
