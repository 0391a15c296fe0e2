"""Clients in a process whose tests freeze the time or move it."""

import pytest

from tests.support.commands import run_python

pytest.importorskip("freezegun")
pytest.importorskip("time_machine")

TOOLS = """
import contextlib, functools, os, sys, threading
import freezegun, time_machine
from unittest import mock

HOSTS, nap = os.environ["COORD_HOSTS"], threading.Event().wait
if sys.argv[1] == "before":
    (first := freezegun.freeze_time("2041-01-01")).start()
from coord import client

def jumps():
    '''Yield after each jump: to the past, to the future, and back to the present.'''
    if sys.argv[1] == "before":
        first.stop()
    with freezegun.freeze_time("1999-01-01") as frozen, mock.patch("time.clock_gettime"):
        yield
        frozen.move_to("2061-01-01")
        yield
    with time_machine.travel("1999-01-01", tick=False):
        yield
    yield
"""
THREADS = """
with client.blocking.connect(HOSTS) as zk, zk.lock("/threads") as held:
    for _ in jumps():
        with contextlib.suppress(TimeoutError), client.blocking.fail_after(0.05):
            list(zk.watch("/nothing"))
        assert -5 < zk.describe_lock("/threads").holders[0].age_seconds() < 100
        held.client.put("/written", b"")
print("held")
"""
ASYNCIO = """
import asyncio

async def main():
    async with client.asyncio.connect(HOSTS) as zk, zk.lease("/asyncio", 7.5) as held:
        for _ in jumps():
            before = held.seconds_left()
            while held.seconds_left() <= before:  # until a timer has renewed it
                before = held.seconds_left()
                nap(0.02)
    print("held")

asyncio.run(main())
"""
TRIO = """
import logging, trio

# freezegun scans all modules. On a busy machine, that blocks Trio long enough for a warning.
logging.getLogger("coord.client.standstill").setLevel(logging.ERROR)

async def main():
    async with client.connect(HOSTS) as zk, zk.lock("/trio") as held:
        began, session = trio.current_time(), zk.session
        for _ in jumps():
            assert 0 <= trio.current_time() - began < 100
            await trio.sleep(0.05)
            await held.client.put("/written", b"")
    print("held")

trio.run(main)
"""


@pytest.mark.parametrize("frozen", ["before", "after"])
@pytest.mark.parametrize("program", [THREADS, ASYNCIO, TRIO], ids=["threads", "asyncio", "trio"])
def test_timers_run_and_holds_last_whatever_happens_to_the_clocks(coord, program, frozen):
    assert run_python("-c", TOOLS + program, frozen, COORD_HOSTS=coord.hosts) == "held\n"
