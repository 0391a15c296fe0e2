"""The wrapper around LMDB: disk errors, the file format, and the size of memory maps."""

import errno
import os
import resource
import subprocess
import sys
from contextlib import suppress
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import lmdb
import pytest

from coord.server.storage.errors import DamagedTree, DataFolderError, DiskFull, StorageFailed
from coord.server.storage.folder import DataFolder
from coord.server.storage.lmdb_environment import (
    Environment,
    failure,
    map_bytes_for,
    new_folder,
    sync_folder,
    volume_bytes,
    whole_file,
)
from coord.server.storage.storage import Storage
from coord.server.storage.tree import TreeStore
from tests.storage.samples import everything, fill, flush_all


@pytest.mark.parametrize("code", [errno.ENOSPC, errno.EDQUOT, errno.EFBIG])
def test_a_full_disk_is_distinguished_from_a_failing_one(code, tmp_path, monkeypatch):
    assert type(failure(lmdb.Error(f"commit: {os.strerror(code)}"), tmp_path)) is DiskFull
    assert type(failure(lmdb.DiskError("x"), tmp_path)) is DiskFull
    assert type(failure(lmdb.MapFullError("x"), tmp_path)) is DiskFull
    broken = lmdb.Error("commit: Input/output error")
    assert type(failure(broken, tmp_path)) is StorageFailed
    monkeypatch.setattr(
        "coord.server.storage.lmdb_environment.volume_bytes", lambda _: (1 << 40, 1 << 20)
    )
    # With so little free space, an I/O error counts as a full disk.
    assert type(failure(broken, tmp_path)) is DiskFull
    with pytest.raises(StorageFailed, match="cannot flush the folder"):
        sync_folder(tmp_path / "nowhere")
    sync_folder(Path("/proc/self"))  # a file system that cannot flush folders


def test_a_truncated_file_is_damage_and_does_not_crash_the_process(tmp_path):
    tree = TreeStore.create(tmp_path / "tree")
    fill(tree, 2000)
    flush_all(tree, 1)
    tree.close()
    file = tmp_path / "tree" / "data.mdb"
    length = file.stat().st_size
    os.truncate(file, length // 2)
    with pytest.raises(DamagedTree):
        everything(TreeStore.open(tmp_path / "tree", checked_bytes_max=0))
    environment = Environment(
        tmp_path / "tree", map_bytes=1 << 30, locked=True, durable=True, damage=DamagedTree
    )
    assert file.stat().st_size == length
    with pytest.raises((DamagedTree, lmdb.Error)):
        environment.database(b"nodes")
    environment.close()


def test_the_format_is_that_of_lmdb_0_9_whatever_the_library_makes_by_default(tmp_path):
    """New files have LMDB 0.9's format, even if LMDB_DEFAULT_LIB_VERSION asks for another.

    The test needs a subprocess, because py-lmdb reads that variable when it is loaded.
    """
    program = (
        "import sys, pathlib, coord.server.storage.storage as start\n"
        "for _ in range(2): start.Storage.open(pathlib.Path(sys.argv[1]), 1).close()"
    )
    environment = os.environ | {"LMDB_DEFAULT_LIB_VERSION": "1"}
    subprocess.run([sys.executable, "-c", program, tmp_path / "data"], env=environment, check=True)
    Storage.open(tmp_path / "data", 1).close()


def test_a_whole_file_of_another_format_is_not_called_damaged(tmp_path):
    DataFolder(tmp_path, 1).close()
    other: Any = {"lib_version": 1}
    lmdb.open(str(tmp_path / "log"), **other).close()
    with pytest.raises(DataFolderError, match="has the format of LMDB 1, but coord reads"):
        Storage.open(tmp_path, 1)


@pytest.fixture
def addresses():
    """A function that limits this process's address space, in bytes, until the test ends.

    What the process uses already counts as 1 GiB, because earlier tests leave threads and maps.
    """
    before = resource.getrlimit(resource.RLIMIT_AS)

    def limit(most):
        if most != resource.RLIM_INFINITY:
            with suppress(FileNotFoundError), open("/proc/self/statm") as sizes:
                most += int(sizes.read().split()[0]) * resource.getpagesize() - (1 << 30)
        resource.setrlimit(resource.RLIMIT_AS, (most, before[1]))

    yield limit
    resource.setrlimit(resource.RLIMIT_AS, before)


def test_a_small_address_space_gets_smaller_maps(tmp_path, addresses):
    """Storage opens in an address space of 512 GiB (39 bits), as on small single-board machines."""
    addresses(1 << 39)
    storage = Storage.open(tmp_path / "data", 1)
    fill(storage.tree, 10)
    _name, received = storage.begin_import()  # a second map of a tree, beside the first
    received.abort()
    storage.close()
    addresses(resource.RLIM_INFINITY)
    Storage.open(tmp_path / "data", 1).close()


def test_a_file_that_does_not_fit_into_the_addresses_is_refused_with_a_reason(tmp_path, addresses):
    file = tmp_path / "data.mdb"
    file.touch()
    os.truncate(file, 6 << 30)
    addresses(16 << 30)
    # The map takes all free addresses, because a quarter is too small for the file.
    assert map_bytes_for(file, 1 << 40) == 8 << 30
    addresses(4 << 30)
    with pytest.raises(DataFolderError, match=r"6144 MiB\) does not fit .*ulimit -v"):
        map_bytes_for(file, 1 << 40)


def test_a_process_without_any_free_address_is_refused(tmp_path):
    program = (
        "import sys, pathlib, resource, coord.server.storage.lmdb_environment as environment\n"
        "resource.setrlimit(resource.RLIMIT_AS, (1, resource.RLIM_INFINITY))\n"
        "try: environment.map_bytes_for(pathlib.Path(sys.argv[1]), 1 << 40)\n"
        "except (environment.DataFolderError, MemoryError): sys.exit(0)\n"
        "sys.exit(1)"
    )
    subprocess.run([sys.executable, "-c", program, tmp_path / "data.mdb"], timeout=60, check=True)


@pytest.mark.parametrize(("file_gib", "map_gib"), [(1, 2), (1.5, 8)])
def test_a_map_lets_its_file_double(tmp_path, addresses, file_gib, map_gib):
    file = tmp_path / "data.mdb"
    file.touch()
    os.truncate(file, int(file_gib * (1 << 30)))
    addresses(16 << 30)
    assert map_bytes_for(file, 1 << 40) == map_gib << 30


@pytest.mark.parametrize(("blocks", "wanted"), [(10, (5120, 1024)), (0, (sys.maxsize,) * 2)])
def test_blocks_that_are_reserved_for_root_are_not_free(tmp_path, monkeypatch, blocks, wanted):
    status = SimpleNamespace(f_bsize=4096, f_frsize=512, f_blocks=blocks, f_bfree=3, f_bavail=2)
    monkeypatch.setattr("coord.base.host.unix.statvfs", lambda _path: status)
    assert volume_bytes(tmp_path) == wanted


@pytest.mark.parametrize("below", ["", "new/newer"])
def test_an_interrupted_write_removes_what_it_made_and_nothing_else(tmp_path, below):
    with pytest.raises(SystemExit), new_folder(tmp_path / below) as made, whole_file(made / "file"):
        raise SystemExit
    assert list(tmp_path.iterdir()) == []


def test_a_commit_or_a_flush_that_fails_is_never_taken_for_done(tmp_path):
    environment = Environment(
        tmp_path, map_bytes=1 << 20, locked=True, durable=True, damage=DamagedTree
    )
    transaction = environment.write()
    transaction.abort()
    with pytest.raises(StorageFailed):
        environment.commit(transaction)
    environment.close()
    with pytest.raises(StorageFailed):
        environment.flush()
