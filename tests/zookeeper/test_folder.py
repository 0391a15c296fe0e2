"""Folders of ZooKeeper: what is compressed is read, and what is lacking is told."""

import gzip
import os
import tracemalloc
from base64 import b64decode
from zlib import adler32

import pytest
from click.testing import CliRunner

from coord import jute
from coord.cli.data.importing import import_
from coord.state.permissions import AclList
from coord.wire.records import Acl, Id
from coord.zookeeper import backup
from coord.zookeeper.folder import MissingFiles, newest_snapshot
from coord.zookeeper.snapshots import HEAD, STORED_STAT, read_snapshot
from coord.zookeeper.transactions import DamagedFile
from coord.zookeeper.tree import SEALED_ACL, scratch_tree, stored_acl

SNAPPY = b64decode(
    "glNOQVBQWQAAAAABAAAAAQAAAJ7JAyBaS1NOAAAAAv8NAQAACQEAAQkHBQgBDAEEPAV3b3JsZAAAAAZhbnlvbmUNIwAA"
    "DToRO94BACgKL3pvb2tlZXBlcgFD/lYADVYAERlWGC9jb25maWcBXQ0BAdaSAQABjUopAAAQHV0QcXVvdGEBJAEsAQEB"
    "DOoBACwBLwAAAAC4ojtJAAANDQ0BAAINCDQAAAAAAJW5PVkAAAABLw=="
)
"""What ZooKeeper 3.8 writes before its first transaction."""
LOG = b"ZKLG" + (2).to_bytes(4) + bytes(1000)


@pytest.mark.parametrize(
    ("files", "status", "said"),
    [
        ({"snapshot.0.snappy": SNAPPY, "log.1": LOG}, 0, ""),
        ({"snapshot.0.snappy": SNAPPY}, 0, "holds no log: what was written after the snapshot"),
        ({"log.1": LOG}, 0, ""),
        ({"log.100000001": LOG}, 0, ""),
        ({"log.300000001": LOG}, 2, "holds no snapshot, and the logs begin with 0x300000001"),
    ],
)
def test_a_folder_without_its_snapshots_or_logs_is_told(tmp_path, files, status, said):
    for name, data in files.items():
        (tmp_path / name).write_bytes(data)
    done = CliRunner().invoke(import_, [str(tmp_path), str(tmp_path / "backup")])
    told = [line for line in done.output.splitlines() if line.startswith("coord: ")]
    assert (done.exit_code, len(told)) == (status, bool(said))
    assert said in "".join(told)


def test_a_snapshot_may_be_compressed_with_snappy_and_is_none_when_it_is_cut_short(tmp_path):
    path = tmp_path / "snapshot.0.snappy"
    path.write_bytes(SNAPPY)
    with scratch_tree(tmp_path) as tree:
        read_snapshot(tree, path, 0, lambda *_: None)
        found = [(each, znode.children) for each, znode in tree.znodes()]
        assert found == [
            (b"/", 1),
            (b"/zookeeper", 2),
            (b"/zookeeper/config", 0),
            (b"/zookeeper/quota", 0),
        ]
        for length in range(len(SNAPPY)):
            path.write_bytes(SNAPPY[:length])
            with pytest.raises(DamagedFile):
                read_snapshot(tree, path, 0, lambda *_: None)


def snapshot_of(count, size):
    """So many znodes of a size, below the root."""
    stat = STORED_STAT.pack(-1, *[0] * 9)
    paths = [b"", b"/zookeeper", *(b"/%d" % number for number in range(count))]
    znodes = (
        len(path).to_bytes(4) + path + size.to_bytes(4) + bytes(size) + stat for path in paths
    )
    data = HEAD + bytes(4) + b"".join(znodes) + b"\0\0\0\1/"
    return data + adler32(data).to_bytes(8) + b"\0\0\0\1/"


@pytest.mark.parametrize("suffix", ["", ".gz"])
def test_an_import_does_not_hold_the_snapshot_in_memory(tmp_path, monkeypatch, suffix):
    monkeypatch.setattr(backup, "FLUSHED_BYTES", 1 << 20)
    data = snapshot_of(1000, 30_000)
    (tmp_path / f"snapshot.0{suffix}").write_bytes(gzip.compress(data, 1) if suffix else data)
    tracemalloc.start()
    done = CliRunner().invoke(import_, [str(tmp_path), str(tmp_path / "backup")])
    _, peak = tracemalloc.get_traced_memory()
    tracemalloc.stop()
    assert "1003 znodes" in done.output
    assert peak < len(data) / 2
    assert not list(tmp_path.glob(".*"))


def test_a_znode_may_be_longer_than_several_blocks(tmp_path, monkeypatch):
    monkeypatch.setattr("coord.zookeeper.snapshots._BLOCK_BYTES", 32)
    (path := tmp_path / "snapshot.0").write_bytes(snapshot_of(1, 100))
    with scratch_tree(tmp_path) as tree:
        read_snapshot(tree, path, 0, print)
        assert [znode.data for _path, znode in tree.znodes()] == [bytes(100)] * 3


def test_a_snapshot_has_the_time_of_its_file(tmp_path):
    (path := tmp_path / "snapshot.0").write_bytes(snapshot_of(0, 0))
    os.utime(path, (0, 1_700_000_000))
    with scratch_tree(tmp_path) as tree:
        read_snapshot(tree, path, 0, print)
        assert tree.time_ms == 1_700_000_000_000


def resealed(snapshot):
    data = snapshot[:-13]
    return data + adler32(data).to_bytes(8) + snapshot[-5:]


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


def test_a_znode_gets_the_acl_that_the_snapshot_names_by_number_or_is_sealed(tmp_path):
    acl = (Acl(1, Id("ip", "10.0.0.1")), Acl(1, Id("sasl", None)))
    table = (1).to_bytes(4) + (7).to_bytes(8) + jute.encode(AclList(acl))
    stats = (STORED_STAT.pack(number, *[0] * 9) for number in (-1, 7))
    znodes = snapshot_of(0, 0)[len(HEAD) + 4 :].replace(*stats)
    (path := tmp_path / "snapshot.0").write_bytes(resealed(HEAD + table + znodes))
    with scratch_tree(tmp_path) as tree:
        read_snapshot(tree, path, 0, lambda *_: None)
        assert {znode.acl for _path, znode in tree.znodes()} == {stored_acl(acl)}
        path.write_bytes(resealed(HEAD + bytes(4) + znodes))  # a fuzzy one may lack the ACL
        read_snapshot(tree, path, 0, lambda *_: None)
        assert {znode.acl for _path, znode in tree.znodes()} == {SEALED_ACL}
