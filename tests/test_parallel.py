"""`coord.base.parallel` runs an async function on many items, with bounded concurrency."""

import pytest
import trio

from coord.base.parallel import AT_ONCE, for_each, results_of

pytestmark = pytest.mark.short


async def test_only_so_many_run_at_once(autojump_clock):
    await for_each(trio.sleep, [1] * (2 * AT_ONCE + 1))
    assert trio.current_time() == 3


async def test_the_results_have_the_order_of_the_items(autojump_clock):
    async def double(seconds):
        await trio.sleep(seconds)
        return 2 * seconds

    assert [*(await results_of(double, [3, 1, 2])).items()] == [(3, 6), (1, 2), (2, 4)]


async def test_the_first_error_cancels_the_rest_and_is_raised_without_a_group(autojump_clock):
    async def fail(seconds):
        await trio.sleep(seconds)
        raise KeyError(seconds)

    with pytest.raises(KeyError, match="1"):
        await for_each(fail, [5, 1])
    assert trio.current_time() == 1
