"""The replica's loop is notified when another Trio task becomes runnable."""

import trio
import trio.testing

from coord.server.driver.other_tasks import watching_other_tasks


async def test_only_other_tasks_are_told_of_when_they_start_or_wake(nursery):
    told, event = [], trio.Event()
    with watching_other_tasks(lambda: told.append(1)):
        await trio.lowlevel.checkpoint()
        assert len(told) == 0
        nursery.start_soon(event.wait)
        assert len(told) == 1
        await trio.testing.wait_all_tasks_blocked()
        event.set()
        assert len(told) == 2
    nursery.start_soon(event.wait)
    assert len(told) == 2
