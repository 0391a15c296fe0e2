"""The rounds of a replica's loop, with a poller and a replica that do nothing by themselves."""

from types import SimpleNamespace
from typing import Any

import pytest
import trio

from coord.driver.chores import Chores
from coord.driver.disk.disk_waits import LARGE_WRITE_BYTES
from coord.driver.replica_loop import ReplicaLoop, clock_ms
from coord.replica.measurements import Measurements
from tests.storage.samples import persist
from tests.support.episodes import twice

TICK_MS = 25


class GatheringReplica:
    """Awaits more writes until its fourth round."""

    applied = None
    can_go_on = is_behind = False
    configuration = b""
    tick_every_ms = TICK_MS
    reads_due_ms: int | None = None
    idleness = SimpleNamespace(is_idle=False)

    def __init__(self):
        self.measurements = Measurements()
        self.rounds = 0
        self.due_ms = clock_ms() + TICK_MS

    def take_time(self, now_ms):
        pass

    def round(self):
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
    loop: Any = ReplicaLoop
    return loop(replica, poller, log, writers, checkpointer)


async def test_output_of_a_tick_is_sent_before_the_next_tick():
    """The loop sleeps only when no write waits for others: no socket would wake it for that."""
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
    """Each round takes 1 ms and finds input. The first 100 ms belong to the start."""
    replica = GatheringReplica()
    paused = []
    lingered = []
    replica.tick_every_ms = tick_ms
    replica.due_ms = 0
    loop = loop_of(replica)
    monkeypatch.setattr("coord.driver.replica_loop.clock_ms", lambda: replica.rounds)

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
    replica = GatheringReplica()
    noted = []
    replica.node = SimpleNamespace(note_disk_progress=lambda: noted.append(1))
    loop_of(replica, filling=filling, overloaded=overloaded).round(0.0)
    assert len(noted) == notes


class SlowLog:
    """A log whose writes take 7 s of the test's clock. It holds two at a time."""

    writes_ahead = True

    def __init__(self):
        self.now_s = 1000
        self.under_way = 0
        self.flushed = 0

    def stage(self, *_arguments):
        is_staged = self.under_way < 2
        self.under_way += is_staged
        return is_staged

    def commit(self):
        self.now_s += 7
        self.flushed += 1

    def finish(self):
        self.under_way = self.under_way - self.flushed
        self.flushed = 0

    def note(self):
        pass


@pytest.fixture
def slow(monkeypatch):
    """A loop with a slow log, the jobs of its threads, and a function that writes once."""
    log = SlowLog()
    jobs = []
    stored = []
    inbox = []
    monkeypatch.setattr("coord.driver.replica_loop._monotonic", lambda: log.now_s)
    monkeypatch.setattr("coord.driver.replica_loop._read_clock", lambda _clock: log.now_s * 10**9)
    replica = GatheringReplica()
    replica.round = lambda *_arguments: (inbox.pop(),) if inbox else ()
    replica.stored = stored.append
    replica.transfers = SimpleNamespace(lowest_index=None)
    replica.writes = SimpleNamespace(group_commit=SimpleNamespace())
    loop = loop_of(replica, [SimpleNamespace(busy=0, submit=lambda *job: jobs.append(job))])
    loop._log = log
    vars(loop._checkpointer).update(trim_to=id, configuration=b"", log_is_durable=id)

    def write(number, *payloads):
        entries = [SimpleNamespace(payload=each) for each in payloads]
        inbox.append(SimpleNamespace(number=number, entries=entries))
        loop.round(0.0)

    return SimpleNamespace(loop=loop, replica=replica, jobs=jobs, stored=stored, write=write)


def test_a_slow_write_in_the_loop_counts_in_full_for_the_log_and_for_the_round(slow):
    slow.write(1)
    measured = slow.replica.measurements
    assert measured.log_syncs.sum_ms == measured.rounds.durations().sum_ms == 7000
    assert slow.loop._disk_waits._write_ms > 0


def test_the_loop_does_not_wait_for_a_write_whose_entries_are_large_together(slow):
    half = bytes(LARGE_WRITE_BYTES // 2)
    slow.write(1, half)
    slow.write(2, half, half)
    assert (slow.stored, len(slow.jobs)) == ([1], 1)


async def test_writes_in_threads_count_when_flushed_and_a_held_one_goes_on(slow):
    slow.loop._disk_waits = SimpleNamespace(is_for_loop=bool, written_in_thread=max)

    def write_three(loop):
        for number in (1, 2, 3):
            slow.write(number)
        for stored in ([1], [1, 2], [1, 2, 3]):
            commit, done = slow.jobs.pop(0)
            done(commit())
            assert slow.stored == stored
            loop.round(0.0)
        slow.stored.clear()

    changing = ["<GatheringReplica>", "<SlowLog>", "ReplicaLoop.<number>*3"]
    twice(slow.loop, write_three, may_grow=dict.fromkeys(changing, "a clock or a statistic"))
    assert slow.replica.measurements.log_syncs.sum_ms == 2 * (7000 + 14_000 + 14_000)


def test_a_loop_whose_log_is_full_waits_instead_of_spinning(slow):
    slow.loop._disk_waits = SimpleNamespace(is_for_loop=bool)
    for number in (1, 2, 3):
        slow.write(number)
    assert not slow.loop.round(0.0)


def test_group_commit_learns_how_many_writes_can_be_in_flight(slow):
    group_commit = slow.replica.writes.group_commit
    waits = slow.loop._disk_waits
    slow.loop._writers *= 2
    slow.loop._disk_waits = SimpleNamespace(is_for_loop=bool, written_in_thread=max)
    slow.write(1)
    assert group_commit.writes_at_once == 2
    commit, done = slow.jobs.pop()
    done(commit())
    slow.loop._disk_waits = waits
    slow.write(2)
    assert (slow.stored, group_commit.writes_at_once) == ([1, 2], 1)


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


@pytest.mark.rule("effects 1")
def test_a_write_that_is_flushed_first_counts_only_with_the_one_before_it(slow):
    slow.loop._disk_waits = SimpleNamespace(is_for_loop=bool, written_in_thread=max)
    for number in (1, 2):
        slow.write(number)
    (commit, first_done), (_, second_done) = slow.jobs
    second_done(None)  # the log finishes no frame behind an unflushed one
    assert slow.stored == []
    commit()
    first_done(commit())
    assert slow.stored == [1, 2]


def test_requests_are_served_at_the_time_after_the_wait(slow):
    """A process that was paused during the wait must not trust its expired lease."""
    log = slow.loop._log
    poller = slow.loop._poller
    seen = []
    poller.wait = lambda _seconds: log.commit() or []
    slow.replica.take_time = seen.append
    poller.serve = lambda _ready: seen.append("served")
    slow.loop.round(0.0)
    assert seen == [log.now_s * 1000, "served"]


def test_the_log_waits_while_the_memtable_is_too_large(slow):
    slow.loop._checkpointer.overloaded = True
    slow.write(1)
    assert slow.stored == []
    slow.loop._checkpointer.overloaded = False
    slow.loop.round(0.0)
    assert slow.stored == [1]


def test_a_round_tells_the_log_and_the_checkpointer_what_each_must_keep(slow):
    log = slow.loop._log
    checkpointer = slow.loop._checkpointer
    steps = []
    persists = (SimpleNamespace(number=1), SimpleNamespace(number=2))
    slow.replica.round = iter([persists, ()]).__next__
    slow.replica.transfers.lowest_index = 7
    checkpointer.configuration = b"members"
    checkpointer.trim_to = lambda lowest_transfer=99: lowest_transfer
    checkpointer.keep = lambda _now_ms, handed_out, *_: steps.append(("awaits", handed_out))
    log.stage = lambda _persists, *trim: steps.append(("trims", *trim))
    log.note = lambda: steps.append("marks")
    slow.loop.round(0.0)
    assert steps == [("trims", 7, b"members"), "marks", ("awaits", 2)]
