"""Which file systems a replica warns of."""

import subprocess
from pathlib import Path

import pytest

from coord.server.storage.file_systems import SCRATCH, Mount, doubts, kind_of, objection


@pytest.mark.parametrize(
    ("kinds", "why"),
    [
        ("nfs nfs4 cifs smb3 ceph 9p virtiofs", "remote"),
        ("fuse fuse.sshfs fuse.glusterfs fuse.s3fs fuseblk", "user space"),
        ("tmpfs ramfs", "memory"),
        ("overlay", "container"),
    ],
)
def test_an_unfit_file_system_is_warned_of_with_the_reason(kinds, why):
    assert all(why in objection(kind) for kind in kinds.split())


def test_local_and_unknown_file_systems_get_no_warning():
    assert not any(map(objection, ("ext4", "xfs", "btrfs", "zfs", "f2fs", "")))


def test_the_file_system_is_that_of_the_mount_behind_a_symlink(tmp_path):
    (tmp_path / "link").symlink_to("/proc/self")
    assert kind_of(tmp_path / "link") == "proc"
    assert kind_of(tmp_path / "missing") == ""


def test_a_log_with_a_volume_of_its_own_is_judged_by_that(tmp_path):
    if subprocess.getoutput("stat --file-system --format=%T /dev/shm") != "tmpfs":
        pytest.skip("/dev/shm is not in memory")
    assert "/dev/shm is on tmpfs, which is memory" in next(doubts(Path("/dev/shm"), {}))
    (tmp_path / "log").symlink_to("/dev/shm")
    assert "".join(doubts(tmp_path, {})).count("is on tmpfs") == 1
    assert list(doubts(tmp_path, {SCRATCH: "1"})) == []


def test_a_log_on_an_unfit_volume_is_named_beside_a_fit_data_folder(monkeypatch):
    mounts = {"data": Mount("ext4"), "log": Mount("nfs")}
    monkeypatch.setattr(
        "coord.server.storage.file_systems.mount_of", lambda path: mounts[path.name]
    )
    [warning] = doubts(Path("/data"), {})
    assert warning.startswith("the log's folder /data/log is on nfs, a remote file system")


@pytest.mark.parametrize(
    ("source", "count"),
    [
        (f"/var/lib/docker/volumes/{'0f' * 32}/_data", 1),
        (f"/{'0f' * 32}/_data", 1),  # the volumes have a disk of their own
        ("/var/lib/docker/volumes/shop_coord/_data", 0),
        (f"/var/lib/docker/volumes/shop_{'0f' * 32}/_data", 0),
        (f"/var/lib/kubelet/plugins/{'0f' * 32}/globalmount", 0),
    ],
)
def test_only_an_anonymous_volume_is_warned_of(source, count, monkeypatch):
    monkeypatch.setattr(
        "coord.server.storage.file_systems.mount_of", lambda _path: Mount("ext4", source)
    )
    assert "".join(doubts(Path("/data"), {})).count("is on an anonymous volume") == count
