"""Backups and the history while the disk of a real replica hangs, and writes go on."""

import json
from contextlib import contextmanager

import pytest

from coord.server.backups.followed_backup import backups_in, stretches_in
from coord.server.storage.tree_file import checkpoint_in
from tests.ensemble.support.changing_ensemble import SUPER
from tests.ensemble.support.migrating_clients import GuardedEnsemble
from tests.support.commands import coord_after, coord_here, run, start_coord
from tests.support.probe import Probe
from tests.support.processes import stretched, wait_for
from tests.support.stalling_disks import DEVICE, FSFREEZE, disk_at, disks_missing

IN_ORDER = "import random; random.shuffle = lambda _addresses: None"
AS_SUPER = {"COORD_AUTH": f"digest:{SUPER}", "COORD_PREFER_NEAR": "false"}
"""The environment of a command that logs in as super user, and does not prefer near servers.

Together with `IN_ORDER`, it makes the command start at replica 1, whose disk hangs.
"""


@pytest.fixture
def servers(tmp_path):
    """An ensemble that is not started yet. Replica 1's data lie on a disk that can be stalled."""
    if reason := disks_missing():
        pytest.skip(reason)
    servers = GuardedEnsemble(tmp_path, 3, history=True)
    with disk_at(tmp_path / "1" / "data") as servers.disk:
        yield servers


@contextmanager
def following(folder, hosts, *options):
    arguments = ("backup", "--follow", str(folder), "--hosts", hosts, *options)
    with start_coord(*arguments, setup=IN_ORDER, **AS_SUPER) as command:
        wait_for(lambda: list(folder.glob("*.backup")), "a backup", seconds=stretched(30))
        yield
        assert command.poll() is None, command.stdout.read()
        command.kill()


def digest_of(servers):
    return f"digest {int(servers.metrics(2)['zk_coord_digest']):016x}"


def write_and_await(servers, folder, writer, path):
    """Make a write that replica 1 cannot store, and wait until the followed backup has it."""
    writer.create(path, b"new")
    index = int(servers.metrics(2)["zk_coord_applied_index"])
    wait_for(
        lambda: stretches_in(folder)[-1].end.index >= index,
        f"the folder has {path}",
        seconds=stretched(20),
    )
    assert int(servers.metrics(1)["zk_coord_durable_index"]) < index, "the disk does not hang"


def test_a_followed_backup_records_what_its_only_replica_cannot_store(servers, tmp_path):
    folder = tmp_path / "kept"
    with (
        servers,
        Probe(servers.address(2)) as writer,
        following(folder, servers.hosts_of([1])),
        servers.disk.stalled(DEVICE),
    ):
        for path in ("/a", "/b"):
            write_and_await(servers, folder, writer, path)
        restored = coord_here("backup", "check", "--rehearse", str(folder))
        assert digest_of(servers) in restored.stdout


def test_a_followed_backup_starts_and_takes_its_full_copies_during_a_hang(servers, tmp_path):
    folder = tmp_path / "kept"
    with servers, Probe(servers.address(2)) as writer, servers.disk.stalled(FSFREEZE):
        with following(folder, servers.hosts, "--every", "1s"):
            write_and_await(servers, folder, writer, "/a")
            wait_for(lambda: len(backups_in(folder)) > 1, "a second copy", seconds=stretched(30))
        with following(folder, servers.hosts):
            write_and_await(servers, folder, writer, "/after-a-restart")
    assert len(stretches_in(folder)) == 1
    assert coord_here("backup", "check", "--rehearse", str(folder)).returncode == 0


def test_a_backup_and_the_history_come_from_another_replica_if_a_tree_hangs(servers, tmp_path):
    def output_of(*arguments):
        done = run(*coord_after(IN_ORDER), *arguments, "--hosts", servers.hosts, **AS_SUPER)
        assert (done.returncode, done.stderr) == (0, "")
        return done.stdout

    with (
        disk_at(tmp_path / "1" / "data" / "log"),
        servers,
        Probe(servers.address(2)) as writer,
        servers.disk.stalled(FSFREEZE),
    ):
        writer.create("/a", b"new")
        (tree,) = (tmp_path / "1" / "data").glob("tree.*")
        assert digest_of(servers) in output_of("backup", str(tmp_path / "backup"))
        assert not checkpoint_in(tree), "replica 1 has written the checkpoint for that backup"
        assert json.loads(output_of("history", "/a", "--json"))["data"] == "new"
