"""The state machine behaves the same on the real tree as on dicts.

Further tests check how far checkpoints grow the tree's file on a nearly full disk.

To run more seeds, set TREE_SEEDS to their number.
"""

import os
import random
import shutil
from contextlib import closing

import pytest

from coord.core.replica.disk_reserve import MIB, Space
from coord.core.state.store import Table
from coord.server.storage.checkpoint import CHECKPOINT_LIMITS, CheckpointLimits
from coord.server.storage.snapshots import SnapshotReader, SnapshotWriter
from coord.server.storage.tree import TreeStore
from coord.server.storage.tree_file import STATE_ROW
from tests.storage.samples import everything
from tests.storage.twins import STEP_MS, Twins, create, delete, multi, set_data
from tests.support import frames

SEEDS = int(os.environ.get("TREE_SEEDS", "4"))
JOURNALED = CheckpointLimits(pages=12, records=3, step_bytes=30_000, run=8, turn=1)
NAMES = ("a", "b", "long" * 150)
NEARLY_FULL = Space(total_bytes=32 * MIB, free_bytes=2 * MIB, reusable_bytes=0, unflushed_bytes=0)
"""A disk with half of its reserve free, which the manual says is enough for deletes."""
LAST_ROOM = Space(32 * MIB, 4 * MIB // 7, 0, 0)
AT_THE_RESERVE = Space(32 * MIB, 4 * MIB - 4096, 0, unflushed_bytes=MIB)
ROOMY = Space(1 << 40, 1 << 40, 0, 0)


@pytest.fixture(params=range(SEEDS))
def chance(request):
    return random.Random(f"{request.config.option.seed} {request.param}")


def next_checkpoint(tree):
    """Return what the next checkpoint would write, without the rows that every entry changes."""
    changes = tree._active.records.items()
    return {key: value for key, value in changes if key != STATE_ROW and key[0] != Table.ORIGINS}


class RandomRun:
    """A random mix of requests, checkpoint steps, restarts and long-lived readers on a tree.

    It compares the real tree with a model that keeps its state in dicts.
    """

    def __init__(self, twins, chance, scratch):
        self.twins, self.chance, self.scratch = twins, chance, scratch
        self.real, self.model = twins.real, twins.model.machine.store
        self.readers = []
        self.states = {}
        """The model's state after each entry at which a checkpoint may have begun."""

    def play(self, count):
        weights = {
            self.write: 20, self.fail: 20, self.end_session: 2, self.read: 10, self.checkpoint: 30,
            self.open_reader: 10, self.finish_reader: 10, self.restart: 2, self.twins.compare: 3,
        }  # fmt: skip
        for step in self.chance.choices([*weights], [*weights.values()], k=count):
            step()
        self.restart()

    def path(self):
        return "/" + "/".join(self.chance.choices(NAMES, k=self.chance.randint(1, 3)))

    def parts(self):
        """Yield random writes for a multi, which all succeed if they run in this order."""
        chance = self.chance
        there = {"", *(path.decode() for path in everything(self.model)[0])}
        for _ in range(chance.choice((1, 4, 20))):
            path, data = self.path(), chance.randbytes(chance.choice((0, 10, 3000, 20_000)))
            while (parent := path.rpartition("/")[0]) not in there:
                path = parent
            if path not in there:
                there.add(path)
                special = frames.EPHEMERAL if path.count("/") == 3 else frames.CONTAINER
                yield create(path, data, chance.choice((frames.PERSISTENT, special)))
            elif chance.random() < 0.4 or any(each.startswith(f"{path}/") for each in there):
                yield set_data(path, data)
            else:
                there.remove(path)
                yield delete(path)

    def write(self):
        results = frames.read_multi(self.twins.ask(multi(self.parts())))
        assert not any(error for _, error, _ in results)

    def fail(self):
        before = next_checkpoint(self.real.tree)
        self.twins.ask(multi([*self.parts(), delete("/missing")]))
        added = next_checkpoint(self.real.tree).items() - before.items()
        assert not len(added), "a failed multi adds records to the next checkpoint"

    def end_session(self):
        self.twins.ask((frames.CLOSE_SESSION, b""))
        self.twins.connect()

    def read(self):
        tree, path = self.real.tree, self.path().encode()
        names = sorted(self.model.children(path))
        assert (tree.get(path), sorted(tree.children(path))) == (self.model.get(path), names)
        assert sorted(tree.cached_children(path, len(names)) or names) == names

    def checkpoint(self):
        self.states[self.real.n] = everything(self.model)
        self.real.disk_reserve.measured(self.chance.choice((NEARLY_FULL, ROOMY)))
        self.real.checkpoint(self.chance.choice((1, 5, 20, 60)))

    def restart(self):
        while self.readers:
            self.finish_reader()
        self.real.close()
        self.real.start()
        self.twins.compare()

    def open_reader(self):
        """Open listings or a snapshot of the tree, and leave them open.

        A reader is a generator. When `finish_reader` resumes it, it checks what it sees: listings
        must show the state at their opening, and a snapshot that of the checkpoint it was made of.
        """
        reader = self.chance.choice((self.listings, self.snapshot))()
        next(reader, None)
        self.readers.append(reader)

    def finish_reader(self):
        if self.readers:
            next(self.readers.pop(self.chance.randrange(len(self.readers))), None)

    def listings(self):
        tree, path = self.real.tree, f"/{self.chance.choice(NAMES)}".encode()
        (nodes, rows), names = everything(self.model), sorted(self.model.children(path))
        with (
            closing(tree.listing(path)) as children,
            closing(tree.row_listing(Table.EPHEMERALS, b"")) as ephemerals,
            closing(tree.moment()) as moment,
            closing(tree.subtree(path)) as walk,
        ):
            first_names, top = children.take(1), next(walk)
            yield
            assert sorted(first_names + children.take(99)) == names
            assert set(ephemerals.take(99)) == {value for _, value in rows[Table.EPHEMERALS]}
            assert {each: moment.get(each) for each in nodes} == nodes
            below = [record for each, record in nodes.items() if each.startswith(path)]
            assert sorted(filter(None, [top, *walk])) == sorted(below)

    def snapshot(self):
        if (reader := SnapshotReader.begin(self.real.tree, 1)) is None:
            return
        yield
        target = SnapshotWriter(self.scratch)
        for chunk in reader:
            target.feed(chunk)
        target.finish()
        with closing(TreeStore.open(self.scratch)) as received:
            assert everything(received) == self.states[received.point.index]
        shutil.rmtree(self.scratch)


def test_both_machines_agree_and_a_failed_multi_adds_nothing_to_a_checkpoint(tmp_path, chance):
    limits = chance.choice((JOURNALED, JOURNALED, JOURNALED, CHECKPOINT_LIMITS))
    cache_bytes = chance.choice((2000, MIB))
    with closing(Twins(tmp_path / "tree.1", limits=limits, cache_bytes=cache_bytes)) as twins:
        if chance.random() < 0.5:
            twins.ask(create("/zookeeper/quota/a"))
            twins.ask(create("/zookeeper/quota/a/zookeeper_limits", b"count=99,bytes=-1"))
            twins.ask(create("/zookeeper/quota/a/zookeeper_stats", b"count=0,bytes=0"))
        RandomRun(twins, chance, tmp_path / "tree.2").play(300)


def test_scattered_deletes_fit_into_half_of_the_reserve(tmp_path, chance):
    paths = [f"/{number:05}" for number in range(4000)]
    value = bytes(chance.randint(900, 1800))
    with closing(Twins(tmp_path / "tree.1")) as twins:
        real = twins.real
        for first in range(0, len(paths), 500):
            twins.ask(multi(create(path, value) for path in paths[first : first + 500]))
            real.checkpoint()
        before = real.file_bytes
        real.disk_reserve.measured(NEARLY_FULL)
        twins.ask(multi(map(delete, chance.sample(paths, chance.randint(1200, 2400)))))
        real.checkpoint(chance.randrange(60))
        if chance.random() < 0.5:
            real.close()
            real.start()
        while real.tree.unflushed_bytes:
            # Like a queue's consumers, which list it all the time.
            with closing(real.tree.listing(b"/")):
                real.checkpoint(90)
        assert real.file_bytes - before < NEARLY_FULL.free_bytes
        twins.compare()


def test_saving_room_does_not_write_a_few_large_records_twice(tmp_path):
    with closing(Twins(tmp_path / "tree.1")) as twins:
        twins.real.disk_reserve.measured(NEARLY_FULL)
        for name in "abc":
            twins.ask(create(f"/{name}", bytes(500_000)))
        twins.real.checkpoint()
        assert twins.real.file_bytes < NEARLY_FULL.free_bytes


@pytest.mark.parametrize(
    ("grows_in", "grown_bytes", "space", "open_reader", "waits"),
    [
        (NEARLY_FULL, 600_000, NEARLY_FULL, TreeStore.moment, True),
        (NEARLY_FULL, 600_000, NEARLY_FULL, SnapshotReader.begin, False),
        (NEARLY_FULL, 100_000, NEARLY_FULL, TreeStore.moment, False),
        (LAST_ROOM, 100_000, LAST_ROOM, TreeStore.moment, True),
        (AT_THE_RESERVE, 600_000, AT_THE_RESERVE, TreeStore.moment, False),
        (NEARLY_FULL, 600_000, ROOMY, TreeStore.moment, False),
        (ROOMY, 600_000, NEARLY_FULL, TreeStore.moment, False),
    ],
)
def test_only_a_file_that_grows_into_the_reserve_waits_for_listings_and_for_at_most_10_s(
    tmp_path, grows_in, grown_bytes, space, open_reader, waits
):
    with closing(Twins(tmp_path / "tree.1")) as twins, closing(open_reader(twins.real.tree)):
        real = twins.real
        real.disk_reserve.measured(grows_in)
        twins.ask(create("/large", bytes(grown_bytes)))
        real.checkpoint()
        real.disk_reserve.measured(space)
        twins.ask(create("/a"))
        real.checkpoint(9000 // STEP_MS)
        assert bool(real.tree.unflushed_bytes) == waits
        real.checkpoint(4000 // STEP_MS)
        assert not real.tree.unflushed_bytes
