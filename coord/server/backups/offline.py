"""Takes a backup from the data folder of a stopped replica."""

import shutil
import time
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager
from pathlib import Path

from coord.core.consensus.configuration import Configuration
from coord.core.consensus.log import HardState
from coord.server.backups.backup_file import Backup
from coord.server.backups.catch_up import (
    STALE_ACCEPTED,
    accept_stale,
    bring_up_to_date,
    finish_checkpoint,
)
from coord.server.storage.errors import (
    DamagedEntry,
    DamagedLog,
    DataFolderError,
    LostFrames,
    LostLog,
)
from coord.server.storage.folder import DataFolder, give_to_owner, replica_of
from coord.server.storage.quarantine import Cause, impose
from coord.server.storage.scratch import scratch_folder
from coord.server.storage.storage import Storage
from coord.server.storage.tree import TreeStore


def open_stopped(path: Path, *, may_lack_entries: bool = False, salvages: bool = False) -> Storage:
    """Open a data folder that holds a state; raises StorageError."""
    storage = Storage.open(
        path, replica_of(path), may_lack_entries=may_lack_entries, salvages=salvages
    )
    if storage.log.last_index:
        return storage
    let_go(storage)
    if storage.damaged_index is not None:
        raise DamagedEntry(storage.damaged_index)
    raise DataFolderError(
        f"The data folder {path} is empty: it holds no znodes. Name the folder of a replica that"
        " has served."
    )


def let_go(storage: Storage) -> None:
    """Close a data folder, and give its files back to the folder's owner."""
    storage.close()
    give_to_owner(storage.folder.path)


@contextmanager
def stopped_backup(path: Path, tell: Callable[[str], None]) -> Iterator[Backup]:
    """Take a backup of what is committed in a data folder; raises StorageError.

    `tell` gets a sentence about entries that are left out, because they may be uncommitted or the
    log is damaged or gone. The tree is usable without the log, and holds only committed entries.
    """
    try:
        storage = _opened_or_salvaged(path, tell)
    except (DamagedLog, LostLog) as error:
        fault = f"the log in {path} is gone" if isinstance(error, LostLog) else str(error)
        with _tree_alone(path, fault) as tree:
            tell(
                f"{fault}. The backup lacks all writes after entry {tree.point.index}; another"
                " replica may have them"
            )
            if tree.file.excess:  # a rescue, which would accept this tree, needs the log
                tell(STALE_ACCEPTED)
                yield from _backup_of_stale(tree.file.environment.path)
            else:
                yield from _backup_of(tree)
        return
    log, hard = storage.log, storage.hard_state()
    last = log.last_index
    try:
        bring_up_to_date(storage.tree, log, min(hard.commit_index, last))
        # The stored commit index lags. But if this replica is the only voter, all that it has
        # stored is committed.
        if _is_only_voter(storage, hard):
            bring_up_to_date(storage.tree, log, last)
        elif not storage.tree.configuration:
            raise DataFolderError(
                f"the data in {path} do not show that any write was committed: take the backup"
                " from another replica, or from the ensemble while it serves"
            )
        elif hard.commit_index < last:
            tell(
                f"entries {hard.commit_index + 1} to {last} of the log are left out, because the"
                f" data in {path} do not show whether they were committed. For a complete backup,"
                " take it from the ensemble while it serves. `coord rescue` keeps these entries"
            )
        if storage.damaged_index is not None:
            tell(
                f"{DamagedEntry(storage.damaged_index)}. The backup lacks all writes after entry"
                f" {storage.tree.point.index}; another replica may have them"
            )
        yield from _backup_of(storage.tree)
    finally:
        let_go(storage)


def _opened_or_salvaged(path: Path, tell: Callable[[str], None]) -> Storage:
    """Open a folder for a backup, also without its write-ahead file.

    That erases the sign of the loss, so the folder is quarantined first.
    """
    try:
        return open_stopped(path, may_lack_entries=True)
    except LostFrames as error:
        fault = str(error)
    with closing(DataFolder(path, replica_of(path))):
        impose(path, Cause.OLDER_COPY, "a backup found its write-ahead file cut short or gone")
    storage = open_stopped(path, may_lack_entries=True, salvages=True)
    tell(f"{fault}. The backup lacks any writes after entry {storage.log.last_index}")
    return storage


def _backup_of(tree: TreeStore) -> Iterator[Backup]:
    backup = Backup.begin(tree, time.time_ns() // 1_000_000)
    assert backup is not None, (
        "a bug in coord: a tree that is verified and has a checkpoint must allow a backup"
    )
    yield backup
    backup.close()


def _backup_of_stale(path: Path) -> Iterator[Backup]:
    """Back up a copy with a new digest. The tree itself must go on raising its alert."""
    with scratch_folder(".stale-", path.parent) as scratch:
        shutil.copytree(path, scratch / path.name)
        with closing(TreeStore.open(scratch / path.name)) as copy:
            finish_checkpoint(copy)
            accept_stale(copy)
            yield from _backup_of(copy)


@contextmanager
def _tree_alone(path: Path, fault: str) -> Iterator[TreeStore]:
    folder = DataFolder(path, replica_of(path))
    nothing = (
        f"{fault}. No tree is known to be valid without the log, so take the backup from another"
        " replica"
    )
    try:
        trees = folder.trees()
        if len(trees) != 1:
            raise DamagedLog(nothing)
        with closing(TreeStore.open(folder.tree_path(trees[0]))) as tree:
            finish_checkpoint(tree)
            if not tree.configuration:  # it has no checkpoint, or its transfer did not end
                raise DamagedLog(nothing)
            yield tree
    finally:
        folder.close()
        give_to_owner(path)


def _is_only_voter(storage: Storage, hard: HardState) -> bool:
    """Tell whether this replica was the only voter for all uncommitted entries."""
    encoded = storage.tree.configuration
    if not encoded:  # the first configuration is in force before it is known to be committed
        encoded = storage.log.read(1, 1, 0)[0].payload
    is_newest = hard.configuration_index <= max(1, hard.commit_index)
    return is_newest and Configuration.decode(encoded).voters() == (storage.folder.replica_id,)
