"""ZooKeeper's transaction logs, replayed over a fuzzy snapshot."""

from zlib import adler32

import pytest

from coord import jute
from coord.wire.numbers import OpCode
from coord.zookeeper.folder import MissingFiles, follow_logs
from coord.zookeeper.snappy import _expanded
from coord.zookeeper.transactions import Create, DamagedFile, Delete, Header, Multi, Part
from coord.zookeeper.tree import scratch_tree

EPOCH = 1 << 32


@pytest.fixture
def tree(tmp_path):
    with scratch_tree(tmp_path) as tree:
        tree.begin_as_new_server()
        yield tree


def create(path, creates=1):
    return OpCode.CREATE, jute.encode(Create(path, b"", None, False, creates))


def write_log(folder, transactions):
    """Write {zxid: (kind, body)} as one file, and return its path."""
    data = b"ZKLG" + bytes(12)
    for zxid, (kind, body) in transactions.items():
        record = jute.encode(Header(1, 0, zxid, 0, kind)) + body
        data += adler32(record).to_bytes(8) + len(record).to_bytes(4) + record + b"B"
    path = folder / f"log.{min(transactions):x}"
    path.write_bytes(data + bytes(100))
    return path


def replayed(tree, folder):
    follow_logs(tree, folder, lambda *_: None)
    return {path: znode for path, znode in tree.znodes() if not path.startswith(b"/zookeeper")}


def test_replay_starts_inside_the_log_that_holds_the_snapshots_zxid(tree, tmp_path):
    write_log(tmp_path, {1: create(b"/a"), 2: create(b"/b")})
    tree.zxid = 1
    assert [*replayed(tree, tmp_path)] == [b"/", b"/b"]


def test_a_new_epoch_must_begin_with_its_first_transaction(tree, tmp_path):
    write_log(tmp_path, {1: create(b"/a"), EPOCH + 1: create(b"/b"), 2 * EPOCH + 2: create(b"/c")})
    with pytest.raises(MissingFiles, match="between 0x100000001 and 0x200000002"):
        replayed(tree, tmp_path)


def test_a_bad_record_is_a_torn_end_only_if_nothing_follows(tree, tmp_path):
    log = write_log(tmp_path, {1: create(b"/a"), 2: create(b"/b")})
    data = log.read_bytes()
    log.write_bytes(data.replace(b"/a", b"/?"))
    with pytest.raises(DamagedFile, match="from byte 16"):
        replayed(tree, tmp_path)
    log.write_bytes(data[: data.index(b"/b")] + bytes(100))
    assert [*replayed(tree, tmp_path)] == [b"/", b"/a"]


def test_a_parents_counter_only_rises(tree, tmp_path):
    write_log(tmp_path, {1: create(b"/a", creates=5), 2: create(b"/b", creates=3)})
    assert replayed(tree, tmp_path)[b"/"].creates == 5


def test_a_deletion_removes_what_the_snapshot_has_of_a_later_subtree(tree, tmp_path):
    for path in (b"/a", b"/a/b", b"/a/b/c", b"/a0", b"/a0/b"):
        tree.put_empty(path)
    write_log(tmp_path, {1: (OpCode.DELETE, jute.encode(Delete(b"/a")))})
    assert [*replayed(tree, tmp_path)] == [b"/", b"/a0", b"/a0/b"]


def test_a_failed_multi_changes_nothing(tree, tmp_path):
    parts = (Part(*create(b"/a")), Part(OpCode.ERROR, bytes(4)))
    write_log(tmp_path, {1: (OpCode.MULTI, jute.encode(Multi(parts)))})
    assert [*replayed(tree, tmp_path)] == [b"/"]


def test_a_snappy_reference_may_overlap_its_own_output():
    assert _expanded(b"\x07\x04ab\x12\x02\x00") == b"abababa"
