"""What happens at a process's exit to the locks and leases that its daemon threads hold."""

import pytest

from tests.ensemble.library.exiting_holders import BEGINNING, STUBBORN, is_free
from tests.support.commands import run_python

TOLD = """
from coord import client
from coord.client._process import exit_and_fork
exit_and_fork.GRACE_SECONDS = exit_and_fork.FAREWELL_SECONDS = 30
exit_and_fork.PAUSE_SECONDS = 30
zk = client.blocking.shared(HOSTS)

def work(held):
    stop = threading.Event()
    held.on_lost(stop.set)
    has_begun.set()
    stop.wait()
    print(held.lost, flush=True)

def lock():
    while True:
        with zk.lock(PATH) as held:
            work(held)

def lease():
    with client.blocking.connect(HOSTS) as own, own.lease(PATH, 600) as held:
        work(held)

def leader():
    zk.run_leader(PATH, work, restart=client.Backoff())

def task():
    import asyncio
    async def main():
        async with client.asyncio.shared(HOSTS).lock(PATH) as held:
            try:
                has_begun.set()
                await asyncio.sleep(600)
            finally:
                print(held.lost, flush=True)
    asyncio.run(main())

def in_trio():
    import trio
    async def main():
        async with client.connect(HOSTS) as own, own.lock(PATH) as held:
            try:
                has_begun.set()
                await trio.sleep(600)
            finally:
                print(held.lost, flush=True)
    trio.run(main)

if PATH == "/worker":
    import multiprocessing
    (child := multiprocessing.get_context("fork").Process(target=start, args=(lock,))).start()
    child.join()
else:
    start(globals()[PATH[1:]])
"""
WORKER = """
import multiprocessing
from coord import client
from coord.client._process import exit_and_fork

def hold():
    with client.blocking.connect(HOSTS) as zk, zk.lock(PATH):
        has_begun.set()
        time.sleep(60)

def wait():
    exit_and_fork.GRACE_SECONDS = 30  # in this fork alone
    with client.blocking.connect(HOSTS) as zk:
        zk.create(f"{PATH}-waits", ephemeral=True)
        has_begun.set()
        time.sleep(60)

for work in (*[wait] * 10, hold):
    (child := multiprocessing.get_context("fork").Process(target=start, args=(work,))).start()
    child.join()
with client.blocking.connect(HOSTS) as zk:
    zk.sync()
    print(len(zk.describe_lock(PATH).holders), zk.exists(f"{PATH}-waits"))
"""
JOINED = """
@atexit.register
def after_the_library():
    may_flush.set()
    has_flushed.wait(60)

import asyncio
from coord import client

def thread():
    with client.blocking.connect(HOSTS) as zk:
        has_begun.set()
        may_flush.wait()
        with zk.lock(PATH):
            print(zk.create(f"{PATH}-flushed"))
    has_flushed.set()

async def flush():
    async with client.asyncio.connect(HOSTS) as zk:
        has_begun.set()
        may_flush.wait()
        async with zk.lock(PATH):
            print(await zk.create(f"{PATH}-flushed"))
    has_flushed.set()

may_flush, has_flushed = threading.Event(), threading.Event()
start(thread if PATH == "/thread" else lambda: asyncio.run(flush()))
"""


@pytest.mark.parametrize("path", ["/lock", "/lease", "/leader", "/task", "/in_trio", "/worker"])
def test_at_exit_a_body_is_told_and_its_hold_is_released_at_once(coord, path):
    said = run_python("-c", BEGINNING + TOLD, path, COORD_HOSTS=coord.hosts)
    assert [line for line in said.splitlines() if "leadership" not in line] == ["the process ends"]
    assert is_free(coord.hosts, path)


def test_a_body_that_goes_on_keeps_its_lock_for_as_long_as_it_can_run_and_no_longer(coord):
    said = run_python("-c", BEGINNING + STUBBORN, "/stubborn", COORD_HOSTS=coord.hosts)
    assert said == "1 holds, its thread runs: True\n"
    assert is_free(coord.hosts, "/stubborn")


@pytest.mark.parametrize("path", ["/thread", "/loop"])
def test_a_daemon_thread_goes_on_when_a_later_exit_handler_waits_for_it(coord, path):
    said = run_python("-c", BEGINNING + JOINED, path, COORD_HOSTS=coord.hosts)
    assert said == f"{path}-flushed\n"


def test_a_worker_closes_only_the_sessions_in_which_no_body_goes_on(coord):
    assert run_python("-c", BEGINNING + WORKER, "/pool", COORD_HOSTS=coord.hosts) == "1 None\n"
