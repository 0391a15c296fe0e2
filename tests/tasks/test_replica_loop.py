"""The rounds of a replica's loop, with a poller and a replica that do nothing by themselves."""

from types import SimpleNamespace
from typing import Any

import pytest

from coord.replica.measurements import Measurements
from coord.tasks.chores import Chores
from coord.tasks.replica_loop import ReplicaLoop, clock_ms
from tests.storage.samples import persist

TICK_MS = 25


class GatheringReplica:
    """Awaits more writes until its fourth round."""

    applied = None
    can_go_on = is_behind = False
    configuration = b""
    idleness = SimpleNamespace(is_idle=False)

    def __init__(self):
        self.measurements = Measurements()
        self.rounds = 0
        self.due_ms = clock_ms() + TICK_MS

    def round(self, now_ms, inbox=()):
        self.rounds += 1
        self.due_ms += TICK_MS
        return ()

    @property
    def awaits_more_writes(self):
        return self.rounds < 4


def loop_of(replica, writers=(), *, filling=False, overloaded=False):
    poller = SimpleNamespace(wait=lambda _s: [], serve=lambda _ready: None, flush_all=lambda: None)
    log = SimpleNamespace(note=lambda: None)
    checkpointer = SimpleNamespace(keep=lambda *_arguments: filling, overloaded=overloaded)
    poller.fileno = lambda: 0
    loop: Any = ReplicaLoop
    return loop(replica, poller, log, writers, checkpointer)


async def test_what_gathers_in_a_tick_is_sent_on_before_the_next_one():
    """The loop sleeps only when no write waits for others: no socket would wake it for that."""
    replica = GatheringReplica()
    loop = loop_of(replica)

    async def sleep():
        loop.stop()

    loop._sleep = sleep
    await loop.run(lambda: None, Chores(lambda: 1.0))
    assert replica.rounds == 4


def test_a_thread_gets_no_write_before_it_has_told_of_its_last_job():
    """That one may count already: then nothing is under way, and yet no thread is free."""
    replica = GatheringReplica()
    replica.round = lambda *_arguments: (persist(),)
    assert not loop_of(replica, [SimpleNamespace(busy=1)]).round(0.0)


@pytest.mark.parametrize(
    ("filling", "overloaded", "notes"), [(True, True, 1), (False, True, 0), (True, False, 0)]
)
def test_only_a_checkpoint_that_advances_and_holds_the_log_up_excuses_the_disk(
    filling, overloaded, notes
):
    replica, noted = GatheringReplica(), []
    replica.node = SimpleNamespace(note_disk_progress=lambda: noted.append(1))
    loop_of(replica, filling=filling, overloaded=overloaded).round(0.0)
    assert len(noted) == notes
