"""ZooKeeper's transaction logs, replayed over a fuzzy snapshot."""

from zlib import adler32

import pytest

from coord import jute
from coord.state.record import OPEN_ACL
from coord.storage.errors import StorageError
from coord.wire.numbers import OpCode
from coord.wire.records import Acl, Id
from coord.zookeeper.folder import MissingFiles, follow_logs
from coord.zookeeper.snappy import _expanded
from coord.zookeeper.transactions import (
    CloseSession,
    Create,
    DamagedFile,
    Delete,
    Header,
    Multi,
    OpenSession,
    Part,
    SetAcl,
    SetData,
)
from coord.zookeeper.tree import StoredZnode, scratch_tree, stored_acl

EPOCH = 1 << 32


@pytest.fixture
def tree(tmp_path):
    with scratch_tree(tmp_path) as tree:
        tree.begin_as_new_server()
        yield tree


def create(path, creates=1, *, is_ephemeral=False):
    return OpCode.CREATE, jute.encode(Create(path, b"", None, is_ephemeral, creates))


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


def test_a_parents_counter_only_rises(tree, tmp_path):
    write_log(tmp_path, {1: create(b"/a", creates=5), 2: create(b"/b", creates=3)})
    assert replayed(tree, tmp_path)[b"/"].creates == 5


@pytest.mark.parametrize(
    ("change", "left"),
    [
        ((OpCode.DELETE, jute.encode(Delete(b"/a"))), ()),
        ((OpCode.DELETE_CONTAINER, jute.encode(Delete(b"/a"))), ()),
        (create(b"/a"), (b"/a",)),
    ],
    ids=["delete", "container", "create"],
)
def test_a_replay_removes_what_the_snapshot_has_of_a_later_subtree(tree, tmp_path, change, left):
    siblings = (b"/a-", b"/a-/b", b"/a0", b"/a0/b")  # they sort right before and after /a/
    for path in (b"/a", b"/a/b", b"/a/b/c", *siblings):
        tree.put_empty(path)
    write_log(tmp_path, {1: change})
    assert {*replayed(tree, tmp_path)} == {b"/", *left, *siblings}


def test_a_replayed_delete_leaves_a_later_pzxid_and_a_negative_counter(tree, tmp_path):
    tree.put(
        b"/", StoredZnode(b"", OPEN_ACL, 0, 0, 0, 0, 0, creates=-5, aversion=0, owner=0, pzxid=9)
    )
    write_log(tmp_path, {1: (OpCode.DELETE, jute.encode(Delete(b"/a")))})
    root = replayed(tree, tmp_path)[b"/"]
    assert (root.creates, root.pzxid) == (-5, 9)


def test_a_logged_session_has_its_timeout_and_a_null_acl_is_the_open_one(tree, tmp_path):
    opened = OpCode.CREATE_SESSION, jute.encode(OpenSession(7000))
    write_log(tmp_path, {1: opened, 2: create(b"/a", is_ephemeral=True)})
    assert (replayed(tree, tmp_path)[b"/a"].acl, [*tree.owners()]) == (OPEN_ACL, [(1, 7000)])


def test_a_failed_multi_changes_nothing(tree, tmp_path):
    parts = (Part(*create(b"/a")), Part(OpCode.ERROR, bytes(4)))
    write_log(tmp_path, {1: (OpCode.MULTI, jute.encode(Multi(parts)))})
    assert [*replayed(tree, tmp_path)] == [b"/"]


def test_a_snappy_reference_may_overlap_its_own_output():
    assert _expanded(b"\x07\x04ab\x12\x02\x00") == b"abababa"


@pytest.mark.parametrize("reference", [b"\x01\x04", b"\x0e\x04\0", b"\x0f\x04\0\0\0"])
def test_a_snappy_reference_has_its_distance_in_one_two_or_four_bytes(reference):
    assert _expanded(b"\x09\x0cabcd" + reference + b"\0y") == b"abcdabcdy"


def test_a_short_snappy_reference_has_the_high_bits_of_its_distance_in_its_tag():
    literal = b"abcd" + bytes(256)
    assert _expanded(b"\x88\x02\xf4\x03\x01" + literal + b"\x21\x04") == literal + b"abcd"


@pytest.mark.parametrize(("size", "told"), [(60, b"\xec"), (61, b"\xf0<"), (300, b"\xf4\x2b\x01")])
def test_a_long_snappy_literal_has_its_size_in_further_bytes(size, told):
    length = bytes([(size + 1) & 0x7F | 0x80, (size + 1) >> 7])
    assert _expanded(length + told + b"x" * size + b"\0y") == b"x" * size + b"y"


@pytest.mark.parametrize(
    ("block", "why"),
    [
        (b"\x03\x04ab", "expands to 2 bytes, but its header says 3"),
        (b"\x07\x04ab\x12\x03\x00", "refers to data before its start"),
        (b"\x07\x04ab\x12\x00\x00", "refers to data before its start"),
        (b"\x80" * 5 + b"\0", "a valid length"),
    ],
)
def test_a_damaged_snappy_block_is_refused(block, why):
    with pytest.raises(ValueError, match=why):
        _expanded(block)


def test_each_part_of_a_multi_is_replayed_with_the_versions_that_it_carries(tree, tmp_path):
    acl = (Acl(1, Id("ip", "10.0.0.1")),)
    parts = (
        Part(*create(b"/a")),
        Part(OpCode.CHECK, b""),
        Part(OpCode.SET_DATA, jute.encode(SetData(b"/a", b"new", 4))),
    )
    set_acl = OpCode.SET_ACL, jute.encode(SetAcl(b"/a", acl, 7))
    write_log(tmp_path, {1: (OpCode.MULTI, jute.encode(Multi(parts))), 2: set_acl})
    found = replayed(tree, tmp_path)[b"/a"]
    assert (found.data, found.version, found.mzxid) == (b"new", 4, 1)
    assert (found.acl, found.aversion) == (stored_acl(acl), 7)


def test_a_create_below_a_znode_that_the_snapshot_has_lost_already_is_skipped(tree, tmp_path):
    write_log(tmp_path, {1: create(b"/gone/a")})
    assert [*replayed(tree, tmp_path)] == [b"/"]


@pytest.mark.parametrize(
    ("body", "left"), [(b"", [b"/", b"/named"]), (jute.encode(CloseSession((b"/named",))), [b"/"])]
)
def test_a_session_ends_with_what_it_owns_and_what_a_newer_server_names(tree, tmp_path, body, left):
    owned = create(b"/owned", is_ephemeral=True)
    write_log(tmp_path, {1: owned, 2: create(b"/named"), 3: (OpCode.CLOSE_SESSION, body)})
    found = replayed(tree, tmp_path)
    assert ([*found], found[b"/"].pzxid) == (left, 3)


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


def test_a_full_disk_below_the_scratch_tree_is_an_error_of_storage(tmp_path):
    def fill(tree):
        tree._run("PRAGMA max_page_count = 1")
        tree.put_empty(b"/" + bytes(100_000))

    with pytest.raises(StorageError, match="full"), scratch_tree(tmp_path) as tree:
        fill(tree)
