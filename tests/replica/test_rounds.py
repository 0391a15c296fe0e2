"""When a replica writes its log, and when a write counts as durable. The storage is real."""

import random
from contextlib import closing

import pytest

from coord.base import jute
from coord.base.wire.numbers import OpCode
from coord.core.consensus.configuration import EnsembleMember, MemberRole
from coord.core.consensus.settings import NodeSettings
from coord.core.operations import batch
from coord.core.replica.driver_interface import RecoveredState, ReplicaSettings
from coord.core.replica.rounds import MARK_EVERY_MS, Rounds
from coord.core.virtual.process import VirtualProcess
from coord.server.driver.disk.checkpointer import Checkpointer
from coord.server.storage.log_file import read_mark
from coord.server.storage.storage import Storage
from tests.driver.disk.checkpoints import HeldJobs
from tests.simulation.ensemble import NOBODY
from tests.simulation.world import World
from tests.support.episodes import twice


class Alone(VirtualProcess):
    """The only replica of an ensemble, on real storage. The test runs the jobs of its threads."""

    def __init__(self, storage, *, writers=2):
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
        )
        while not self.replica.serves:
            self.time_ms += 50
            self.settle()
        self.log.note()
        self.rounds._next_mark_ms = self.time_ms + MARK_EVERY_MS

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
        """Propose no-op entries, and run a main loop round. Return whether the next one is due."""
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
        """Begin a checkpoint of 200 kB, and stop when its first commit is queued as a job."""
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
            storage.log.write([])  # the first write is a transaction; only later ones can be frames
        started.append(Alone(storage, **options))
        return started[-1]

    with closing(Storage.open(tmp_path, 1)) as storage:
        yield started_with
        for each in started:
            each.checkpointer.stop()


def test_output_leaves_before_the_log_is_written(start):
    alone = start()
    jobs_at_output = []
    alone.flush_all = lambda: jobs_at_output.append(len(alone.log_jobs))
    alone.write()
    assert (jobs_at_output, len(alone.log_jobs)) == ([0], 1)


@pytest.mark.parametrize("size", [0, 300_000], ids=["frame", "transaction"])
def test_only_threads_write_to_the_files_of_log_and_tree(start, tmp_path, size):
    """Under this test's writes and checkpoints, the replica's main loop itself changes no file.

    That includes the tree's lock file, which LMDB maps into memory.
    """
    alone = start()

    def contents():
        return {path: path.read_bytes() for path in tmp_path.rglob("*") if path.is_file()}

    ended = []
    for _ in range(40):
        before = contents()
        alone.time_ms += MARK_EVERY_MS
        alone.run_round(ended)
        alone.checkpointer._checkpoint_soon()
        alone.write(size if alone.node.last_index < 5 else 0)
        assert [path for path, data in contents().items() if data != before[path]] == []
        ended = [(done, (job(),)) for job, done in alone.log_jobs + alone.tree_jobs]
        del alone.log_jobs[:], alone.tree_jobs[:]
    assert alone.tree.point.index > 1


@pytest.mark.parametrize("writes_ahead", [True, False])
async def test_writes_in_threads_count_when_flushed_and_a_held_one_goes_on(start, writes_ahead):
    """Of three log writes, each counts as durable only after its flush, and none is forgotten.

    The third write has to wait for a free writer thread. Without the write-ahead file, the second
    already has to wait, because the log takes one transaction at a time.
    """
    alone = start(writes_ahead=writes_ahead)

    def write_three(_rounds):
        for _ in range(3):
            assert not alone.write(), "the loop must wait for the disk instead of spinning"
        for left in (2, 1, 0) if writes_ahead else (2, 0):
            alone.flush_one()
            assert alone.not_durable == left

    parts = ["<Replica>", "<Alone>", "<DurableLog>", "<Checkpointer>"]
    changing = dict.fromkeys(parts, "it has its own tests") | {"Rounds.<number>*2": "they count"}
    twice(alone.rounds, write_three, may_grow=changing)


@pytest.mark.rule("effects 1")
def test_a_write_that_is_flushed_first_counts_only_with_the_one_before_it(start):
    alone = start()
    alone.write()
    alone.write()
    (commit, first_done), (_, second_done) = alone.log_jobs
    second_done(None)  # the log finishes no frame while an earlier one is unflushed
    assert alone.not_durable == 2
    commit()
    first_done(commit())
    assert alone.not_durable == 0


def test_a_thread_gets_no_write_before_it_has_reported_its_last_one(start):
    """A log writer thread can still be busy when its last write already counts as durable.

    That happens when another thread has reported a later write first.
    """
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
    ("writes_ahead", "durations_ms", "at_once"),
    [
        (True, [1] * 20, 1),
        (True, [1, 500], 1),
        (True, [4] * 20, 2),
        (True, [4] * 20 + [1], 1),
        (False, [4] * 20, 1),
    ],
)
def test_group_commit_overlaps_writes_only_on_a_disk_that_stays_slow(
    start, writes_ahead, durations_ms, at_once
):
    alone = start(writes_ahead=writes_ahead)
    for ms in durations_ms:
        alone.write()
        alone.time_ms += ms
        alone.settle()
    assert alone.replica.writes.group_commit.writes_at_once == at_once
    assert alone.replica.measurements.log_syncs.sum_ms == pytest.approx(sum(durations_ms))


def test_the_log_waits_while_the_memtable_is_too_large(start):
    alone = start()
    alone.begin_checkpoint(is_overloaded=True)
    assert not alone.write()
    alone.settle()
    assert alone.not_durable == 1
    alone.finish_checkpoint()
    alone.settle()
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
    alone = start(writes_ahead=False)
    alone.begin_checkpoint(is_overloaded=False)
    alone.finish_checkpoint()
    alone.checkpointer._retention.given_up = alone.replica.applied.index
    alone.write()
    alone.settle()
    assert alone.log.base == alone.tree.point
    assert alone.log.configuration == alone.replica.configuration != b""


def test_the_flush_mark_reaches_the_last_write_of_an_idle_replica(start, tmp_path):
    alone = start()
    for _ in range(2):
        alone.write()
        alone.settle()
        alone.time_ms += MARK_EVERY_MS
        alone.settle()
        ahead = alone.log._ahead
        assert read_mark(tmp_path / "log") == (ahead.cycle.number, ahead.count)


def test_a_mark_that_hangs_takes_only_one_writer(start):
    alone = start()
    alone.write()
    alone.settle()
    for _ in range(3):
        alone.time_ms += MARK_EVERY_MS
        alone.run_round([])
    assert len(alone.log_jobs) == 1
