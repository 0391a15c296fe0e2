"""ZooKeeper's data folders: which snapshot is used, and what is reported as missing."""

import gzip

import pytest
from click.testing import CliRunner

from coord.cli.data.importing import import_
from coord.server.zookeeper.folder import MissingFiles, newest_snapshot
from coord.server.zookeeper.tree import scratch_tree
from tests.zookeeper.files import SNAPPY, resealed, snapshot_of

LOG = b"ZKLG" + (2).to_bytes(4) + bytes(1000)


@pytest.mark.parametrize(
    ("files", "status", "said"),
    [
        ({"snapshot.0.snappy": SNAPPY, "log.1": LOG}, 0, ""),
        ({"snapshot.0.snappy": SNAPPY}, 1, "holds no log: what was written after the snapshot"),
        ({"log.1": LOG}, 0, ""),
        ({"log.100000001": LOG}, 0, ""),
        ({"log.300000001": LOG}, 2, "holds no snapshot, and the logs begin with 0x300000001"),
    ],
)
def test_a_folder_without_its_snapshots_or_logs_is_reported(tmp_path, files, status, said):
    for name, data in files.items():
        (tmp_path / name).write_bytes(data)
    done = CliRunner().invoke(import_, [str(tmp_path), str(tmp_path / "backup")])
    told = [line for line in done.output.splitlines() if line.startswith("coord: ")]
    assert (done.exit_code, len(told)) == (status, bool(said))
    assert said in "".join(told)


WHOLE = snapshot_of(2, 1)
DAMAGED = {
    "another magic": ("", b"ZKLG" + WHOLE[4:], "is not a ZooKeeper snapshot"),
    "no parent": ("", resealed(WHOLE.replace(b"/zookeeper", b"/zoo/eeper")), "is damaged, or"),
    "no slash": ("", resealed(WHOLE.replace(b"/zookeeper", b"zzookeeper")), "is damaged, or"),
    "a length of -2": (
        "",
        resealed(WHOLE.replace(b"/1\0\0\0\1\0", b"/1\xff\xff\xff\xfe")),
        "is damaged, or",
    ),
    "no deflate stream": (".gz", gzip.compress(WHOLE)[:10] + b"\xff" * 20, "is damaged, or"),
    "gzip's checksum, far behind the znodes": (
        ".gz",
        gzip.compress(WHOLE + bytes(3 << 20), 1)[:-8] + bytes(8),
        "is damaged, or",
    ),
}


@pytest.mark.parametrize(("suffix", "data", "why"), DAMAGED.values(), ids=DAMAGED)
def test_a_damaged_snapshot_is_passed_over_only_for_an_older_one(tmp_path, suffix, data, why):
    (tmp_path / f"snapshot.9{suffix}").write_bytes(data)
    with scratch_tree(tmp_path) as tree:
        with pytest.raises(MissingFiles, match=f"holds no intact snapshot: .*{why}[^;]*$"):
            newest_snapshot(tree, tmp_path, print)
        (tmp_path / "snapshot.5").write_bytes(WHOLE)
        (told,) = newest_snapshot(tree, tmp_path, print)
        assert (why in told, tree.zxid) == (True, 5)
