"""Decides at a start whether the trees belong to the log, and which trees may be deleted.

The log may have a volume of its own, so a wrong mount can put an old log beside newer trees. Tree
names repeat between data folders, and prove nothing.

Rules

1. These checks only read. A refusal deletes nothing, and marks no tree as distrusted.
2. If the tree that the log names fits that log, all other trees are leftovers: they are unfinished,
   were replaced, or have never served.
3. Otherwise, a tree with a checkpoint may be the last copy of the data. It stays until a snapshot
   is installed. Stand-ins and unfinished transfers have no checkpoint.
"""

from contextlib import suppress

from coord.base.jute import DecodeError
from coord.core.consensus.configuration import Configuration, shown_number
from coord.server.storage.errors import DamagedEntry, UnmatchedLog
from coord.server.storage.folder import TO_EMPTY, DataFolder, tree_number
from coord.server.storage.log import DurableLog
from coord.server.storage.tree_file import checkpoint_in


def unmatched(folder: DataFolder, reason: str) -> UnmatchedLog:
    """Return the refusal of a log and a tree that do not belong together."""
    return UnmatchedLog(
        f"The log and the tree in {folder.path} do not belong together: {reason}. Nothing was"
        f" deleted. Check that the right volume is mounted at {folder.log_path}; an old volume may"
        " hide the right log. Only if that log is lost and other replicas have the data,"
        f" {TO_EMPTY}"
    )


def refuse_unnamed_trees(folder: DataFolder, log: DurableLog) -> None:
    """Refuse a folder that lacks the log's tree, and has another tree in its place."""
    trees = folder.trees()
    if log.tree in trees or log.distrust:
        return
    for name in trees:
        # A young replica's tree has no checkpoint either, but a transfer gets a higher number.
        is_older = log.tree is not None and tree_number(name) < tree_number(log.tree)
        if is_older or checkpoint_in(folder.tree_path(name)) is not None:
            raise unmatched(
                folder, f"the log names {log.tree or 'no tree'}, but the folder holds {name}"
            )


def refuse_other_ensembles(folder: DataFolder, log: DurableLog, trees: list[str]) -> None:
    """Refuse a folder in which one of these trees is of another ensemble than the log."""
    own = _ensemble_of(log)
    for name in trees:
        checkpoint = checkpoint_in(folder.tree_path(name))
        other = 0 if checkpoint is None else _ensemble_in(checkpoint.configuration)
        if own and other and own != other:
            raise unmatched(
                folder,
                f"the log is of the ensemble {shown_number(own)}, but {name} is of the ensemble"
                f" {shown_number(other)}, as after a restore",
            )


def remove_unfinished_trees(folder: DataFolder, log: DurableLog) -> None:
    """Remove the trees that the log does not name, and that hold no state (rule 3)."""
    for name in folder.trees():
        if name != log.tree and checkpoint_in(folder.tree_path(name)) is None:
            folder.remove_tree(name)


def _ensemble_of(log: DurableLog) -> int:
    """Return the ensemble of a log; 0 if that is unknown."""
    configuration = log.configuration
    if not configuration and log.hard.commit_index:  # else entry 1 may still be replaced
        with suppress(IndexError, DamagedEntry):
            configuration = log.read(1, 1, 0)[0].payload
    return _ensemble_in(configuration)


def _ensemble_in(configuration: bytes) -> int:
    try:
        return Configuration.decode(configuration).ensemble
    except DecodeError:
        return 0
