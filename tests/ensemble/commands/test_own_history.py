"""A replica with `history = true` answers `coord history` by itself."""

import json
import os

import pytest

from coord import client
from coord.client import Acl, Id, Permission
from coord.state.permissions import digest_id
from tests.support.commands import coord_here
from tests.support.servers import CoordEnsemble

BYTES_MAX = 4 << 20
ONLY_ANN = [Acl(Permission.ALL, Id("digest", digest_id(b"ann:secret")))]


class OneKeeper(CoordEnsemble):
    def settings(self, replica):
        own = {"history": replica == 2, "history_bytes_max": BYTES_MAX}
        return super().settings(replica) | own


@pytest.fixture(scope="module")
def servers(tmp_path_factory):
    with OneKeeper(tmp_path_factory.mktemp("history"), 2) as running:
        yield running


@pytest.fixture
def zk(servers):
    with client.blocking.connect(servers.hosts, auth=[("digest", "ann:secret")]) as connected:
        yield connected


def history(hosts, words):
    return coord_here("history", *words.split(), "--hosts", hosts)


def listed(hosts, words):
    done = history(hosts, f"{words} --json")
    assert done.returncode == 0, done.stderr
    lines = map(json.loads, done.stdout.splitlines())
    return [(each["path"], each.get("data")) for each in lines if each["action"] != "gap"]


def test_a_release_is_listed_and_undone_whole_also_after_a_restart(servers, zk):
    jail = f"{servers.hosts}/jail"
    zk.create("/jail")
    with zk.transaction() as first:
        for path in ("app", "app/a", "app/old", "app/old/b"):
            first.create(f"/jail/{path}", b"1")
    servers.kill(2)
    servers.restart(2)
    with zk.transaction() as second:
        second.set_data("/jail/app/a", b"2")
        second.delete("/jail/app/old/b")
        second.delete("/jail/app/old")
        second.create("/jail/app/new", b"2")
    zk.create("/jail/app/member", b"m", ephemeral=True)
    assert listed(jail, "/app/a --since 1h") == [("/app/a", "1"), ("/app/a", "2")]
    done = history(jail, "revert /app --recursive --yes")
    assert done.returncode == 0, done.stderr
    with zk.watch_tree("/jail/app") as trees:
        zk.sync()
        tree = next(trees)
    assert {path: data for path, (data, _stat) in tree.items()} == {
        **dict.fromkeys(("/", "/a", "/old", "/old/b"), b"1"),
        "/member": b"m",
    }
    assert tree["/a"].stat.mzxid == tree["/old/b"].stat.mzxid
    before = hex(tree["/"].stat.czxid - 1)
    assert "did not exist" in history(jail, f"revert /app -r --yes --to {before}").stderr


@pytest.mark.parametrize("rival", ["set", "create", "delete"])
def test_an_undo_is_not_mixed_with_a_write_that_came_while_it_asked(
    servers, zk, monkeypatch, rival
):
    root = f"/mixed-{rival}"
    zk.put_many({f"{root}/a": b"1", f"{root}/b": b"1"})
    zk.set(f"{root}/a", b"2")
    writes = {
        "set": lambda _question: zk.set(f"{root}/b", b"3"),
        "create": lambda _question: zk.create(f"{root}/c", b"3"),
        "delete": lambda _question: zk.delete(f"{root}/b"),
    }
    monkeypatch.setattr("coord.cli.znodes.history.confirm", writes[rival])
    done = history(servers.hosts, f"revert {root} --recursive")
    assert (done.returncode, "somebody has changed" in done.stderr) == (1, True), done.stderr
    assert zk.get(f"{root}/a").data == b"2"


def test_an_undo_takes_the_mark_of_an_older_client_for_no_release(servers, zk):
    zk.create("/marked", b"1")
    with zk.transaction() as update:
        update.create(f"/marked/op-{'a' * 32}", b"1")
        update.set_data("/marked", b"2")
    zk.delete(f"/marked/op-{'a' * 32}")
    assert history(servers.hosts, "revert /marked --recursive --yes").returncode == 0
    assert (zk.get("/marked", sync=True).data, zk.get_children("/marked")) == (b"1", [])


def test_a_reader_sees_only_versions_that_it_may_read_then_and_now(servers, zk, monkeypatch):
    zk.create("/acl")
    zk.create("/acl/opened", b"secret", acl=ONLY_ANN)
    zk.set("/acl/opened", b"public")
    zk.set_acls("/acl/opened", client.OPEN_ACL)
    zk.create("/acl/gone", b"secret")
    zk.set_acls("/acl/gone", ONLY_ANN)
    zk.delete("/acl/gone")
    assert listed(servers.hosts, "/acl -r") == [("/acl", ""), ("/acl/opened", "public")]
    for words, said in (
        ("/acl/gone", "NoAuth"),
        ("/acl/opened --version 0", "has no version 0"),
        (f"revert /acl -r -y --to {zk.exists('/acl').czxid:#x}", "you may not read"),
    ):
        done = history(servers.hosts, words)
        assert (done.returncode, said in done.stderr) == (1, True), done.stderr
    monkeypatch.setenv("COORD_AUTH", "digest:ann:secret")
    assert listed(servers.hosts, "/acl/gone")[0] == ("/acl/gone", "secret")


def test_a_replica_without_a_history_names_the_line_that_turns_it_on(servers):
    done = history(servers.hosts_of([1]), "/app")
    assert (done.returncode, "history = true" in done.stderr) == (2, True)


def test_the_oldest_versions_make_room_and_an_undo_never_reaches_into_the_gap(servers, zk):
    _, stat = zk.create("/large", include_data=True)
    for _ in range(7):
        for _ in range(9):
            zk.set("/large", os.urandom(100_000))
        listed(servers.hosts, "/large --until 0")  # waits until the history has all writes
    zk.set("/large", b"last")
    versions = listed(servers.hosts, "/large")
    assert versions[-1] == ("/large", "last")
    assert 9 < len(versions) < 42
    [folder] = servers.folder.glob("**/history")
    assert sum(each.stat().st_size for each in folder.iterdir()) <= BYTES_MAX
    done = history(servers.hosts, f"revert /large -r -y --to {stat.czxid:#x}")
    assert (done.returncode, "is not known" in done.stderr) == (1, True)


def test_a_tree_that_outgrows_the_history_pauses_it_and_not_the_replica(tmp_path):
    with (
        CoordEnsemble(tmp_path, 1, history=True, history_bytes_max=1 << 20) as small,
        client.blocking.connect(small.hosts) as zk,
    ):
        listed(small.hosts, "/none --since 0")  # waits for the first copy
        zk.put_many({"/app/a": b"1", "/app/b": b"1"})
        zk.set("/app/a", b"2")
        zk.create("/a", bytes(500_000))
        listed(small.hosts, "/none --since 0")
        zk.set("/a", b"1" * 500_000)
        done = history(small.hosts, "/a")
        assert "raise history_bytes_max" in done.stdout.splitlines()[-1]
        assert zk.set("/a", b"").version == 2
        zk.delete("/app/b")  # the last release, which the history lacks
        done = history(small.hosts, "revert /app --recursive --yes")
        assert (done.returncode, zk.get("/app/a").data) == (1, b"2")
        assert "since the last write in the history" in done.stderr
