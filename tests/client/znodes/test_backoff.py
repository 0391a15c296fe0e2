"""The pauses between the attempts of a write that meets conflicts."""

import pytest
import trio

from coord.client._znodes.backoff import PAUSE_SECONDS_MAX, Backoff

pytestmark = pytest.mark.usefixtures("autojump_clock")


async def pauses_after(attempts, bounds, path="/c"):
    """Return the pause after each failed attempt of a change. `attempts` has their seconds."""
    backoff, pauses = Backoff(bounds, path), []
    for seconds in attempts:
        await trio.sleep(seconds)
        began = trio.current_time()
        await backoff.after_conflict()
        pauses.append(trio.current_time() - began)
    return pauses


async def test_pauses_begin_at_the_fourth_conflict_and_have_a_limit():
    pauses = await pauses_after([1] * 200, {})
    assert pauses[:3] == [0, 0, 0]
    assert 0 < min(pauses[3:]) < max(pauses) <= PAUSE_SECONDS_MAX


async def test_a_change_that_keeps_losing_pauses_less_and_less():
    assert max((await pauses_after([1] * 200, {}))[100:]) < PAUSE_SECONDS_MAX / 20


async def test_a_writer_that_wins_each_second_attempt_keeps_its_pauses_short():
    bounds = {}
    await pauses_after([0.01] * 4, bounds)
    pauses = [await pauses_after([0.01], bounds) for _ in range(200)]
    assert 0.03 < max(max(pauses)) < 0.25


@pytest.mark.parametrize("attempts", [(5, 0.001, 0.001, 0.001), (0.001, 0.001, 0.001, 5)])
async def test_an_attempt_that_has_waited_for_a_connection_does_not_lengthen_the_pause(attempts):
    assert max(await pauses_after(attempts, {})) <= 0.003


async def test_the_next_change_pauses_at_once_but_only_at_that_path_and_only_soon_after():
    bounds = {}
    await pauses_after([0.01] * 200, bounds)
    assert await pauses_after([0.01], bounds, "/other") == [0]
    assert await pauses_after([0.01], bounds) != [0]
    await trio.sleep(PAUSE_SECONDS_MAX + 0.01)
    assert await pauses_after([0.01], bounds) == [0]


async def test_a_path_without_recent_conflicts_is_forgotten():
    bounds = {}
    for path in ("/a", "/b", "/c"):
        await pauses_after([1] * 4, bounds, path)
    assert [*bounds] == ["/c"]
