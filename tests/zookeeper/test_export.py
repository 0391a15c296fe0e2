"""Exporting a coord backup as a ZooKeeper snapshot: what each znode becomes, and progress."""

import io

import pytest

from coord.core.state.record import OPEN_ACL, creates_of, stat_of
from coord.core.state.tree import DataTree
from coord.server.zookeeper.backup import converted, record_of
from coord.server.zookeeper.export import _stored, state_in, write_snapshot
from coord.server.zookeeper.snapshots import STORED_STAT, read_snapshot
from coord.server.zookeeper.tree import CONTAINER_OWNER, TTL_OWNER, StoredZnode, scratch_tree
from tests.zookeeper.files import snapshot_of


@pytest.mark.parametrize("owner", [0, CONTAINER_OWNER, TTL_OWNER | 5000])
@pytest.mark.parametrize(("data", "length"), [(None, -1), (b"", 0), (b"ab", 2)])
@pytest.mark.parametrize("creates", [7, -(1 << 31)])
def test_a_znode_is_exported_as_it_was_imported(owner, data, length, creates):
    stat = (1, 2, 3, 4, 5, creates, 6, owner, 8)
    record = record_of(b"/a", StoredZnode(data, OPEN_ACL, *stat))
    assert (stat_of(record).ephemeral_owner, creates_of(record)) == (0, abs(creates))
    expected = length.to_bytes(4, signed=True) + (data or b"") + STORED_STAT.pack(9, *stat)
    assert _stored(b"/a", record, {OPEN_ACL: 9}) == expected


@pytest.mark.parametrize(
    ("data", "version", "owner"),
    [(b"set", 1, 0), (b"given", 0, CONTAINER_OWNER), (b"", 2, CONTAINER_OWNER)],
)
def test_export_makes_a_container_persistent_only_if_it_holds_data_set_after_creation(
    tmp_path, data, version, owner
):
    path = tmp_path / "snapshot.0"
    path.write_bytes(snapshot_of(1, 1))
    with scratch_tree(tmp_path) as tree:
        read_snapshot(tree, path, 0, print)
        with converted(tree, tmp_path) as pieces:
            backup = io.BytesIO(b"".join(pieces))
        with state_in(backup, tmp_path, print) as store, path.open("wb") as file:
            (name,) = (each for each, _ in tree.znodes() if each[:2] not in (b"/", b"/z"))
            container = StoredZnode(data, OPEN_ACL, 1, 1, 1, 1, version, 1, 0, CONTAINER_OWNER, 1)
            DataTree(store).place(name, record_of(name, container))
            write_snapshot(file, store, print)
        read_snapshot(tree, path, 0, print)
        exported = dict(tree.znodes())[name]
    assert (exported.data, exported.owner) == (data, owner)


def test_an_exported_snapshot_is_whole_and_both_directions_report_progress(tmp_path, monkeypatch):
    monkeypatch.setattr("coord.server.zookeeper.export._TOLD_EVERY", 3)
    monkeypatch.setattr("coord.server.zookeeper.snapshots._TOLD_EVERY", 3)
    path = tmp_path / "snapshot.0"
    written = []
    read = []
    path.write_bytes(snapshot_of(3, 40))
    with scratch_tree(tmp_path) as tree:
        read_snapshot(tree, path, 0, lambda *told: read.append(told))
        assert read == [(path.stat().st_size,) * 2]
        with converted(tree, tmp_path) as pieces:
            backup = io.BytesIO(b"".join(pieces))
        with state_in(backup, tmp_path, print) as store, path.open("wb") as file:
            assert write_snapshot(file, store, lambda *told: written.append(told)) == (6, 40)
        read_snapshot(tree, path, 0, print)
        assert [len(znode.data) for _path, znode in tree.znodes()] == [40] * 5 + [0]
    assert written == [(3, 6), (6, 6)]
