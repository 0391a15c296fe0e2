"""The data folder of one replica: who may use it, and what lies in it.

lock              held with flock while a process uses the folder
identity.json     format version and replica id; written before anything else
log/              the durable log (`log.py`)
tree.N/           a tree (`tree.py`); the log names the one that counts: see `storage.py`
lost-disks.json   which voters have come with another disk than the one that counts
.addresses.json   the last IP addresses of the members' names; a cache

Nothing is written to a folder that holds something else, unless a volume brings that by itself.
"""

import json
import os
import shlex
import shutil
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Final

import attrs

from coord import unix
from coord.frozen import frozen
from coord.lazy import lazy_pattern
from coord.storage.environment import DATA, FOLDER_MODE, LOG, sync_folder, whole_file
from coord.storage.errors import DataFolderError, StorageFailed
from coord.storage.write_ahead import AHEAD

FORMAT: Final = 2
"""The layout of the folder; a folder with a greater number is refused. In the second one the log
may be written ahead (`write_ahead`), which the first releases would not see."""
_FIRST_FORMAT: Final = 1

LOCK: Final = "lock"
IDENTITY: Final = "identity.json"
_IDENTITY_UNFINISHED: Final = "identity.json.new"
"""Of an earlier release, when its first start was cut short."""
_TREE: Final = lazy_pattern(r"tree\.(\d+)")

_LOST_DISKS: Final = "lost-disks.json"

_BROUGHT: Final = lazy_pattern(
    r"\..*|lost\+found|a?quota\.(user|group)|System Volume Information|\$RECYCLE\.BIN|myid"
)
"""What volumes, mounts and new home folders hold from the start, and ZooKeeper's number of a server
that has never run."""
_OF_ZOOKEEPER: Final = "version-2"


@frozen
class Identity:
    """What a folder says of itself."""

    format: int
    """Version of the layout, from 1."""
    replica: int
    """The replica it belongs to, 1..255."""


class DataFolder:
    """An open data folder, locked for this process."""

    def __init__(self, path: Path, identity: Identity, lock: int) -> None:
        self.path = path
        self._identity = identity
        self._lock = lock
        self._opened = path.stat()

    @classmethod
    def open(cls, path: Path, replica_id: int) -> "DataFolder":
        """Lock the folder, which is made when it is not there, and check whose it is."""
        with _usable(path):
            if not path.exists():
                path.mkdir(FOLDER_MODE, parents=True)
                sync_folder(path.parent)
            _refuse_strangers(path, replica_id)
            lock = _locked(path)
        try:
            with _usable(path):
                _try_files(path)
            identity = _read_identity(path, replica_id)
            if identity is None:
                identity = Identity(_FIRST_FORMAT, replica_id)
                _write_identity(path, identity)
            else:
                _check_identity(path, identity, replica_id)
        except BaseException:
            os.close(lock)
            raise
        return cls(path, identity, lock)

    @property
    def replica_id(self) -> int:
        """Whose folder it is."""
        return self._identity.replica

    def bring_up_to_date(self) -> None:
        """Refuse the folder to releases that do not know its newest layout."""
        if self._identity.format < FORMAT:
            self._refuse_another()
            newest = Identity(FORMAT, self.replica_id)
            _write_identity(self.path, newest)
            self._identity = newest

    @property
    def log_path(self) -> Path:
        """Where the log lies."""
        return self.path / LOG

    def tree_path(self, name: str) -> Path:
        """Return where the tree of this name lies."""
        if not _TREE.fullmatch(name):
            raise ValueError(f"not the name of a tree: {name!r}")
        return self.path / name

    def trees(self) -> list[str]:
        """Return the names of all trees there are, whole or not."""
        self._refuse_another()
        return sorted(entry.name for entry in self.path.iterdir() if _TREE.fullmatch(entry.name))

    def new_tree(self) -> str:
        """Return a name that no tree has."""
        return f"tree.{max(map(_number, self.trees()), default=0) + 1}"

    def remove_tree(self, name: str) -> None:
        """Remove a tree that the log does not name."""
        self._refuse_another()
        try:
            shutil.rmtree(self.tree_path(name))
        except FileNotFoundError:
            return
        except OSError as error:
            raise StorageFailed(f"cannot remove {name}: {error.strerror}") from error
        sync_folder(self.path)

    def remove_trees(self, named: str | None, *, but_newer: bool = False) -> None:
        """Remove all trees but the one that the log names; `but_newer`: and those made after it."""
        for name in self.trees():
            is_newer = named is not None and _number(name) > _number(named)
            if name != named and not (but_newer and is_newer):
                self.remove_tree(name)

    def _refuse_another(self) -> None:
        """Raise StorageFailed if the path leads elsewhere by now: trees there are not ours."""
        with suppress(OSError):
            if os.path.samestat(self._opened, self.path.stat()):
                return
        raise StorageFailed(
            f"the data folder {self.path} is gone or replaced, and no tree can be stored there: put"
            " it back, or start this replica with an empty folder while the others serve"
        )

    def close(self) -> None:
        """Let others use the folder; may be repeated."""
        if self._lock >= 0:
            os.close(self._lock)
            self._lock = -1


def replica_of(path: Path) -> int:
    """Return whose data folder it is; DataFolderError when it is none."""
    identity = _read_identity(path, None)
    if identity is None:
        _refuse_lost_identity(path, None)
        raise DataFolderError(f"The folder {path} is not a data folder of coord.")
    return identity.replica


def identity_command(path: Path, replica_id: int | None) -> str:
    """Return a shell's command that writes a folder's identity anew; None: ID stands for the id."""
    layout = FORMAT if os.path.exists(path / LOG / AHEAD) else _FIRST_FORMAT
    text = f'{{"format": {layout}, "replica": {replica_id or "ID"}}}'
    return f"echo '{text}' > {shlex.quote(str(path / IDENTITY))}"


def _way_to_identity(path: Path, replica_id: int | None) -> str:
    return (
        "That file holds no data: keep the folder. If the folder is that of replica"
        f" {replica_id or 'ID'}, write the file anew: `{identity_command(path, replica_id)}`"
    )


def _refuse_lost_identity(path: Path, replica_id: int | None) -> None:
    """Refuse a folder without its identity that holds a tree, and say how to mend it.

    A log alone is another case: it has a volume of its own, and that of the rest is missing.
    """
    if any(file.stat().st_size for file in path.glob(f"tree.*/{DATA}")):
        raise DataFolderError(
            f"The data folder {path} holds a replica's data, but its {IDENTITY} is gone."
            f" {_way_to_identity(path, replica_id)}"
        )


def give_to_owner(path: Path) -> None:
    """Let what root has made in a folder belong to the owner of that folder: a service goes on."""
    if unix.geteuid() or not path.exists():
        return
    owner = path.stat()
    for part in path.iterdir() if owner.st_uid else ():
        if not _BROUGHT.fullmatch(part.name):
            for made in (part, *part.rglob("*")):
                with suppress(OSError):  # as on some shares: the next start says what it cannot use
                    unix.chown(made, owner.st_uid, owner.st_gid, follow_symlinks=False)


@contextmanager
def _usable(path: Path) -> Iterator[None]:
    """Say in one sentence what the system has against a folder."""
    try:
        yield
    except OSError as error:
        is_denied = isinstance(error, PermissionError)
        who = f" for user {unix.geteuid()}, who should own all of it" if is_denied else ""
        place = "" if error.filename in (None, str(path)) else f" ({error.filename})"
        raise DataFolderError(
            f"The data folder {path} cannot be used: {error.strerror}{who}{place}."
        ) from error


def _try_files(path: Path) -> None:
    """Raise OSError for a file that cannot be written, as after a start or a copy by root.

    What lies beside log and trees may be somebody else's.
    """
    trees = [part for part in path.iterdir() if _TREE.fullmatch(part.name)]
    for folder in (path / LOG, *trees):
        for name in _not_brought(folder) if folder.exists() else ():
            if (folder / name).is_file():
                os.close(os.open(folder / name, os.O_RDWR))


def _number(tree: str) -> int:
    return int(tree.partition(".")[2])


def _locked(path: Path) -> int:
    """Return the descriptor that holds the lock."""
    lock = os.open(path / LOCK, os.O_RDWR | os.O_CREAT, 0o600)
    try:
        unix.flock(lock, unix.LOCK_EX | unix.LOCK_NB)
    except BlockingIOError:
        os.close(lock)
        raise DataFolderError(f"The data folder {path} is in use by another process.") from None
    except BaseException:
        os.close(lock)
        raise
    return lock


def _refuse_strangers(path: Path, replica_id: int) -> None:
    """Refuse a folder that holds something, and does not say that it is coord's."""
    strangers = _not_brought(path) - {LOCK, _IDENTITY_UNFINISHED}
    if strangers == {LOG} and (path / LOG).is_dir() and not _not_brought(path / LOG):
        return  # a new volume for the log: without a tree beside it there is none to be lost
    if not strangers or (path / IDENTITY).exists():  # last: another process may begin here now
        return
    _refuse_lost_identity(path, replica_id)
    if _OF_ZOOKEEPER in strangers:
        raise DataFolderError(
            f"The folder {path} holds the data of a ZooKeeper server ({_OF_ZOOKEEPER}), which coord"
            " leaves alone: name another folder, and bring the data with `coord import`."
        )
    rest = (
        " If it was one, bring back what is gone, as by mounting its volume. If other replicas have"
        " the data, an empty folder with an empty log will do, too."
    )
    raise DataFolderError(
        f"The folder {path} is not empty and is not a data folder of coord"
        f" (it holds {min(strangers)!r}).{rest if LOG in strangers else ''}"
    )


def _not_brought(path: Path) -> set[str]:
    """Return the names in a folder but for what a new volume holds."""
    return {entry.name for entry in path.iterdir() if not _BROUGHT.fullmatch(entry.name)}


def _read_identity(path: Path, expected: int | None) -> Identity | None:
    """Return what the folder says of itself; None when it is new."""
    try:
        text = (path / IDENTITY).read_bytes()
    except FileNotFoundError:
        return None
    except OSError as error:
        raise DataFolderError(f"The file {path / IDENTITY} cannot be read: {error}.") from error
    try:
        fields = json.loads(text)
        return Identity(format=int(fields["format"]), replica=int(fields["replica"]))
    except (ValueError, KeyError, TypeError):
        way = _way_to_identity(path, expected)
        raise DataFolderError(f"The file {path / IDENTITY} is damaged. {way}") from None


def _write_identity(path: Path, identity: Identity) -> None:
    """Mark a folder, durably and at once."""
    try:
        with whole_file(path / IDENTITY) as file:
            file.write(json.dumps(attrs.asdict(identity)).encode())
    except OSError as error:
        raise DataFolderError(
            f"The data folder {path} cannot be written: {error.strerror}."
        ) from error


def _check_identity(path: Path, identity: Identity, replica_id: int) -> None:
    """Refuse a folder that this replica must not use."""
    if identity.format > FORMAT:
        raise DataFolderError(
            f"The data folder {path} has format {identity.format}, written by a newer coord;"
            f" this one knows formats up to {FORMAT}."
        )
    if identity.replica != replica_id:
        raise DataFolderError(
            f"The data folder {path} belongs to replica {identity.replica},"
            f" not to replica {replica_id}."
        )


Disks = frozenset[tuple[int, int]]
"""Replicas, each with the number that its disk was born with."""


def remember_lost_disks(folder: Path, lost: Disks) -> None:
    """Write them down, durably: who has seen those of all others knows that its own is the last."""
    with whole_file(folder / _LOST_DISKS) as file:
        file.write(json.dumps(sorted(lost)).encode())


def lost_disks(folder: Path) -> Disks:
    """Return those that were written down; none where that cannot be read."""
    try:
        found = json.loads((folder / _LOST_DISKS).read_bytes())
        return frozenset((int(replica), int(birth)) for replica, birth in found)
    except (OSError, ValueError, TypeError):
        return frozenset()
