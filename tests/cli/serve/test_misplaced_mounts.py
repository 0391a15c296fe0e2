"""Which mounts keep the image from starting an open server in ZooKeeper's place."""

from pathlib import Path

import pytest

from coord.cli.serve import misplaced_mounts
from coord.cli.serve.misplaced_mounts import misplaced_file, misplaced_volume
from coord.server.storage.file_systems import Mount

ANONYMOUS = Mount("ext4", f"/var/lib/docker/volumes/{'0f' * 32}/_data")
NAMED = Mount("ext4", "/var/lib/docker/volumes/shop_coord/_data")
HOSTS_FOLDER = Mount("xfs", "/srv/coord")


def slip_with(root, *mounted):
    """Make these files and folders below `root`, and return the verdict."""
    for name in mounted:
        (root / name).parent.mkdir(parents=True, exist_ok=True)
        (root / name).mkdir() if name.endswith("/") else (root / name).touch()
    slip = misplaced_file(root / "etc/coord/coord.toml", root / "var/lib/coord")
    return slip.replace(str(root), "")


@pytest.mark.parametrize(
    ("mounted", "cause"),
    [
        ("etc/coord.toml", "/etc/coord.toml is not read"),
        ("etc/coord-1.toml", "/etc/coord-1.toml is not read"),
        ("coord.toml", "/coord.toml is not read"),
        ("conf/replica.toml", "/conf/replica.toml is not read"),
        ("var/lib/coord/coord.toml", "/var/lib/coord/coord.toml is not read"),
        ("etc/coord/replica.toml", "/etc/coord/replica.toml is not read"),
        ("etc/coord/10.0.0.1/coord.toml", "/etc/coord/10.0.0.1/coord.toml is not read"),
        ("etc/coord/", "/etc/coord is empty"),
        ("etc/coord", "/etc/coord is a file"),
    ],
)
def test_a_misplaced_file_is_named_with_its_right_place(tmp_path, mounted, cause):
    slip = slip_with(tmp_path, mounted)
    assert slip.startswith(cause)
    assert "Without a file at /etc/coord/coord.toml" in slip


def test_a_link_that_leads_out_of_the_mounted_folder_is_named(tmp_path):
    (tmp_path / "etc/coord").mkdir(parents=True)
    (tmp_path / "etc/coord/coord.toml").symlink_to("/nowhere/on/the/host.toml")
    assert slip_with(tmp_path).startswith("/etc/coord/coord.toml is not read")


@pytest.mark.parametrize(
    "mounted", ["etc/", "etc/coord/authority.pem", "etc/other.toml", "conf/zoo.cfg"]
)
def test_other_files_are_no_slip(tmp_path, mounted):
    assert slip_with(tmp_path, mounted) == ""


@pytest.mark.parametrize(
    ("volume", "data", "is_slip"),
    [
        (NAMED, ANONYMOUS, True),
        (HOSTS_FOLDER, ANONYMOUS, True),
        (ANONYMOUS, ANONYMOUS, False),  # nothing is mounted
        (Mount("tmpfs", "/"), ANONYMOUS, False),
        (Mount("overlay", "/"), ANONYMOUS, False),
        (NAMED, NAMED, False),
        (NAMED, HOSTS_FOLDER, False),
        (Mount(), Mount(), False),
    ],
)
@pytest.mark.parametrize("below", ["", "not/yet/made"])
def test_a_lasting_volume_is_misplaced_only_beside_anonymous_data(
    tmp_path, monkeypatch, volume, data, is_slip, below
):
    mounts = {Path("/var/lib/coord"): volume, tmp_path: data}
    monkeypatch.setattr(misplaced_mounts, "mount_of", mounts.get)
    slip = misplaced_volume(Path("/var/lib/coord"), tmp_path / below, Path("/etc/coord/coord.toml"))
    assert (f"mount it at {tmp_path / below}" in slip) == bool(slip) == is_slip
