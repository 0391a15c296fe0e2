"""The pauses between the attempts of a write that meets conflicts."""

import pytest
import trio

from coord.client._znodes.backoff import PAUSE_SECONDS_MAX, Backoff

pytestmark = pytest.mark.usefixtures("autojump_clock")


async def pauses_after(attempts):
    """Return the pause after each failed attempt of a change. `attempts` has their seconds."""
    backoff, pauses = Backoff(), []
    for seconds in attempts:
        await trio.sleep(seconds)
        began = trio.current_time()
        await backoff.after_conflict()
        pauses.append(trio.current_time() - began)
    return pauses


async def test_pauses_begin_at_the_13th_conflict_and_have_a_limit():
    pauses = await pauses_after([1] * 200)
    assert pauses[:12] == [0] * 12
    assert 0 < min(pauses[12:]) < max(pauses) <= PAUSE_SECONDS_MAX


async def test_14_conflicts_cost_milliseconds_and_20_cost_seconds():
    changes = [await pauses_after([0.001] * 20) for _ in range(50)]
    assert max(sum(pauses[:14]) for pauses in changes) < 0.08
    assert max(map(sum, changes)) > 2


async def test_a_change_that_keeps_losing_pauses_less_and_less():
    assert max((await pauses_after([1] * 1000))[135:]) < PAUSE_SECONDS_MAX / 20


@pytest.mark.parametrize("attempts", [[5] + [0.001] * 12, [0.001] * 12 + [5]])
async def test_an_attempt_that_has_waited_for_a_connection_does_not_lengthen_the_pause(attempts):
    assert max(await pauses_after(attempts)) <= 0.008
