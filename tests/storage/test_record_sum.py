"""A tree that has outdated records with valid checksums, because the disk has dropped a write.

The records' checksums then no longer add up to the tree's digest. The tests check that coord
detects this, and what a start, a snapshot transfer and a rescue do with such a tree. A start keeps
it. But if the outdated page belongs to another LMDB database, the tree counts as damaged.
"""

import io
import shutil
from contextlib import closing
from math import inf

import pytest

from coord.cli.data.rescue import rescue
from coord.core.operations.machine import StateMachine
from coord.core.replica.peers.snapshot_transfers import TransferBrokenError
from coord.core.state.store import SumCheck
from coord.core.state.ttl_and_containers import reapable
from coord.server.backups.backup_file import read
from coord.server.backups.catch_up import finish_checkpoint
from coord.server.backups.offline import stopped_backup
from coord.server.backups.restore import Rescue
from coord.server.driver.disk.tree_transfers import TreeExport
from coord.server.storage.checkpoint import CheckpointLimits
from coord.server.storage.lmdb_pages import PageChecker, meta_pages
from coord.server.storage.snapshots import SnapshotReader
from coord.server.storage.tree import TreeStore
from coord.server.storage.tree_file import DATABASES
from tests.cli.others import others_say, run
from tests.storage.survivors import ALL_KINDS, StoredReplica, StoredShell, outdate

LONG = "/" + "n" * 600


@pytest.fixture
def replica(tmp_path):
    made = StoredReplica(tmp_path / "data")
    made.run(ALL_KINDS.replace("\n", ";").strip(";") + f"; create /db new; create {LONG} x")
    made.flush()
    yield made
    made.storage.close()


@pytest.fixture
def stale(replica):
    outdate(replica.storage.tree, b"/db")
    replica.storage.close()
    return replica.storage.folder.path


def verdicts(path):
    """Check whether a tree's records add up to its digest; return the set of `SumCheck` results.

    A copy of the tree is checked twice: once in one go, and once in slices.
    """
    copy, found = shutil.copytree(path, path.with_name(".copy"), dirs_exist_ok=True), set()
    for checked_bytes_max in (1 << 30, 0):
        with closing(TreeStore.open(copy, checked_bytes_max=checked_bytes_max)) as tree:
            tree.put(b"/meanwhile", b"applied during the scrub")
            while tree.scrub(0):
                assert tree.sum_check() is SumCheck.PENDING
            found.add(tree.sum_check())
    return found


def test_a_block_whose_write_was_dropped_is_found(replica):
    file = replica.storage.folder.path / "tree.1/data.mdb"
    for turn in range(20):
        old = file.read_bytes()
        replica.run(f"set /db release-{turn:02}")
        replica.flush()
        new = file.read_bytes()
        at = new.index(b"release-%02d" % turn) // 4096 * 4096
        if b"release-" in old[at : at + 4096]:
            break
    replica.storage.close()
    assert verdicts(file.parent) == {SumCheck.RIGHT}
    file.write_bytes(new[:at] + old[at : at + 4096] + new[at + 4096 :])
    assert verdicts(file.parent) == {SumCheck.WRONG}


@pytest.mark.parametrize("expected", [SumCheck.RIGHT, SumCheck.WRONG])
@pytest.mark.parametrize(("pages", "commits"), [(0, 10), (4000, 2)], ids=["journal", "direct"])
def test_a_crash_at_any_step_of_a_checkpoint_changes_no_verdict(replica, expected, pages, commits):
    tree = replica.storage.tree
    if expected is SumCheck.WRONG:
        outdate(tree, b"/db")
    tree._limits = CheckpointLimits(pages=pages, records=1, step_bytes=200, piece_bytes=100, turn=1)
    replica.run(f"set /db x; set {LONG} y; delete /mine; create:1 /app/more x; delete /box/in")
    writer = tree.freeze(replica.server.machine.point, tree.configuration)
    while not writer.is_done:
        writer.commit()
        commits -= 1
        assert verdicts(tree.file.environment.path) == {expected}
        writer.fill(inf)
    assert commits <= 0


@pytest.mark.parametrize("has_peers", [False, True])
def test_a_start_keeps_a_stale_tree(stale, start, has_peers):
    storage = start(may_lack_tree=has_peers)
    assert (storage.lacks_tree, storage.tree.sum_check()) == (False, SumCheck.WRONG)


def test_a_transfer_that_finds_the_tree_stale_does_not_complete(replica):
    def send():
        with closing(TreeExport(SnapshotReader.begin(tree), print)) as export:
            return list(iter(export.next_chunk, None))

    tree = replica.storage.tree
    count = len(send())
    outdate(tree, b"/db")
    assert tree.sum_check() is SumCheck.RIGHT
    with pytest.raises(TransferBrokenError):
        send()
    assert tree.sum_check() is SumCheck.WRONG
    assert len(send()) == count, "a leader that knows may have no better tree to offer"


def test_a_rescue_accepts_a_stale_tree_with_a_warning(stale, start, monkeypatch):
    others_say(monkeypatch, rescue, None)
    done = run(rescue, "--yes", stale)
    assert (done.exit_code, "Warning: this tree is stale" in done.output) == (0, True)
    tree = start().tree
    finish_checkpoint(tree)
    assert tree.sum_check() is SumCheck.RIGHT
    assert StoredShell(StateMachine(tree)).run("get /db") == "old"


def test_a_stale_tree_without_its_log_can_still_be_saved(stale):
    shutil.rmtree(stale / "log")
    said = []
    with stopped_backup(stale, said.append) as pieces:
        *_, (reading, _nodes, _rows) = read(io.BytesIO(b"".join(pieces)))
    assert reading.is_complete
    assert "this tree is stale" in said[-1]
    assert verdicts(stale / "tree.1") == {SumCheck.WRONG}


@pytest.mark.parametrize("last", ["set /l y", "close", "create:1 /l/k06 x"])
@pytest.mark.parametrize("mark", [b"held-%02d", b"/l/k%02d"], ids=["znodes", "index"])
def test_a_stale_block_of_locks_is_rescued_and_leaves_no_holder(tmp_path, start, mark, last):
    replica, file = StoredReplica(tmp_path / "data"), tmp_path / "data/tree.1/data.mdb"
    replica.run("create /l x; create:1 /l/k00 held-00; ttl:5 /t00 60000 x")
    for turn in range(1, 10):
        old = file.read_bytes()
        replica.run(f"delete /l/k{turn - 1:02}; create:1 /l/k{turn:02} held-{turn:02}")
        replica.run(f"delete /t{turn - 1:02}; ttl:5 /t{turn:02} 60000 x")
        replica.flush()
    replica.run(last)
    replica.storage.close()
    new = file.read_bytes()
    at = new.index(mark % 9) // 4096 * 4096
    file.write_bytes(new[:at] + old[at : at + 4096] + new[at + 4096 :])
    with closing(TreeStore.open(file.parent)) as tree:
        assert (tree.sum_check(), reapable(tree, 1 << 60, 10)) == (SumCheck.WRONG, [])
    with closing(Rescue(tmp_path / "data")) as found:
        found.carry_out()
    tree = start().tree
    assert (tree.sum_check(), tree.children(b"/l")) == (SumCheck.RIGHT, [])
    assert (StateMachine(tree).ephemeral_count, len(reapable(tree, 1 << 60, 10))) == (0, 1)


def test_a_stale_block_of_another_database_is_damage_that_peers_repair(replica, start):
    replica.storage.close()
    file = replica.storage.folder.path / "tree.1/data.mdb"
    data = bytearray(file.read_bytes())
    trees = PageChecker(bytes(data), meta_pages(data)[1]).trees(DATABASES)
    nodes, state = (trees[name].root * 4096 for name in (b"nodes", b"state"))
    data[nodes + 8 : nodes + 4096] = data[state + 8 : state + 4096]  # all but the page's number
    file.write_bytes(data)
    assert start(may_lack_tree=True).lacks_tree
