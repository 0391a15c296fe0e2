"""Warns of file systems that are unfit for a data folder.

LMDB maps and locks its files, and its documentation excludes remote file systems. A replica also
needs flushed writes to survive a reboot.
"""

import os
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Final

from coord.storage.lmdb_environment import LOG

SCRATCH: Final = "COORD_SCRATCH_DATA"
"""A 1 in this variable turns the warnings off, as for tests."""

_REMOTE: Final = "a remote file system, where locks, flushes and mapped files are not reliable"
_UNFIT: Final = {
    kind: why
    for kinds, why in {
        "nfs nfs4 cifs smb3 ceph afs lustre gpfs beegfs pvfs2 gfs2 ocfs2": _REMOTE,
        "9p virtiofs vboxsf vmhgfs prl_fs drvfs fakeowner": _REMOTE,  # shares of a machine's host
        "fuse fuseblk": "a file system in user space: its flushes may not reach a disk",
        "tmpfs ramfs devtmpfs rootfs": "which is memory: the data are lost when the host restarts",
        "overlay aufs": "a container's own layer: the data are lost with the container",
        "vfat msdos exfat": "which has no journal: a power cut may damage any file",
    }.items()
    for kind in kinds.split()
}


def doubts(data_dir: Path, environment: Mapping[str, str]) -> Iterator[str]:
    """Yield a warning if the data folder is on an unfit file system, and one if its log is."""
    if environment.get(SCRATCH) == "1":
        return
    kind, logs_kind = kind_of(data_dir), kind_of(data_dir / LOG)
    if why := objection(kind):
        yield f"the data folder {data_dir} is on {kind}, {why}. Move it to a local disk"
    if logs_kind != kind and (why := objection(logs_kind)):
        yield f"the log's folder {data_dir / LOG} is on {logs_kind}, {why}. Move it to a local disk"


def objection(kind: str) -> str:
    """Say why a type of file system, such as `fuse.sshfs`, is unfit; else ""."""
    return _UNFIT.get(kind.partition(".")[0], "")


def kind_of(folder: Path) -> str:
    """Return the type of a folder's file system, as `findmnt` shows it; "" when it is not known."""
    try:
        descriptor = os.open(folder, getattr(os, "O_PATH", os.O_RDONLY))
        try:
            told = Path(f"/proc/self/fdinfo/{descriptor}").read_bytes()
        finally:
            os.close(descriptor)
        mounts = Path("/proc/self/mountinfo").read_bytes().splitlines()
    except OSError:
        return ""
    number = told.partition(b"mnt_id:")[2].split()[:1]
    kinds = (line.partition(b" - ")[2].split()[0] for line in mounts if line.split()[:1] == number)
    return next(kinds, b"").decode(errors="replace")
