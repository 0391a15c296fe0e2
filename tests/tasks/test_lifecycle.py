"""What a start may have to wait for."""

from types import SimpleNamespace

import pytest
import trio

from coord.tasks.lifecycle import before_a_signal


@pytest.mark.parametrize(("wait_s", "told"), [(0, []), (1.5, ["waiting"])])
async def test_the_service_manager_is_told_of_a_wait_once_there_is_one(
    autojump_clock, wait_s, told
):
    said = []
    service_manager = SimpleNamespace(look=lambda status, **_rest: said.append(status))

    async def found():
        await trio.sleep(wait_s)
        return "found"

    async def signals():
        await trio.sleep_forever()
        yield

    assert await before_a_signal(found, "waiting", service_manager, signals()) == "found"
    assert said == told
