"""After the switch, `coord migrate` reports the writes that still reach the old ensemble."""

from types import SimpleNamespace

import pytest
import trio

from coord.client import State
from coord.programs.migration.late_writes import STOPPED_S, watch_late_writes


async def test_late_writes_are_watched_until_one_outage_is_long_enough(autojump_clock, nursery):
    async def late_changes():
        yield await trio.sleep_forever()

    async def come_and_go():
        for state, seconds in [(State.AWAY, STOPPED_S - 2), (State.CONNECTED, 2)] * 2:
            old.state = state
            await trio.sleep(seconds)
        old.state = State.AWAY

    old, copy = SimpleNamespace(), SimpleNamespace(late_changes=late_changes)
    nursery.start_soon(come_and_go)
    await trio.sleep(0.5)  # so that the state is polled between two changes
    await watch_late_writes(old, copy, None)
    assert trio.current_time() == pytest.approx(3 * STOPPED_S, abs=1)


async def test_each_znode_that_is_written_late_is_reported_once(autojump_clock):
    async def late_changes():
        for paths in ({"/a"}, {"/a"}, {"/a", "/b"}):
            yield paths

    async def tell(sentence):
        told.append([word for word in sentence.split() if "/" in word])

    old, told = SimpleNamespace(state=State.CONNECTED), []
    copy = SimpleNamespace(late_changes=late_changes)
    await watch_late_writes(old, copy, tell)
    assert told == [["/a"], ["/b"]]
