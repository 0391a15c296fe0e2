"""When a replica's loop sleeps, polls or yields to other tasks. Poller and replica are fakes."""

from types import SimpleNamespace
from typing import Any

import pytest
import trio

from coord.core.replica.measurements import Measurements
from coord.core.replica.rounds_interface import Checkpoints, WritableLog
from coord.server.driver.chores import Chores
from coord.server.driver.lateness import Lateness
from coord.server.driver.replica_loop import ReplicaLoop, clock_ms

TICK_MS = 25


class GatheringReplica:
    """A fake replica that waits for more writes to batch until its fourth round."""

    applied = None
    can_go_on = False
    configuration = b""
    tick_every_ms = TICK_MS
    reads_due_ms: int | None = None
    idleness = SimpleNamespace(is_idle=False)

    def __init__(self):
        self.measurements = Measurements()
        self.rounds = 0
        self.due_ms = clock_ms() + TICK_MS

    def take_time(self, now_ms):
        self.now_ms = now_ms

    def round(self):
        self.rounds += 1
        self.due_ms += TICK_MS
        return ()

    @property
    def writes(self):
        return SimpleNamespace(awaits_more=self.rounds < 4)


def loop_of(replica):
    poller = SimpleNamespace(wait=lambda _s: [], serve=lambda _ready: None, flush_all=lambda: None)
    loop: Any = ReplicaLoop
    return loop(replica, poller, WritableLog(), (), Checkpoints())


async def test_the_loop_does_not_sleep_while_a_write_awaits_its_batch():
    """While a write waits to be batched with others, the loop keeps running rounds.

    It goes to sleep only afterwards, because no socket event announces that the batch is due.
    """
    replica = GatheringReplica()
    loop = loop_of(replica)

    async def sleep():
        loop.stop()

    loop._sleep = sleep
    await loop.run(lambda: None, Chores(lambda: 1.0))
    assert replica.rounds == 4


@pytest.mark.parametrize(
    ("has_work", "tick_ms", "linger_s", "busy_ms"),
    [(True, 25, 0.003, 10), (False, 25, 0.010, 40), (False, 5, 0.005, 40)],
)
async def test_a_busy_loop_pauses_more_often_while_another_task_has_work(
    monkeypatch, has_work, tick_ms, linger_s, busy_ms
):
    """The loop yields to other Trio tasks about every 10 ms if they have work, else every 40 ms.

    In this test each round takes 1 ms and finds input. For its first 100 ms, the loop always
    assumes that other tasks have work.
    """
    replica = GatheringReplica()
    paused = []
    lingered = []
    replica.tick_every_ms = tick_ms
    replica.due_ms = 0
    loop = loop_of(replica)
    monkeypatch.setattr("coord.server.driver.replica_loop.clock_ms", lambda: replica.rounds)

    def wait(seconds):
        lingered.append(seconds)
        if has_work:
            loop.share_thread()
        if replica.rounds == 300:
            loop.stop()
        return [(0, 0)]

    async def pause():
        paused.append(replica.rounds)

    loop._poller.wait = wait
    monkeypatch.setattr(trio.lowlevel, "checkpoint", pause)
    await loop.run(lambda: None, Chores(lambda: 1.0))
    assert lingered[-1] == linger_s
    assert busy_ms < paused[-1] - paused[-2] <= busy_ms + 2


async def test_the_loop_polls_without_blocking_when_a_read_confirmation_is_due():
    replica = GatheringReplica()
    lingered = []
    replica.due_ms = replica.reads_due_ms = 0
    loop = loop_of(replica)

    def wait(seconds):
        lingered.append(seconds)
        if replica.rounds == 10:
            loop.stop()
        return [(0, 0)]

    loop._poller.wait = wait
    await loop.run(lambda: None, Chores(lambda: 1.0))
    assert lingered[-1] == 0


async def test_a_sleeping_loop_stops_at_once(autojump_clock):
    replica = GatheringReplica()
    replica.due_ms += 3_600_000
    loop = loop_of(replica)
    loop._poller.until_ready = trio.sleep_forever
    async with trio.open_nursery() as nursery:
        nursery.start_soon(loop._sleep)
        await trio.sleep(1)
        loop.stop()
    assert trio.current_time() == 1


def test_requests_are_served_at_the_time_after_the_wait(monkeypatch):
    """The loop reads the clock after it has waited for sockets, and before it serves requests.

    Otherwise a process that was paused during the wait would trust an expired *lease*: the time for
    which the leader lets this replica answer its clients' pings.
    """
    replica = GatheringReplica()
    loop = loop_of(replica)
    times_ms = [1000]
    served_at = []
    monkeypatch.setattr("coord.server.driver.replica_loop.clock_ms", lambda: times_ms[-1])
    loop._poller.wait = lambda _seconds: times_ms.append(8000) or []
    loop._poller.serve = lambda _ready: served_at.append(replica.now_ms)
    loop.round(0.0)
    assert served_at == [8000]


def test_the_duration_of_a_round_includes_its_work_but_not_its_wait(monkeypatch):
    replica = GatheringReplica()
    loop = loop_of(replica)
    waits_ms = []
    monkeypatch.setattr(
        "coord.server.driver.replica_loop.clock_ms", lambda: sum(waits_ms) + 7000 * replica.rounds
    )
    loop._poller.wait = lambda _seconds: waits_ms.append(500) or []
    loop.round(0.0)
    assert replica.measurements.rounds.durations().sum_ms == 7000


@pytest.mark.parametrize(
    ("alarm_ms", "linger_s", "woken_ms", "late_ms"),
    [(0, 0.01, 100, 90), (400, 0, 490, 90), (400, 0, 400, 0), (400, 0, 200, 0)],
)
async def test_a_wake_up_is_late_only_after_its_timeout(
    monkeypatch, alarm_ms, linger_s, woken_ms, late_ms
):
    replica = GatheringReplica()
    times_ms = [0]
    monkeypatch.setattr("coord.server.driver.replica_loop.clock_ms", lambda: times_ms[-1])
    loop = loop_of(replica)
    loop._lateness = Lateness(replica.measurements, lambda: (0, 0))
    replica.due_ms = alarm_ms
    loop.hurry()
    times_ms.append(woken_ms)
    loop.round(linger_s)
    assert replica.measurements.late_ms == late_ms
