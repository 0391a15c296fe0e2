"""Warns of file systems that are unfit for a data folder.

LMDB maps and locks its files, and its documentation excludes remote file systems. A replica also
needs flushed writes to survive a reboot.
"""

import os
import re
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Final, NamedTuple

from coord.server.storage.lmdb_environment import LOG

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


class Mount(NamedTuple):
    """What is mounted at or above a path. Both fields are "" when it is not known."""

    kind: str = ""
    """The type of the file system, as `findmnt` shows it."""
    source: str = ""
    """The mounted folder or file, as a path within that file system."""


def doubts(data_dir: Path, environment: Mapping[str, str]) -> Iterator[str]:
    """Yield a warning if the data folder is on an unfit file system, and one if its log is."""
    if environment.get(SCRATCH) == "1":
        return
    of_data, of_log = _doubt(data_dir), _doubt(data_dir / LOG)
    if of_data:
        yield f"the data folder {data_dir} is on {of_data}"
    if of_log and of_log != of_data:
        yield f"the log's folder {data_dir / LOG} is on {of_log}"


def _doubt(folder: Path) -> str:
    """Say on what a folder is, why that is unfit, and what to do; "" if it is fit."""
    mount = mount_of(folder)
    if why := objection(mount.kind):
        return f"{mount.kind}, {why}. Move it to a local disk"
    if is_anonymous(mount):
        return (
            "an anonymous volume: the data are lost with the container. To keep them, take a"
            " backup, and restore it into a named volume or a folder of the host"
        )
    return ""


def objection(kind: str) -> str:
    """Say why a type of file system, such as `fuse.sshfs`, is unfit; else ""."""
    return _UNFIT.get(kind.partition(".")[0], "")


def is_anonymous(mount: Mount) -> bool:
    """Whether this is a volume that Docker or Podman has made for one container."""
    return bool(re.search(r"/[0-9a-f]{64}/_data$", mount.source))


def kind_of(folder: Path) -> str:
    """Return the type of a folder's file system, as `findmnt` shows it; "" when it is not known."""
    return mount_of(folder).kind


def mount_of(path: Path) -> Mount:
    """Return the mount on which a folder or a file is."""
    try:
        descriptor = os.open(path, getattr(os, "O_PATH", os.O_RDONLY))
        try:
            told = Path(f"/proc/self/fdinfo/{descriptor}").read_bytes()
        finally:
            os.close(descriptor)
        mounts = Path("/proc/self/mountinfo").read_bytes().splitlines()
    except OSError:
        return Mount()
    number = told.partition(b"mnt_id:")[2].split()[:1]
    for line in mounts:
        if line.split()[:1] == number:
            kind, source = line.partition(b" - ")[2].split()[0], line.split()[3]
            return Mount(kind.decode(errors="replace"), source.decode(errors="replace"))
    return Mount()
