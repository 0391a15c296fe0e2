"""Which of ZooKeeper's transaction logs are read, in which order, and which are refused."""

from zlib import adler32

import pytest

from coord.base.wire.numbers import OpCode
from coord.server.zookeeper.folder import MissingFiles
from coord.server.zookeeper.transactions import DamagedFile
from coord.server.zookeeper.tree import scratch_tree
from tests.zookeeper.files import create, replayed, write_log

pytestmark = pytest.mark.short

EPOCH = 1 << 32


@pytest.fixture
def tree(tmp_path):
    with scratch_tree(tmp_path) as tree:
        tree.begin_as_new_server()
        yield tree


def test_replay_starts_inside_the_log_that_holds_the_snapshots_zxid(tree, tmp_path):
    (tmp_path / "log.0").write_bytes(b"damaged, and not needed")
    write_log(tmp_path, {1: create(b"/a"), 2: create(b"/b")})
    tree.zxid = 1
    assert [*replayed(tree, tmp_path)] == [b"/", b"/b"]


def test_logs_are_replayed_in_the_order_of_their_zxids_not_of_their_names(tree, tmp_path):
    for zxid in (0xF, 0x10):
        write_log(tmp_path, {zxid: create(b"/%x" % zxid)})
    tree.zxid = 0xE
    assert [*replayed(tree, tmp_path)] == [b"/", b"/10", b"/f"]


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
    log.write_bytes(data[: data.index(b"/a")] + bytes(3 << 20) + data[16:])
    with pytest.raises(DamagedFile, match="from byte 16"):
        replayed(tree, tmp_path)
    log.write_bytes(data[:24] + b"\x7f" + data[25:])  # the length points beyond the file
    with pytest.raises(DamagedFile, match="from byte 16"):
        replayed(tree, tmp_path)
    log.write_bytes(data[: data.index(b"/b")] + bytes(100))
    assert [*replayed(tree, tmp_path)] == [b"/", b"/a"]


def test_a_log_that_was_never_written_is_empty(tree, tmp_path):
    (tmp_path / "log.1").write_bytes(bytes(100))
    assert [*replayed(tree, tmp_path)] == [b"/"]


@pytest.mark.parametrize(
    ("data", "why"),
    [
        (b"ZKSN" + bytes(100), "is not a ZooKeeper log"),
        (b"ZKLG" + bytes(12) + adler32(b"x").to_bytes(8) + b"\0\0\0\1xB", "has no header"),
    ],
)
def test_a_file_that_is_no_log_is_refused(tree, tmp_path, data, why):
    (tmp_path / "log.1").write_bytes(data)
    with pytest.raises(DamagedFile, match=why):
        replayed(tree, tmp_path)


def test_a_transaction_that_cannot_be_read_is_named(tree, tmp_path):
    write_log(tmp_path, {1: (OpCode.CREATE, b"\0")})
    with pytest.raises(DamagedFile, match="a transaction, 0x1, that no ZooKeeper"):
        replayed(tree, tmp_path)
