"""The data folder of one replica: its lock, its identity and its trees. See docs/design/storage.md.

A tree is a subfolder with the znodes. A snapshot arrives as a new tree, and the log records which
tree is valid. coord refuses a folder that holds foreign files, other than `lost+found` and the
like.
"""

import json
import os
import re
import shlex
import shutil
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Final

from coord.base.host import unix
from coord.base.host.files import is_file, is_folder, is_there
from coord.server.storage.errors import DataFolderError, FullFolder, StorageError, StorageFailed
from coord.server.storage.lmdb_environment import (
    DATA,
    LOG,
    new_folder,
    raise_if_full,
    refuse_other_hosts,
    sync_folder,
    whole_file,
)
from coord.server.storage.write_ahead import AHEAD

FORMAT: Final = 2
"""The newest layout; a higher number is refused. Format 2 adds the write-ahead file."""
_FIRST_FORMAT: Final = 1

LOCK: Final = "lock"
HISTORY: Final = "history"
IDENTITY: Final = "identity.json"
_IDENTITY_UNFINISHED: Final = "identity.json.new"
"""An interrupted first start of an earlier release leaves this file."""
_TREE: Final = re.compile(r"tree\.(\d+)")

_LOST_DISKS: Final = "lost-disks.json"
_MET_ENSEMBLE: Final = "met-ensemble"
"""This file lies beside the log, so it goes wherever the log is moved or mounted."""

_OF_NEW_VOLUME: Final = re.compile(
    r"\..*|lost\+found|a?quota\.(user|group)|System Volume Information|\$RECYCLE\.BIN|myid"
)
"""What new volumes and home folders hold, and the `myid` of a ZooKeeper server that never ran."""
_OF_ZOOKEEPER: Final = "version-2"

TO_EMPTY: Final = 'empty the data folder ("Emptying a data folder" in docs/operating/failures.md)'
"""Moving the folder instead fails on a mount point, or takes a mounted log along."""


class DataFolder:
    """An open data folder, locked for this process."""

    def __init__(self, path: Path, replica_id: int) -> None:
        """Create the folder if needed, lock it, and check its identity."""
        refuse_other_hosts()
        self.path = path
        self.replica_id = replica_id
        self.log_path = path / LOG
        with _usable(path):
            if not is_there(path):
                # If the flush fails, the folder must go: the next start would not flush its name.
                with new_folder(path):
                    sync_folder(path.parent)
            _refuse_foreign(path, replica_id)
            in_use = DataFolderError(
                f"The data folder {path} is in use by another process. Stop that process, or name"
                " another folder."
            )
            self._lock = locked(os.open(path / LOCK, os.O_RDWR | os.O_CREAT, 0o600), in_use)
        try:
            with _usable(path):
                _require_writable(path)
            self._format = _claim(path, replica_id)
        except BaseException:
            self.close()
            raise
        self._opened = path.stat()

    def bring_up_to_date(self) -> None:
        """Raise the folder's format to the newest, which older releases refuse."""
        if self._format < FORMAT:
            self._refuse_replaced()
            _write_identity(self.path, FORMAT, self.replica_id)
            self._format = FORMAT

    def tree_path(self, name: str) -> Path:
        """Return the folder of a tree."""
        if not _TREE.fullmatch(name):
            raise ValueError(
                f"name must be the name of a tree's folder, such as 'tree.1', not {name!r}"
            )
        return self.path / name

    def trees(self) -> list[str]:
        """Return the names of all trees, including unfinished ones."""
        self._refuse_replaced()
        return sorted(entry.name for entry in self.path.iterdir() if _TREE.fullmatch(entry.name))

    def new_tree(self) -> str:
        """Return a name that no tree has."""
        return f"tree.{max(map(tree_number, self.trees()), default=0) + 1}"

    def remove_tree(self, name: str) -> None:
        """Remove a tree. It must not be the valid one."""
        self._refuse_replaced()
        try:
            shutil.rmtree(self.tree_path(name))
        except FileNotFoundError:
            return
        except OSError as error:
            raise_if_full(error, self.path)  # with copy-on-write, even deleting takes room
            raise StorageFailed(
                f"cannot remove the unused tree {self.path / name}: {error.strerror}; check the"
                " disk and the permissions"
            ) from error
        sync_folder(self.path)

    def remove_trees(self, named: str | None, *, but_newer: bool = False) -> None:
        """Remove all trees but the named one; `but_newer` also keeps those created after it."""
        for name in self.trees():
            is_newer = named is not None and tree_number(name) > tree_number(named)
            if name != named and not (but_newer and is_newer):
                self.remove_tree(name)

    def _refuse_replaced(self) -> None:
        with suppress(OSError):
            if os.path.samestat(self._opened, self.path.stat()):
                return
        raise StorageFailed(
            f"the data folder {self.path} is gone or replaced, and no tree can be stored there: put"
            " it back, or start this replica with an empty folder while the others serve"
        )

    def close(self) -> None:
        """Release the lock; may be repeated."""
        if self._lock >= 0:
            os.close(self._lock)
            self._lock = -1


def check_folder(path: Path, replica_id: int) -> None:
    """Raise DataFolderError if the folder is not this replica's. It locks and writes nothing."""
    refuse_other_hosts()
    with _usable(path), suppress(FileNotFoundError):  # a start creates a missing folder
        _refuse_foreign(path, replica_id)
        if identity := _read_identity(path, replica_id):
            _refuse_other(path, replica_id, *identity)


def replica_of(path: Path) -> int:
    """Return the id of the replica that owns a data folder; raises DataFolderError."""
    identity = _read_identity(path, None)
    if identity is None:
        _refuse_lost_identity(path, None)
        raise DataFolderError(
            f"The folder {path} is not a data folder of coord: it has no {IDENTITY}. Name the"
            " data_dir of a replica."
        )
    return identity[1]


def identity_command(path: Path, replica_id: int | None) -> str:
    """Return a shell command that rewrites a folder's identity; None gives the placeholder ID."""
    layout = FORMAT if os.path.exists(path / LOG / AHEAD) else _FIRST_FORMAT
    text = f'{{"format": {layout}, "replica": {replica_id or "ID"}}}'
    return f"echo '{text}' > {shlex.quote(str(path / IDENTITY))}"


def _way_to_identity(path: Path, replica_id: int | None) -> str:
    return (
        "That file holds no data: keep the folder. If the folder is that of replica"
        f" {replica_id or 'ID'}, write the file anew: `{identity_command(path, replica_id)}`"
    )


def _refuse_lost_identity(path: Path, replica_id: int | None) -> None:
    """Refuse a folder that holds a tree but no identity, and say how to repair it.

    A folder that holds only a log is another case: its own volume may not be mounted.
    """
    if any(file.stat().st_size for file in path.glob(f"tree.*/{DATA}")):
        raise DataFolderError(
            f"The data folder {path} holds a replica's data, but its {IDENTITY} is gone."
            f" {_way_to_identity(path, replica_id)}"
        )


def give_to_owner(path: Path) -> None:
    """When run as root, give the files in a folder to the folder's owner, who runs the service."""
    if unix.geteuid() or not path.exists():
        return
    owner = path.stat()
    for part in path.iterdir() if owner.st_uid else ():
        if not _OF_NEW_VOLUME.fullmatch(part.name):
            for made in (part, *(part.rglob("*") if part.is_dir() else ())):
                # network shares may refuse; the next start reports the file
                with suppress(OSError):
                    found = made.lstat()  # a needless chown makes a scrub reread the file
                    if (found.st_uid, found.st_gid) != (owner.st_uid, owner.st_gid):
                        unix.chown(made, owner.st_uid, owner.st_gid, follow_symlinks=False)


@contextmanager
def _usable(path: Path) -> Iterator[None]:
    try:
        yield
    except OSError as error:
        raise_if_full(error, path, FullFolder)
        is_denied = isinstance(error, PermissionError)
        who = f" for user {unix.geteuid()}, who should own all of it" if is_denied else ""
        place = "" if error.filename in (None, str(path)) else f" ({error.filename})"
        raise DataFolderError(
            f"The data folder {path} cannot be used: {error.strerror}{who}{place}. Check that its"
            " disk is mounted, and only then the path and its permissions."
        ) from error


def _require_writable(path: Path) -> None:
    """Raise OSError if a file of the log or a tree is not writable, as after a start by root."""
    trees = [part for part in path.iterdir() if _TREE.fullmatch(part.name)]
    for folder in (path / LOG, *trees):
        for name in _contents(folder) if is_there(folder) else ():
            if is_file(folder / name):
                os.close(os.open(folder / name, os.O_RDWR))


def tree_number(tree: str) -> int:
    """Return the number in a tree's name."""
    return int(tree.partition(".")[2])


def locked(descriptor: int, refusal: StorageError) -> int:
    """Lock an open file and return it. If another process holds it, close it and raise."""
    try:
        unix.flock(descriptor, unix.LOCK_EX | unix.LOCK_NB)
    except OSError as error:
        os.close(descriptor)
        raise (refusal if isinstance(error, BlockingIOError) else error) from None
    return descriptor


def _refuse_foreign(path: Path, replica_id: int) -> None:
    foreign = _contents(path) - {LOCK, _IDENTITY_UNFINISHED}
    if foreign == {LOG} and is_folder(path / LOG) and not _contents(path / LOG):
        return  # a new volume for the log; there is no tree, so no log was lost
    # The identity is checked last, because a process that is starting may have just written it.
    if not foreign or is_there(path / IDENTITY):
        return
    _refuse_lost_identity(path, replica_id)
    if _OF_ZOOKEEPER in foreign:
        raise DataFolderError(
            f"The folder {path} holds the data of a ZooKeeper server ({_OF_ZOOKEEPER}), which coord"
            " leaves alone: name another folder, and bring the data with `coord import`."
        )
    rest = (
        " If it was one, restore its missing files, for example by mounting its volume. If other"
        f" replicas have the data, you can also {TO_EMPTY}."
    )
    raise DataFolderError(
        f"The folder {path} is not empty and is not a data folder of coord (it holds"
        f" {min(foreign)!r}). Name an empty or a new folder.{rest if LOG in foreign else ''}"
    )


def _contents(path: Path) -> set[str]:
    return {entry.name for entry in path.iterdir() if not _OF_NEW_VOLUME.fullmatch(entry.name)}


def _read_identity(path: Path, expected: int | None) -> tuple[int, int] | None:
    try:
        text = (path / IDENTITY).read_bytes()
    except FileNotFoundError:
        return None
    except OSError as error:
        raise DataFolderError(
            f"The file {path / IDENTITY} cannot be read: {error}. Check its permissions and the"
            " disk."
        ) from error
    try:
        fields = json.loads(text)
        return int(fields["format"]), int(fields["replica"])
    except ValueError, KeyError, TypeError:
        way = _way_to_identity(path, expected)
        raise DataFolderError(f"The file {path / IDENTITY} is damaged. {way}") from None


def _write_identity(path: Path, layout: int, replica_id: int) -> None:
    try:
        with whole_file(path / IDENTITY) as file:
            file.write(json.dumps({"format": layout, "replica": replica_id}).encode())
    except OSError as error:
        raise_if_full(error, path, FullFolder)
        raise DataFolderError(
            f"The data folder {path} cannot be written: {error.strerror}. Check its permissions"
            " and the disk."
        ) from error


def _claim(path: Path, replica_id: int) -> int:
    identity = _read_identity(path, replica_id)
    if identity is None:
        _write_identity(path, _FIRST_FORMAT, replica_id)
    layout, owner = identity or (_FIRST_FORMAT, replica_id)
    _refuse_other(path, replica_id, layout, owner)
    return layout


def _refuse_other(path: Path, replica_id: int, layout: int, owner: int) -> None:
    if layout > FORMAT:
        raise DataFolderError(
            f"The data folder {path} has format {layout}, written by a newer coord; this one knows"
            f" formats up to {FORMAT}. Upgrade coord on this host."
        )
    if owner != replica_id:
        raise DataFolderError(
            f"The data folder {path} belongs to replica {owner}, not to replica {replica_id}."
            " Correct `id` or `data_dir` in the configuration."
        )


Disks = frozenset[tuple[int, int]]
"""Pairs of replica id and disk id."""


def remember_lost_disks(folder: Path, lost: Disks) -> None:
    """Record durably which voters have lost their disks: see `founding.rescue_last_disk`."""
    with whole_file(folder / _LOST_DISKS) as file:
        file.write(json.dumps(sorted(lost)).encode())


def lost_disks(folder: Path) -> Disks:
    """Return the recorded disks; none if the file is missing or unreadable."""
    try:
        found = json.loads((folder / _LOST_DISKS).read_bytes())
        return frozenset((int(replica), int(birth)) for replica, birth in found)
    except OSError, ValueError, TypeError:
        return frozenset()


def remember_ensemble(folder: Path) -> None:
    """Record durably that this empty folder's replica is a member of an existing ensemble."""
    with whole_file(folder / LOG / _MET_ENSEMBLE):
        pass


def has_met_ensemble(folder: Path) -> bool:
    """Whether `remember_ensemble` has run. That matters only while the folder is empty."""
    with _usable(folder):
        return is_there(folder / LOG / _MET_ENSEMBLE, follow_symlinks=False)
