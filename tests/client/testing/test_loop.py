"""The test kit's replicas in memory take their time from Trio's clock."""

import math

import trio

from coord.client import testing
from coord.client.testing.loop import Loop


async def test_a_time_just_below_a_millisecond_counts_as_that_millisecond(autojump_clock):
    await trio.sleep_until(1.001)
    assert Loop().now_ms == 1001


async def test_timers_keep_their_lengths_after_skipped_time(autojump_clock, nursery):
    loop, times = Loop(), []
    for time in (60, 62):
        loop.at(time, lambda: times.append(trio.current_time()))
    nursery.start_soon(loop.keep_pumping)
    await loop.skip_until(lambda: bool(times))
    await loop.until(lambda: len(times) == 2)
    assert times == [0, 2]


class StoppedClock(trio.abc.Clock):
    def start_clock(self):
        pass

    def current_time(self):
        return 0.0

    def deadline_to_sleep_time(self, deadline):
        assert deadline <= 0 or deadline == math.inf, "all tasks wait for time to pass"
        return 0


def test_the_first_election_takes_no_real_time():
    async def main():
        async with testing.ensemble() as servers:
            return servers.leader

    assert trio.run(main, clock=StoppedClock()) is not None
