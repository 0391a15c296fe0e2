"""The client's clocks go on while a user's test freezes the time."""

import time

import trio

from coord.host import clock
from tests.support.plugins.stalls import SystemClock


def test_trios_time_neither_jumps_nor_freezes_once_it_is_steady(monkeypatch):
    async def main():
        before = trio.current_time()
        clock.steady_trio()
        with monkeypatch.context() as patch:
            patch.setattr(time, "perf_counter", lambda: 0.0)
            assert 0 <= trio.current_time() - before < 60

    trio.run(main, clock=SystemClock())
