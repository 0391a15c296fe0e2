"""Trio's clock keeps running when a library such as freezegun freezes Python's time.

Also, coord uses Linux's boot-time clock even if Python lacks the constant for it.
"""

import sys
import time

import pytest
import trio

from coord.base.host import clock
from tests.support.commands import run
from tests.support.plugins.stalls import SystemClock


def test_trios_time_neither_jumps_nor_freezes_once_it_is_steady(monkeypatch):
    async def main():
        before = trio.current_time()
        clock.steady_trio()
        with monkeypatch.context() as patch:
            patch.setattr(time, "perf_counter", lambda: 0.0)
            assert 0 <= trio.current_time() - before < 60

    trio.run(main, clock=SystemClock())


WITHOUT_THE_NAME = """
import time
from importlib.machinery import BuiltinImporter

def exec_module(module, original=BuiltinImporter.exec_module):
    original(module)
    vars(module).pop("CLOCK_BOOTTIME", None)

vars(time).pop("CLOCK_BOOTTIME", None)
BuiltinImporter.exec_module = exec_module
from coord.server.driver import replica_loop
from coord.base.host import clock
print(replica_loop.CLOCK, *clock.boottime.args)
"""


@pytest.mark.skipif(sys.platform != "linux", reason="the number is Linux's")
def test_the_boot_time_clock_is_used_even_if_python_lacks_its_constant():
    done = run(sys.executable, "-c", WITHOUT_THE_NAME)
    assert done.stdout.split() == ["7", "7"], done.stderr
