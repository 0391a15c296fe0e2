"""ZooKeeper's transactions, replayed over a fuzzy snapshot."""

import pytest

from coord.base import jute
from coord.base.wire.numbers import OpCode
from coord.base.wire.records import Acl, Id
from coord.core.state.record import OPEN_ACL
from coord.server.storage.errors import StorageError
from coord.server.zookeeper.transactions import (
    CloseSession,
    Delete,
    Multi,
    OpenSession,
    Part,
    SetAcl,
    SetData,
)
from coord.server.zookeeper.tree import StoredZnode, scratch_tree, stored_acl
from tests.zookeeper.files import create, replayed, write_log


@pytest.fixture
def tree(tmp_path):
    with scratch_tree(tmp_path) as tree:
        tree.begin_as_new_server()
        yield tree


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
def test_a_closed_session_loses_its_own_znodes_and_those_that_the_record_names(
    tree, tmp_path, body, left
):
    owned = create(b"/owned", is_ephemeral=True)
    write_log(tmp_path, {1: owned, 2: create(b"/named"), 3: (OpCode.CLOSE_SESSION, body)})
    found = replayed(tree, tmp_path)
    assert ([*found], found[b"/"].pzxid) == (left, 3)


def test_a_full_disk_below_the_scratch_tree_is_an_error_of_storage(tmp_path):
    def fill(tree):
        tree._run("PRAGMA max_page_count = 1")
        tree.put_empty(b"/" + bytes(100_000))

    with pytest.raises(StorageError, match="full"), scratch_tree(tmp_path) as tree:
        fill(tree)
