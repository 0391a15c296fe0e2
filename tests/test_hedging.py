"""Edge cases of `Hedge`, which asks further replicas while it still waits for the first.

The tests of backups and history show its normal use.
"""

import pytest
import trio

from coord.base.hedging import HEDGE_AFTER_S, Hedge


@pytest.mark.parametrize("ready_at", [HEDGE_AFTER_S, 100])
async def test_only_one_of_the_attempts_that_are_ready_at_once_wins(autojump_clock, ready_at):
    hedge, winners = Hedge(), []

    async def attempt(place):
        await trio.sleep_until(ready_at)
        await hedge.win()
        winners.append(place)

    await hedge.run(attempt, "abc")
    assert len(winners) == 1


async def test_an_error_ends_all_attempts_and_is_raised_as_it_is(autojump_clock):
    async def attempt(seconds):
        await trio.sleep(seconds)
        raise KeyError(seconds)

    with pytest.raises(KeyError, match="2"):
        await Hedge().run(attempt, [100, 2, 0])
    assert trio.current_time() == HEDGE_AFTER_S + 2
