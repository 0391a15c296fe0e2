"""`coord import` turns a real ZooKeeper's files into a backup; `coord export` reverses that."""

import gzip
import shutil
from contextlib import contextmanager, suppress
from pathlib import Path

import attrs
import pytest
from kazoo.security import make_digest_acl_credential

from coord.core.operations.machine import StateMachine
from coord.core.state import record
from coord.server.storage.storage import Storage
from coord.server.storage.tree import TreeStore
from coord.server.zookeeper.backup import record_of
from coord.server.zookeeper.folder import follow_logs, newest_snapshot
from coord.server.zookeeper.tree import scratch_tree
from tests.ensemble.compatibility.subtrees import seen_below
from tests.ensemble.conftest import require_zookeeper
from tests.storage.survivors import StoredShell
from tests.support import frames
from tests.support.commands import coord_here
from tests.support.frames import ALL, FieldReader, StatFields, entry, vector
from tests.support.probe import Probe
from tests.support.processes import wait_for
from tests.support.servers import JVM_QUICK, CoordEnsemble, ZooKeeperEnsemble

ANN = make_digest_acl_credential("ann", "secret")
HERS = vector([entry(ALL, "digest", ANN), entry(1, "ip", "10.0.0.1")])
SNAPSHOT_EVERY = 100
JVM = (
    *JVM_QUICK,
    f"-Dzookeeper.snapCount={SNAPSHOT_EVERY}",
    "-Dzookeeper.preAllocSize=64",
    "-Dzookeeper.extendedTypesEnabled=true",
)

Seen = tuple[bytes | None, StatFields, bytes]
"""Data, Stat and ACL of a znode, as ZooKeeper answers."""


@attrs.frozen
class KilledServer:
    """The data folder of a killed ZooKeeper, with the znodes and last zxid that it served."""

    folder: Path
    seen: dict[str, Seen]
    zxid: int


def write_all_kinds(probe):
    """Create plain, sequential, container and TTL znodes, with writes for several snapshots."""
    probe.create("/app", b"data")
    probe.set("/app", b"changed")
    probe.create("/app/null", None)
    probe.create("/app/hers", b"hidden", acl=HERS)
    probe.create("/jobs")
    probe.create("/living")
    for number in range(3 * SNAPSHOT_EVERY):
        path = probe.create("/jobs/job-", b"%d" % number, flags=frames.SEQUENTIAL)
        probe.delete(path) if number % 3 else probe.set(path, b"twice")
    probe.call(frames.CREATE_CONTAINER, frames.create_body("/box", b"", 4)).reader()
    probe.create("/box/in")
    fading = frames.create_body("/fading", b"", 5) + frames.int64(86_400_000)
    probe.call(frames.CREATE_TTL, fading).reader()
    quota = "/zookeeper/quota/app"
    probe.create(quota)
    probe.create(f"{quota}/zookeeper_limits", b"count=9,bytes=-1")


def write_until_snapshot(probe, folder):
    """Write until ZooKeeper has just completed a snapshot, so that no other one is due soon.

    ZooKeeper begins a new log after a random number of writes, and a thread then writes a snapshot.
    It skips that snapshot if the previous one is not finished.
    """

    def is_whole():
        snapshot, log = files(folder, "snapshot")[-1], files(folder, "log")[-1]
        is_new = int(snapshot.suffix[1:], 16) > int(log.suffix[1:], 16) - 5
        return is_new and snapshot.read_bytes().endswith(frames.text("/"))

    for _ in range(10):
        logs = files(folder, "log")
        while files(folder, "log") == logs:
            probe.set("/jobs", b"")
        with suppress(TimeoutError):
            return wait_for(is_whole, "a snapshot", seconds=15)
    raise TimeoutError("ZooKeeper writes no snapshot")


@pytest.fixture(scope="module")
def disk(tmp_path_factory):
    require_zookeeper()
    folder = tmp_path_factory.mktemp("import")
    with ZooKeeperEnsemble(folder, 1, jvm=JVM) as theirs:
        with Probe(theirs.address(1)) as probe:
            probe.authenticate("digest", b"ann:secret")
            write_all_kinds(probe)
            write_until_snapshot(probe, folder / "1" / "data" / "version-2")
        with Probe(theirs.address(1)) as probe:
            probe.authenticate("digest", b"ann:secret")
            seen = dict(seen_below(probe, "/"))
            zxid = probe.stat(probe.create("/living/here", flags=frames.EPHEMERAL)).czxid
            theirs.kill(1)
    return KilledServer(folder / "1" / "data", seen, zxid)


@pytest.fixture
def folder(disk, tmp_path):
    """The `version-2` folder in a copy of ZooKeeper's data folder, for one test."""
    return Path(shutil.copytree(disk.folder, tmp_path / "data")) / "version-2"


@attrs.frozen
class Restored:
    """A replica restored from an imported backup: its tree, and a shell that runs requests."""

    tree: TreeStore
    shell: StoredShell

    def seen(self, path):
        """Return a znode's data, stat and ACL, in the form that `seen_below` yields."""
        found = self.tree.get(path.encode())
        assert found is not None, path
        reader = FieldReader(record.body_of(found))
        return reader.buffer(), reader.stat(), record.acl_of(found)


@contextmanager
def restored(folder, backup):
    CoordEnsemble(folder, 1)
    done = coord_here("restore", str(backup), str(folder / "1" / "coord.toml"))
    assert done.returncode == 0, done.stderr
    storage = Storage.open(folder / "1" / "data", 1)
    yield Restored(storage.tree, StoredShell(StateMachine(storage.tree)))
    storage.close()


def imported(folder, *more):
    done = coord_here("import", str(folder), str(folder / "backup"), *more)
    assert done.returncode == 0, done.stderr
    return done.stdout.partition(": ")[2] + done.stderr


@pytest.fixture
def new(disk, tmp_path_factory):
    imported(disk.folder)
    with restored(tmp_path_factory.mktemp("new"), disk.folder / "backup") as made:
        yield made


def test_imported_znodes_are_unchanged_and_ephemeral_ones_end_with_their_sessions(disk, new):
    assert len(disk.seen) > SNAPSHOT_EVERY
    for path, seen in disk.seen.items():
        if path not in ("/living", "/zookeeper/config"):
            assert new.seen(path) == seen, path
    stat, before = new.seen("/living")[1], disk.seen["/living"][1]
    assert (stat.children, stat.cversion) == (0, before.cversion + 2)
    assert stat.pzxid > disk.zxid


@pytest.mark.parametrize(
    ("requests", "answer"),
    [
        ("create:2 /jobs/job- x", f"/jobs/job-{3 * SNAPSHOT_EVERY:010}"),
        ("delete /box/in; reap", "/box"),
        ("wait 200000000000; reap", "/fading"),
        ("ttl:5 /another 60000", "/another"),
    ],
)
def test_sequence_numbers_containers_and_times_to_live_go_on(new, requests, answer):
    assert new.shell.run(requests) == answer


def znodes(folder):
    with scratch_tree(folder.parent) as tree:
        newest_snapshot(tree, folder, lambda *_: None)
        follow_logs(tree, folder, lambda *_: None)
        return {path: record_of(path, znode) for path, znode in tree.znodes()}


def files(folder, kind):
    """All files of a kind, `snapshot` or `log`, the newest last."""
    return sorted(folder.glob(f"{kind}.*"), key=lambda path: int(path.suffix[1:], 16))


def test_a_fuzzy_snapshot_imports_to_the_same_state(folder):
    """An import gives the same znodes if the snapshot has later writes than its file name says.

    ZooKeeper calls such a snapshot *fuzzy*. The test fakes one by giving the newest snapshot the
    name of an older one.
    """
    expected, snapshots = znodes(folder), files(folder, "snapshot")
    assert len(snapshots) > 2
    while len(snapshots) > 1:
        newest = snapshots.pop()
        newest.replace(snapshots[-1])
        assert znodes(folder) == expected, snapshots[-1]


def cut_tail(folder):
    log = files(folder, "log")[-1]
    log.write_bytes(log.read_bytes().rstrip(b"\0")[:-9] + bytes(1000))


def damage_snapshot(folder):
    snapshot = files(folder, "snapshot")[-1]
    snapshot.write_bytes(snapshot.read_bytes()[:500])


def compress_snapshot(folder):
    snapshot = files(folder, "snapshot")[-1]
    snapshot.with_name(snapshot.name + ".gz").write_bytes(gzip.compress(snapshot.read_bytes()))
    snapshot.unlink()


@pytest.mark.parametrize(
    ("change", "lost", "said"),
    [
        (cut_tail, 1, "ends with an unfinished write after"),
        (damage_snapshot, 0, "so the import skips this snapshot; an older snapshot is used"),
        (compress_snapshot, 0, ""),
    ],
)
def test_the_folder_of_a_server_that_crashed_at_any_moment_is_imported(
    disk, folder, change, lost, said
):
    change(folder)
    told = imported(folder)
    assert told.startswith(f"zxid 0x{disk.zxid - lost:x}, ")
    assert said in told
    assert ("coord: " in told) == bool(said)


def test_a_snapshot_is_imported_without_logs_or_with_older_logs(folder):
    with scratch_tree(folder.parent) as tree:
        newest_snapshot(tree, folder, lambda *_: None)
        newest_zxid = max(tree.zxid, tree.newest_zxid)
    for log in reversed(files(folder, "log")):
        log.unlink()
        if int(log.suffix[1:], 16) <= tree.zxid:
            assert imported(folder, "--accept-loss").startswith(f"zxid 0x{newest_zxid:x}, ")


def test_a_fuzzy_snapshot_without_its_log_is_reported(folder):
    *_, older, newest = files(folder, "snapshot")
    newest.replace(older)
    for log in files(folder, "log"):
        log.unlink()
    assert f"the logs end at 0x{older.suffix[1:]}" in imported(folder, "--accept-loss")


def lose_log(folder):
    for snapshot in files(folder, "snapshot")[1:]:
        snapshot.unlink()
    files(folder, "log")[1].unlink()


def damage_log(folder):
    with files(folder, "log")[-1].open("r+b") as log:
        log.seek(40)
        log.write(b"?")


def empty(folder):
    for file in folder.iterdir():
        file.unlink()


@pytest.mark.parametrize(
    ("change", "status", "said"),
    [
        (lose_log, 2, "holds the transactions between"),
        (damage_log, 1, "is damaged from byte 16 on"),
        (empty, 2, "holds no ZooKeeper data: name the dataDir"),
    ],
)
def test_missing_and_damaged_files_are_named(folder, change, status, said):
    change(folder)
    done = coord_here("import", str(folder), str(folder / "backup"))
    assert done.returncode == status
    assert done.stdout == ""
    assert said in done.stderr
    assert not (folder / "backup").exists()


def test_logs_may_have_a_folder_of_their_own(disk, folder, tmp_path):
    logs = tmp_path / "logs" / "version-2"
    logs.mkdir(parents=True)
    for log in files(folder, "log"):
        log.replace(logs / log.name)
    assert imported(folder, "--logs", str(logs.parent)).startswith(f"zxid 0x{disk.zxid:x}, ")


def test_zookeeper_starts_from_an_export(disk, tmp_path):
    """After an import and an export, ZooKeeper serves the original znodes, with their stats.

    /zookeeper/config and /living, the parent of an ephemeral znode, may differ. ZooKeeper accepts
    a client that has seen writes after the backup, and gives it higher zxids.
    """
    imported(disk.folder)
    backup, data = disk.folder / "backup", tmp_path / "1" / "data"
    (tmp_path / "damaged").write_bytes(backup.read_bytes()[:-1])
    assert coord_here("export", str(tmp_path / "damaged"), str(data)).returncode == 1
    assert not data.parent.exists()
    (data / "version-2").mkdir(parents=True)  # as an interrupted export leaves it
    done = coord_here("export", str(backup), str(data))
    assert done.returncode == 0, done.stderr
    assert coord_here("export", str(backup), str(data)).returncode == 2, "it has data"
    later = disk.zxid + 1000
    with (
        ZooKeeperEnsemble(tmp_path, 1, jvm=JVM) as theirs,
        Probe(theirs.address(1), last_zxid=later) as probe,
    ):
        probe.authenticate("digest", b"ann:secret")
        there = dict(seen_below(probe, "/"))
        job = probe.create("/jobs/job-", flags=frames.SEQUENTIAL)
        assert job.endswith(f"{300:010}")
        assert probe.stat(job).czxid > later
    assert there.keys() == disk.seen.keys()
    changed = {"/living", "/zookeeper/config"}
    assert [path for path in there.keys() - changed if there[path] != disk.seen[path]] == []


def test_a_server_that_has_kept_its_old_files_does_not_overwrite_an_export(disk, tmp_path):
    """The old server's epoch is above that of the backup's zxid, so it would win the election."""
    imported(disk.folder)
    done = coord_here("export", str(disk.folder / "backup"), str(tmp_path / "1" / "data"))
    assert done.returncode == 0, done.stderr
    (old := tmp_path / "2" / "data" / "version-2").mkdir(parents=True)
    shutil.copy(disk.folder / "version-2" / "snapshot.0", old / "snapshot.500000000")
    with ZooKeeperEnsemble(tmp_path, 2, jvm=JVM) as theirs:
        assert theirs.leader() == 1
        assert theirs.metrics(2)["zk_znode_count"] == theirs.metrics(1)["zk_znode_count"]
        assert int(theirs.metrics(2)["zk_znode_count"]) > len(disk.seen)
