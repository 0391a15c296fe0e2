"""Looks for state that finished work leaves in long-lived objects of storage and backups.

Each episode is a scenario that ends where it began. `tests.support.episodes` runs it twice, and
compares the object's fields with their values before, except those that the test exempts, such as
positions and caches.
"""

import os

import pytest

from coord.core.consensus.log import HardState, position_after
from coord.server.backups.backup_file import Backup
from coord.server.backups.followed_backup import FollowedWriter, GapError, stretches_in
from coord.server.backups.followed_scrub import READ_AGAIN_S, FollowedScrub
from coord.server.storage import snapshots, write_ahead
from coord.server.storage.checkpoint import CheckpointLimits
from coord.server.storage.errors import SnapshotError, TransferExpired
from coord.server.storage.log_file import LARGE_BYTES
from coord.server.storage.snapshots import IDLE_SECONDS_MAX, SnapshotReader
from tests.backups.followed import Followed
from tests.storage.samples import (
    begin_frames,
    everything,
    fill,
    flip_bit,
    flush_all,
    history,
    persist,
    snapshot_named,
)
from tests.storage.survivors import StoredReplica
from tests.support.episodes import twice

pytestmark = pytest.mark.costly

LOG_MOVES_ON = {
    **dict.fromkeys(("hard", "base", "last_index", "configuration"), "where the log stands"),
    "<running>": "the numbers of transactions",
    "written": "the flush mark",
    "cycle": "names the last transaction",
}
TREE_MOVES_ON = dict.fromkeys(
    ["TreeStore.<Checkpoint>", "TreeStore.point", "reusable_bytes"], "the last checkpoint"
)
TREE_CACHES = {"<RecordCache>": "bounded in bytes", "keys": "bounded in bytes"}


@pytest.fixture(autouse=True)
def no_descriptor_is_left():
    before = len(os.listdir("/dev/fd"))
    yield
    assert len(os.listdir("/dev/fd")) <= before


def appended(log, count, end=None):
    entries = history(count, after=end or log.hard.reach)
    return [persist(*entries, hard=HardState(1, 1, 0, 0, position_after(entries[-1])))]


def test_staged_frames_leave_nothing_once_a_transaction_has_taken_them_over(open_log):
    def fill_the_file(log):
        end = log.hard.reach
        staged = 0
        while log.stage(persists := appended(log, 2, end)):
            end = persists[0].hard.reach
            staged = staged + 1
        for _ in range(staged):
            log.commit()
        log.finish()
        shown = log.read(end.index - 2 * staged + 1, end.index, 1 << 20)
        log.write([persist(truncate_after=end.index)], end.index, os.urandom(LARGE_BYTES + 1))
        return staged, len(shown), log.base == end

    log = open_log()
    begin_frames(log)
    assert twice(log, fill_the_file, may_differ=LOG_MOVES_ON) == (
        write_ahead.UNDER_WAY_MAX,
        8,
        True,
    )


def test_a_repair_leaves_no_hidden_entry(open_log, tmp_path):
    def damage_and_repair(log):
        start = log.hard.reach
        persists = appended(log, 4)
        log.write(persists)
        flip_bit(tmp_path / "log", b"entries", (start.index + 2).to_bytes(8, "big"), 20)
        damaged = log.find_damage(start)
        log.write([persist(*persists[0].entries[1:])])
        return damaged - start.index, log.find_damage(start), log.last_index - start.index

    assert twice(open_log(), damage_and_repair, may_differ=LOG_MOVES_ON) == (2, None, 4)


@pytest.mark.parametrize("pages", [0, 4000], ids=["with a journal", "without"])
def test_a_checkpoint_leaves_no_change_in_memory(open_tree, pages):
    def change_and_undo(tree):
        view = tree._view
        listing = tree.listing(b"/")
        absent = [b"/parent1/new%d" % n for n in range(3)]
        assert not any(map(tree.get, absent))
        for path in absent:
            tree.add(path, b"new")
        flush_all(tree, tree.point.index + 1)
        found = [tree.get(path) for path in absent]
        for path in absent:
            tree.delete(path)
        listing.close()
        flush_all(tree, tree.point.index + 1)
        return found, view._holders

    tree = open_tree(limits=CheckpointLimits(pages=pages))
    fill(tree, 30)
    flush_all(tree, 1)
    found = twice(tree, change_and_undo, may_differ=TREE_MOVES_ON, may_grow=TREE_CACHES)
    assert found == (3 * [b"new"], 0)


def test_a_transfer_or_a_backup_gives_its_view_back_however_it_ends(tmp_path):
    def export(tree):
        clock = iter((0, IDLE_SECONDS_MAX + 1))
        with pytest.raises(TransferExpired):
            next(SnapshotReader.begin(tree, clock=clock.__next__))
        for reader in (SnapshotReader.begin(tree), Backup.begin(tree, 0)):
            next(reader)
            reader.close()
            reader.close()
        assert Backup.begin(tree, 0, least_index=99) is None
        return list(SnapshotReader.begin(tree)), list(Backup.begin(tree, 0))

    replica = StoredReplica(tmp_path)
    replica.run("create /a x")
    replica.flush()
    twice(replica.storage.tree, export)
    replica.storage.close()


def test_a_snapshot_that_restarts_replaces_a_distrusted_tree(start, open_tree, monkeypatch):
    def fetch_again(storage):
        storage.distrust_tree("it differs")
        flush_all(source, source.point.index + 1)
        chunks = list(SnapshotReader.begin(source))
        name, writer = storage.begin_import()
        writer.feed(chunks[0])
        with pytest.raises(SnapshotError):
            writer.feed(chunks[2])
        writer.abort()
        storage.discard(name)
        name, writer = storage.begin_import()
        for chunk in chunks:
            writer.feed(chunk)
        storage.log.write([persist(snapshot=snapshot_named(name, writer.finish().position))])
        storage.install()
        return storage.log.distrust, storage.folder.trees() == [name], everything(storage.tree)

    monkeypatch.setattr(snapshots, "CHUNK_BYTES", 500)
    source = open_tree()
    fill(source, 30)
    found = twice(start(), fetch_again, may_differ=LOG_MOVES_ON, may_grow={"tree": "another one"})
    assert found == ("", True, everything(source))


@pytest.fixture
def followed(tmp_path):
    followed = Followed(tmp_path)
    followed.replica.run("create /a 0")
    followed.back_up()
    followed.writer.go_on_after_newest()
    yield followed
    followed.writer.close()
    followed.replica.storage.close()


def test_a_follower_bridges_a_gap_and_keeps_one_backup(followed):
    def miss_entries(backup_writer: FollowedWriter):
        followed.replica.run("set /a 1")
        followed.add_log()
        followed.replica.run("set /a 2; set /a 3")
        with pytest.raises(GapError):
            backup_writer.append(0, followed.new_entries[1:])
        followed.back_up()
        backup_writer.go_on_after_newest()
        backup_writer.keep(1)
        return len([*backup_writer.folder.iterdir()]), [
            x.loss for x in stretches_in(backup_writer.folder)
        ]

    moving = {"position": "the last entry", "newest": "the last backup"}
    assert twice(followed.writer, miss_entries, may_differ=moving) == (4, [None])


def test_a_scrub_forgets_removed_files_and_their_damage(followed):
    def damage_and_replace(scrub):
        [backup] = followed.writer.folder.glob("*.backup")
        backup.write_bytes(backup.read_bytes()[:-1])
        found = [len(scrub.reread(next(clock))) for _ in range(2)]
        followed.back_up()
        followed.writer.keep(1)
        return found, scrub.reread(next(clock))

    clock = (READ_AGAIN_S * n for n in range(9))
    scrub = FollowedScrub(followed.writer.folder)
    scrub.reread(next(clock))
    found = twice(scrub, damage_and_replace, may_differ={"FollowedScrub.<dict>": "other files"})
    assert found == ([1, 0], [])
