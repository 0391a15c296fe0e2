"""When the log is written, and when a write is durable: a real replica on real storage."""

import random
from contextlib import closing

import pytest

from coord import jute
from coord.consensus.configuration import EnsembleMember, MemberRole
from coord.consensus.settings import NodeSettings
from coord.driver.disk.checkpointer import Checkpointer
from coord.operations import batch
from coord.replica.disk_waits import LARGE_WRITE_BYTES
from coord.replica.driver_interface import RecoveredState, ReplicaSettings
from coord.replica.rounds import Rounds
from coord.storage.log import DurableLog
from coord.storage.storage import Storage
from coord.virtual.process import VirtualProcess
from coord.wire.numbers import OpCode
from tests.driver.disk.checkpoints import HeldJobs
from tests.simulation.ensemble import NOBODY
from tests.simulation.world import World
from tests.support.episodes import twice


class Alone(VirtualProcess):
    """The leader of an ensemble of one. Its threads work only when the test lets them."""

    def __init__(self, storage, *, writers=2, flushes_inline=False):
        self.time_ms = 1000
        self.log = storage.log
        self.tree = storage.tree
        self.log_jobs = HeldJobs()
        self.tree_jobs = HeldJobs()
        self.checkpointer = Checkpointer(storage, self.tree_jobs, slice_s=0.0)
        self.applied = self.checkpointer.applied
        member = EnsembleMember(1, 0, MemberRole.VOTER, "p:1", "c:1")
        node = NodeSettings(
            id=1,
            disk_id=self.log.disk_id,
            members=(member,),
            quorums="majority",
            genesis=jute.encode(World.settings),
        )
        recovered = RecoveredState(
            start=self.log.start,
            log=self.log,
            hard=storage.hard_state(),
            store=self.tree,
            applied=self.tree.point,
            configuration=b"",
        )
        settings = ReplicaSettings(node=node, tick_ms=2000)
        super().__init__(settings, recovered, self.checkpointer, random.Random(0).randint)
        self.rounds = Rounds(
            self.replica,
            self,
            self.log,
            self.checkpointer,
            writers=[self.log_jobs] * writers,
            clock=lambda: self.time_ms / 1000,
            flushes_inline=flushes_inline,
        )
        while not self.replica.serves:
            self.time_ms += 50
            self.settle()

    def input(self, handler, *arguments):
        handler(*arguments)

    def now_ms(self):
        return self.time_ms

    wall_ms = now_ms

    def warn(self, line):
        raise AssertionError(line)

    def settle(self):
        while self.run_round([]) or self.log_jobs:
            self.log_jobs.run()

    def write(self, *sizes):
        """Propose entries that change nothing, and run a round. Return whether another is due."""
        for size in sizes or (0,):
            request = batch.encode_request(OpCode.NOTIFICATION, bytes(size))
            operation = batch.encode_operation(batch.operation_head(0, 0, ()), request)
            bundle = batch.encode_bundle(NOBODY, 0, 2, [operation])
            self.node.propose(batch.encode_entry(0, [bundle]))
        return self.run_round([])

    def flush_one(self):
        commit, done = self.log_jobs.pop(0)
        self.run_round([(done, (commit(),))])

    @property
    def not_durable(self):
        """How many entries the replica does not count as durable."""
        return self.node.last_index - self.node.durable_index

    def begin_checkpoint(self, *, is_overloaded):
        """Begin a checkpoint of 200 kB. Its first commit waits for the thread."""
        for number in range(200):
            self.tree.add(b"/%d" % number, bytes(1000))
        if is_overloaded:
            self.checkpointer.disk_reserve.data.under_way_bytes_max = 1000
        self.checkpointer.export(self.replica.applied.index)
        self.run_round([])
        assert self.tree_jobs

    def finish_checkpoint(self):
        while self.run_round([]) or self.tree_jobs:
            self.tree_jobs.run()


@pytest.fixture
def start(tmp_path):
    started = []

    def started_with(*, writes_ahead=True, **options):
        if writes_ahead:
            storage.write_ahead()
        started.append(Alone(storage, **options))
        return started[-1]

    with closing(Storage.open(tmp_path, 1)) as storage:
        yield started_with
        for each in started:
            each.checkpointer.stop()


def test_an_inline_write_is_applied_in_its_own_round_and_output_leaves_before_and_after_it(start):
    alone = start(flushes_inline=True)
    before = alone.replica.applied.index
    sent_at = []
    alone.flush_all = lambda: sent_at.append((alone.log.last_index, alone.replica.applied.index))
    alone.write()
    assert sent_at == [(before, before), (before + 1, before + 1)]
    assert not alone.log_jobs


def test_a_slow_inline_write_is_measured_in_full_and_slow_writes_move_to_a_thread(
    start, monkeypatch
):
    alone = start(flushes_inline=True)
    commit = DurableLog.commit

    def commit_slowly(log):
        alone.time_ms += 20
        commit(log)

    monkeypatch.setattr(DurableLog, "commit", commit_slowly)
    alone.write()
    assert alone.replica.measurements.log_syncs.sum_ms == pytest.approx(20)
    for _ in range(20):
        alone.write()
    assert alone.log_jobs


def test_a_thread_flushes_a_write_whose_entries_are_large_together(start):
    alone = start(flushes_inline=True)
    alone.write(LARGE_WRITE_BYTES // 2)
    assert (alone.not_durable, len(alone.log_jobs)) == (0, 0)
    alone.write(LARGE_WRITE_BYTES // 2, LARGE_WRITE_BYTES // 2)
    assert (alone.not_durable, len(alone.log_jobs)) == (2, 1)


@pytest.mark.parametrize("writes_ahead", [True, False])
async def test_writes_in_threads_count_when_flushed_and_a_held_one_goes_on(start, writes_ahead):
    """The third write waits for a writer; without the write-ahead file, the second for the log."""
    alone = start(writes_ahead=writes_ahead)

    def write_three(_rounds):
        for _ in range(3):
            assert not alone.write(), "the loop must wait for the disk instead of spinning"
        for left in (2, 1, 0) if writes_ahead else (2, 0):
            alone.flush_one()
            assert alone.not_durable == left

    parts = ["<Replica>", "<Alone>", "<DiskWaits>", "<DurableLog>", "<Checkpointer>"]
    changing = dict.fromkeys(parts, "it has its own tests") | {"Rounds.<number>*2": "they count"}
    twice(alone.rounds, write_three, may_grow=changing)


@pytest.mark.rule("effects 1")
def test_a_write_that_is_flushed_first_counts_only_with_the_one_before_it(start):
    alone = start()
    alone.write()
    alone.write()
    (commit, first_done), (_, second_done) = alone.log_jobs
    second_done(None)  # the log finishes no frame behind an unflushed one
    assert alone.not_durable == 2
    commit()
    first_done(commit())
    assert alone.not_durable == 0


def test_a_thread_gets_no_write_before_it_has_reported_its_last_one(start):
    """That one may count already, because another thread has reported a later write."""
    alone = start()
    alone.write()
    alone.write()
    alone.log_jobs[0][0]()
    alone.log_jobs.reverse()
    alone.flush_one()
    assert alone.not_durable == 0
    alone.write()
    alone.write()
    assert (len(alone.log_jobs), len(alone.rounds.unwritten)) == (2, 1)


@pytest.mark.parametrize(
    ("options", "at_once"), [({}, 2), ({"writes_ahead": False}, 1), ({"flushes_inline": True}, 1)]
)
def test_group_commit_learns_how_many_writes_can_be_in_flight(start, options, at_once):
    alone = start(**options)
    group_commit = alone.replica.writes.group_commit
    group_commit.writes_at_once = 4
    alone.write()
    assert group_commit.writes_at_once == at_once


def test_the_log_waits_while_the_memtable_is_too_large(start):
    alone = start(flushes_inline=True)
    alone.begin_checkpoint(is_overloaded=True)
    assert not alone.write()
    assert alone.not_durable == 1
    alone.finish_checkpoint()
    assert alone.not_durable == 0


@pytest.mark.parametrize(
    ("advances", "is_overloaded", "notes"), [(True, True, 1), (False, True, 0), (True, False, 0)]
)
def test_only_a_checkpoint_that_advances_and_holds_the_log_up_excuses_the_disk(
    start, advances, is_overloaded, notes
):
    alone = start()
    alone.begin_checkpoint(is_overloaded=is_overloaded)
    noted = []
    alone.node.note_disk_progress = lambda: noted.append(1)
    if advances:
        alone.tree_jobs.run()
    assert alone.run_round([]) == advances
    assert len(noted) == notes


def test_a_checkpoint_waits_for_all_writes_that_were_handed_out_before_it(start):
    alone = start()
    alone.write()
    alone.checkpointer.export(alone.replica.applied.index)
    alone.write()
    for is_durable in (False, True):
        assert not alone.tree_jobs
        alone.flush_one()
        assert bool(alone.tree_jobs) == is_durable


def test_the_log_is_trimmed_up_to_the_checkpoint_and_keeps_its_configuration(start):
    alone = start(writes_ahead=False, flushes_inline=True)
    alone.begin_checkpoint(is_overloaded=False)
    alone.finish_checkpoint()
    alone.checkpointer._retention.given_up = alone.replica.applied.index
    alone.write()
    assert alone.log.base == alone.tree.point
    assert alone.log.configuration == alone.replica.configuration != b""


def test_a_round_updates_the_flush_mark(start):
    alone = start(flushes_inline=True)
    before = alone.log._marked
    alone.write()
    assert alone.log._marked > before
