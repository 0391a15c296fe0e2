"""The replicas in memory run on Trio's clock."""

import trio

from coord.client.testing.loop import Loop


async def test_a_time_just_below_a_millisecond_counts_as_that_millisecond(autojump_clock):
    await trio.sleep_until(1.001)
    assert Loop().now_ms == 1001
