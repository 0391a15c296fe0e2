"""Gives Trio a default clock that counts at most 50 ms of each stall of this process.

On a busy machine, a stall would otherwise expire a session of an in-memory ensemble, or time out a
handshake, in the middle of a test. The clocks of real servers keep running, so the tests that
`has_real_servers` selects use real time.

The timeouts of asyncio and of `client.blocking.fail_after` count a stall in full, so a test must
pass even if a short timeout fires at once. The autojump clock does not wait for threads or child
processes; see the fixture `beside_threads` in tests/client/conftest.py.
"""

import math

import pytest
import trio
from trio._core import _run

from coord.base.host.clock import monotonic

STEP_S = 0.05
"""Trio's longest sleep in a test without real servers.

A longer gap between two readings of its clock is therefore a stall.
"""

SystemClock = _run.SystemClock
"""Trio's original default clock, for the tests that are about that clock."""


class StallFreeClock(trio.abc.Clock):
    step_s = math.inf
    """The most that the clock advances between two readings.

    It is a class attribute because the Trio loop in the client's thread outlives each test.
    """

    def __init__(self) -> None:
        self._read_s = self._now_s = monotonic()

    def start_clock(self) -> None:
        pass

    def current_time(self) -> float:
        before_s, self._read_s = self._read_s, monotonic()
        self._now_s += min(self._read_s - before_s, self.step_s)
        return self._now_s

    def deadline_to_sleep_time(self, deadline: float) -> float:
        left_s = deadline - self.current_time()
        return left_s if left_s == math.inf else min(left_s, self.step_s)


def has_real_servers(item: pytest.Item) -> bool:
    real_server = getattr(item, "callspec", None) and item.callspec.params.get("real_server")
    return (
        item.nodeid.startswith(("tests/ensemble/", "benchmarks/"))
        or real_server in ("coord", "zookeeper")
        or item.config.getoption("--servers", None) is not None
    )


@pytest.hookimpl(tryfirst=True)
def pytest_runtest_setup(item: pytest.Item) -> None:
    _run.SystemClock = StallFreeClock
    StallFreeClock.step_s = math.inf if has_real_servers(item) else STEP_S
