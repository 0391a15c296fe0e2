"""Converting ZooKeeper's data to a coord backup keeps zxids and the kinds of znodes.

It also keeps the sessions that own ephemeral znodes.
"""

import io
from types import SimpleNamespace

import pytest

from coord.base.wire.numbers import OpCode
from coord.cli.data.importing import _algorithms
from coord.core.state.genesis import settings_of
from coord.core.state.record import OPEN_ACL, stat_of
from coord.core.state.sessions import SessionTable
from coord.core.state.tree import DataTree
from coord.server.zookeeper.backup import converted
from coord.server.zookeeper.export import state_in
from coord.server.zookeeper.snapshots import read_snapshot
from coord.server.zookeeper.transactions import DamagedFile, Header, LoggedTransaction
from coord.server.zookeeper.tree import TTL_OWNER, StoredZnode, scratch_tree
from tests.zookeeper.files import create, snapshot_of


@pytest.mark.parametrize(("logged", "mzxid", "pzxid"), [(50, 7, 8), (5, 50, 8), (5, 7, 50)])
def test_an_imported_state_goes_on_from_its_newest_zxid(tmp_path, logged, mzxid, pzxid):
    """The imported zxid must be the highest of the log's and of every znode's Stat.

    A fuzzy snapshot can be ahead of truncated logs, and fencing tokens must still increase.
    """
    with scratch_tree(tmp_path) as tree:
        tree.begin_as_new_server()
        tree.put(b"/a", StoredZnode(b"", OPEN_ACL, 1, mzxid, 0, 0, 0, 0, 0, 0, pzxid))
        tree.zxid = logged
        with converted(tree, tmp_path) as pieces:
            backup = io.BytesIO(b"".join(pieces))
    with state_in(backup, tmp_path, print) as store:
        assert DataTree(store).zxid == 50


def test_an_imported_state_permits_ttl_znodes_and_keeps_the_timeouts_of_owners(tmp_path):
    with scratch_tree(tmp_path) as tree:
        tree.begin_as_new_server()
        tree.open_session(77, 9000)
        for path, owner in ((b"/ephemeral", 77), (b"/ttl", TTL_OWNER | 5000)):
            tree.put(path, StoredZnode(b"", OPEN_ACL, 1, 1, 0, 0, 0, 0, 0, owner, 1))
        with converted(tree, tmp_path) as pieces:
            backup = io.BytesIO(b"".join(pieces))
    with state_in(backup, tmp_path, print) as store:
        assert settings_of(DataTree(store)).ttl_nodes
        assert SessionTable(DataTree(store))._timeouts_ms == {77: 9000}


def test_a_snapshot_replaces_the_one_that_was_read_before(tmp_path):
    path = tmp_path / "snapshot.0"
    with scratch_tree(tmp_path) as tree:
        path.write_bytes(snapshot_of(3, 4).replace(b"/1", b"/x"))
        with pytest.raises(DamagedFile, match="its checksum is wrong"):
            read_snapshot(tree, path, 0, lambda *_: None)
        path.write_bytes(snapshot_of(1, 4))
        read_snapshot(tree, path, 0, lambda *_: None)
        assert {each for each, _znode in tree.znodes()} == {b"/", b"/0", b"/zookeeper"}


def test_an_import_warns_of_hashes_that_no_password_fits(capsys, monkeypatch):
    monkeypatch.setattr("coord.cli.data.importing.hash_sizes", lambda _acl: {20})
    assert _algorithms(SimpleNamespace(acls=lambda: [b""]), ("SHA-256",)) == ("SHA-256",)
    assert "no password matches those entries" in capsys.readouterr().err


@pytest.mark.parametrize("server", [1, 128, 255])
@pytest.mark.parametrize("source", ["snapshot", "log"])
def test_the_session_of_any_server_is_not_taken_for_a_ttl(tmp_path, server, source):
    """ZooKeeper marks a TTL znode by an owner that starts with 0xFF and zeros.

    A session id of server 255 can look the same: after the server's id comes its host's uptime,
    which begins with zeros soon after a boot.
    """
    session = int.from_bytes((server << 56 | 60_000 << 16).to_bytes(8), signed=True)
    with scratch_tree(tmp_path) as tree:
        tree.begin_as_new_server()
        if source == "snapshot":
            tree.open_session(session, 9000)
            tree.put(b"/lock", StoredZnode(b"", OPEN_ACL, 1, 1, 0, 0, 0, 0, 0, session, 1))
        else:
            kind, body = create(b"/lock", is_ephemeral=True)
            tree.apply(LoggedTransaction(Header(session, 0, 1, 0, kind), body, 0))
        with converted(tree, tmp_path) as pieces:
            backup = io.BytesIO(b"".join(pieces))
        tree.apply(LoggedTransaction(Header(session, 0, 2, 0, OpCode.CLOSE_SESSION), b"", 0))
        assert not tree.has(b"/lock")
    with state_in(backup, tmp_path, print) as store:
        assert stat_of(store.get(b"/lock")).ephemeral_owner == session
        assert [*SessionTable(DataTree(store))._timeouts_ms] == [session]
        assert not settings_of(DataTree(store)).ttl_nodes
