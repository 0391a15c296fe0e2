"""The names and messages of configuration releases, and what a revert undoes or leaves alone."""

import json
from datetime import timedelta

import pytest
from kazoo.client import KazooClient

from coord import client
from tests.publishing.folders import write
from tests.support.commands import coord_here
from tests.support.servers import CoordEnsemble


@pytest.fixture(scope="module")
def servers(tmp_path_factory):
    with CoordEnsemble(tmp_path_factory.mktemp("releases"), 1, history=True) as running:
        yield running


@pytest.fixture
def zk(servers, tmp_path):
    """A client in the test's own chroot."""
    with client.blocking.connect(servers.hosts) as top:
        top.create(f"/{tmp_path.name}")
    with client.blocking.connect(f"{servers.hosts}/{tmp_path.name}") as connected:
        yield connected


@pytest.fixture
def coord(servers, zk, tmp_path):
    def run(*words, status=0):
        done = coord_here(*map(str, words), "--hosts", f"{servers.hosts}/{tmp_path.name}")
        assert done.returncode == status, done.stderr
        return done

    return run


@pytest.fixture
def apply(coord, zk, tmp_path_factory):
    """Return a function that publishes files at /app and returns the release's name."""

    def run(files, *words):
        write(folder := tmp_path_factory.mktemp("files"), files)
        coord("config", "apply", folder, "/app", "--yes", "--delete", *words)
        return name_at(zk)

    return run


def name_at(zk):
    zk.sync()
    with zk.config("/app", dict) as config:
        config.ready()
        return str(config.release)


def test_history_lists_release_names_and_messages_and_revert_accepts_a_name(coord, apply, zk):
    first = apply({"a": b"1", "db/b": b"1"}, "--message", "begin\x1b")
    second = apply({"a": b"2", "c": b"1"})
    third = apply({"a": b"3", "c": b"1"}, "-m", "Grüße")
    said = coord("history", "/app", "-r").stdout
    assert [line for line in said.splitlines() if line.startswith("release")] == [
        rf"release {first}: begin\x1b",
        f"release {second}",
        f"release {third}: Grüße",
    ]
    assert "op-once" not in said
    last = json.loads(coord("history", "/app", "-r", "--json").stdout.splitlines()[-1])
    assert (last["path"], last["release"], last["message"]) == ("/app/a", third, "Grüße")
    bounded = coord("history", "/app", "-r", "--until", hex(last["zxid"] - 1)).stdout
    assert bounded.splitlines()[-1] == f"release {second}"
    for name in (first, third, third):
        coord("history", "revert", "/app", "--to", name, "--yes")
        assert name_at(zk) == name
    unknown = coord("history", "revert", "/app", "--to", "123456789012", "--yes", status=1)
    assert "has no release 123456789012" in unknown.stderr


RECIPES = {
    "lock": lambda zk: zk.lock("/app/locks/daily/job"),
    "kazoo": lambda zk: zk.lock("/app/locks/job", layout="kazoo"),
    "in the release's folder": lambda zk: zk.lock("/app/new/job"),
    "semaphore": lambda zk: zk.semaphore("/app/locks/job", 2),
    "kazoo's semaphore": lambda zk: zk.semaphore("/app/locks/job", 2, layout="kazoo"),
    "lease": lambda zk: zk.lease("/app/locks/job", 3600),
}


@pytest.mark.parametrize("recipe", RECIPES)
def test_a_revert_leaves_the_znodes_of_locks_untouched(coord, apply, zk, recipe):
    apply({"rate": b"5"})
    apply({"rate": b"5000", "new/file": b"1"})
    with RECIPES[recipe](zk):
        said = coord("history", "revert", "/app", "-r", "--yes").stdout
    written = {line for line in said.splitlines() if line.startswith(("set", "delete", "create"))}
    assert written - {"delete /app/new"} == {"set /app/rate", "delete /app/new/file"}
    assert zk.get("/app/rate", sync=True).data == b"5"


def test_a_revert_keeps_a_locks_parent_znode_after_the_lock_is_evicted_from_history(
    servers, coord, apply, zk
):
    apply({"rate": b"5"})
    apply({"rate": b"5000"})
    with zk.lock("/app/locks/job", layout="kazoo"):
        pass
    coord("history", "/app")  # waits until the history has all writes
    for segment in servers.folder.glob("**/history/fleeting.*"):
        segment.unlink()
    coord("history", "revert", "/app", "-r", "--yes")
    assert zk.get("/app/rate", sync=True).data == b"5"
    assert zk.exists("/app/locks/job")


def test_a_revert_leaves_a_kazoo_lease_untouched(servers, coord, apply, zk, tmp_path):
    apply({"rate": b"5"})
    apply({"rate": b"5000"})
    kazoo = KazooClient(f"{servers.hosts}/{tmp_path.name}")
    kazoo.start()
    try:
        assert kazoo.NonBlockingLease("/app/job", timedelta(hours=1), "first")
        coord("history", "revert", "/app", "-r", "--yes")
        assert not kazoo.NonBlockingLease("/app/job", timedelta(hours=1), "second")
    finally:
        kazoo.stop()
        kazoo.close()
    assert zk.get("/app/rate", sync=True).data == b"5"


def test_a_revert_deletes_an_ancestor_of_a_lease_only_after_the_lease_is_released(coord, apply, zk):
    name = apply({"rate": b"5"})
    apply({"rate": b"5000", "job": b"1"})
    with zk.lease("/app/job/lease", 3600):
        refused = coord("history", "revert", "/app", "-r", "--yes", status=1)
    assert "would end the lease /app/job/lease" in refused.stderr
    coord("history", "revert", "/app", "-r", "--yes")
    assert name_at(zk) == name


@pytest.mark.parametrize("lock", ["/app/count", "/app/count/locks/job"])
def test_a_revert_undoes_a_numeric_value_written_by_a_lock_holder(coord, apply, zk, lock):
    apply({"rate": b"5", "count": b""})
    apply({"rate": b"6", "count": b""})
    with zk.lock(lock):
        zk.put("/app/count", b"12")
    coord("history", "revert", "/app", "-r", "--yes")
    assert zk.get("/app/count", sync=True).data == b""
    assert zk.get("/app/rate").data == b"6"


def test_a_release_of_one_empty_file_can_be_reverted(coord, apply, zk):
    name = apply({"rate": b"5"})
    apply({"rate": b"5", "maintenance": b""})
    coord("history", "revert", "/app", "-r", "--yes")
    assert name_at(zk) == name


def test_reverting_to_the_release_name_of_a_single_value_restores_no_children(coord, zk):
    zk.put_many({"/app": b'{"rate": 1}', "/app/child": b"1"})
    name = name_at(zk)
    zk.put_many({"/app": b'{"rate": 2}', "/app/child": b"2"})
    coord("history", "revert", "/app", "--to", name, "--yes")
    assert (name_at(zk), zk.get("/app/child").data) == (name, b"2")


@pytest.mark.parametrize("path", ["/app", "/app/big"])
def test_a_release_in_parts_is_reverted_completely(coord, apply, zk, path):
    releases = [{f"big/{n}": letter * 400_000 for n in "abc"} for letter in (b"x", b"y")]
    names = [apply(files, "--in-parts") for files in releases]
    coord("history", "revert", path, "-r", "--yes", "--in-parts")
    assert name_at(zk) == names[0]


def test_a_release_of_12_mb_and_its_revert_are_one_transaction_and_a_lock_is_kept(tmp_path):
    def written_by(*words):
        done = coord_here(*map(str, words), "--yes", "--hosts", servers.hosts)
        assert done.returncode == 0, done.stderr
        files = [zk.get(f"/app/{number}", sync=True) for number in range(15)]
        [(letter, _zxid)] = {(each.data[:1], each.stat.mzxid) for each in files}
        return letter

    with (
        CoordEnsemble(tmp_path, history=True, request_bytes_max=16 << 20) as servers,
        client.blocking.connect(servers.hosts) as zk,
        zk.lock("/job"),
    ):
        for letter in (b"x", b"y"):
            write(tmp_path / "conf", {str(number): letter * 800_000 for number in range(15)})
            assert (
                written_by("config", "apply", tmp_path / "conf", "/app", "--hide-values") == letter
            )
        assert written_by("history", "revert", "/app", "-r") == b"x"


@pytest.mark.parametrize("is_whole", [True, False])
def test_one_revert_restores_everything_that_a_recursive_delete_removed(
    coord, apply, zk, monkeypatch, is_whole
):
    name = apply({"a": b"1"} | {f"d/{n}": b"1" for n in range(450)})
    if not is_whole:
        monkeypatch.setattr("coord.client._requests.subtree_delete.FRAME_BYTES_MAX", 100)
    warned = coord("rm", "-r", "/app").stderr
    assert ("readers may see parts" in warned) != is_whole
    coord("history", "revert", "/app", "-r", "--yes")
    assert name_at(zk) == name


def test_a_recursive_delete_is_refused_beside_a_lock_in_use_and_atomic_after_it(coord, apply, zk):
    apply({"a": b"1", "d/b": b"1"})
    lock = zk.create(f"/app/lock/{'a' * 32}__lock__", ephemeral=True, sequence=True, makepath=True)
    assert "is in use as a lock" in coord("rm", "-r", "/app", status=1).stderr
    zk.delete(lock)
    coord("rm", "-r", "/app")
    told = map(json.loads, coord("history", "/app", "-r", "--json").stdout.splitlines())
    deleted = [each for each in told if each["action"] == "deleted" and each["path"] != lock]
    assert len({each["zxid"] for each in deleted}) == 1
