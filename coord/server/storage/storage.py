"""One replica's data folder, log and tree, opened together. See docs/design/storage.md.

Rules

1. The log records which tree is valid. A start removes the others, but only after it has found that
   this tree fits the log (`pairing`).
2. `log.base.index <= tree.point.index <= log.last_index`, and the tree's last applied entry has the
   same chain checksum in the tree and in the log.
3. Everything in the tree is committed, even if the stored commit index is lower.
4. A tree that is damaged, or differs from the other replicas', is marked in the log and never used
   again. An empty tree stands in until a snapshot arrives, and the log keeps the configuration.
"""

from contextlib import ExitStack
from pathlib import Path

import attrs

from coord.core.consensus.log import HardState
from coord.server.storage import recovery
from coord.server.storage.folder import DataFolder
from coord.server.storage.log import DurableLog
from coord.server.storage.snapshots import SnapshotWriter
from coord.server.storage.tree import CACHE_BYTES, TreeStore


class Storage:
    """The open folder, log and tree; belongs to the loop's thread."""

    def __init__(
        self,
        folder: DataFolder,
        log: DurableLog,
        tree: TreeStore,
        cache_bytes: int,
        damaged_index: int | None,
        warnings: list[str],
    ) -> None:
        self.folder = folder
        self.log = log
        self.tree = tree
        self._cache_bytes = cache_bytes
        self.lacks_tree = bool(log.distrust)
        """Whether `tree` is an empty stand-in (rule 4)."""
        self.damaged_index = damaged_index
        """The first damaged entry that the tree has not applied. The visible log ends before it."""
        self.warnings = warnings
        """What the start found, one line each."""

    @classmethod
    def open(  # noqa: PLR0913
        cls,
        path: Path,
        replica_id: int,
        *,
        cache_bytes: int = CACHE_BYTES,
        may_lack_tree: bool = False,
        may_lack_entries: bool = False,
        suspects_log: bool = False,
        salvages: bool = False,
    ) -> Storage:
        """Open or create the data folder; raises DataFolderError, Damaged or StorageFailed.

        `may_lack_tree` accepts a damaged tree and damaged entries, because peers can send them.
        `may_lack_entries` accepts only damaged entries. `suspects_log` checks every entry.
        `salvages` accepts LostFrames. No replica may start on the folder afterwards.
        """
        with ExitStack() as closed_on_failure:
            folder = DataFolder(path, replica_id)
            closed_on_failure.callback(folder.close)
            recovery.refuse_lost_log(folder)
            log = recovery.open_log(
                folder.log_path, may_create=not folder.trees(), salvages=salvages
            )
            closed_on_failure.callback(log.close)
            tree = recovery.open_tree(folder, log, cache_bytes, may_fetch=may_lack_tree)
            closed_on_failure.callback(tree.close)
            damaged_index, warnings = recovery.check_entries(
                log, tree, may_fetch=may_lack_tree or may_lack_entries, reads_all=suspects_log
            )
            if not log.distrust:
                folder.remove_trees(log.tree)
            closed_on_failure.pop_all()
        return cls(folder, log, tree, cache_bytes, damaged_index, warnings)

    def applied_index(self) -> int:
        """Return the tree's last applied index; with `lacks_tree`, the one before the log."""
        return self.log.base.index if self.lacks_tree else self.tree.point.index

    def configuration(self) -> bytes:
        """Return the encoded configuration at `applied_index`; b"" if none was applied yet."""
        return self.log.configuration if self.lacks_tree else self.tree.configuration

    @property
    def is_new(self) -> bool:
        """Whether nothing was ever stored here."""
        return not self.configuration() and not self.log.last_index

    def hard_state(self) -> HardState:
        """Return the hard state to start from."""
        hard = self.log.hard
        commit_index = max(hard.commit_index, self.applied_index())
        return attrs.evolve(hard, commit_index=commit_index)

    def write_ahead(self) -> None:
        """Begin to use the write-ahead file, after which the first release refuses this folder.

        Blocks on the disk; may run in any thread.
        """
        self.folder.bring_up_to_date()
        self.log.write_ahead()

    def map_space(self) -> tuple[int, int]:
        """Return the size limit of the tree's file, and how much of it is left: see `ulimit -v`."""
        return self.tree.file.environment.map_space

    def begin_import(self) -> tuple[str, SnapshotWriter]:
        """Return the name and the writer of a new tree, for a snapshot."""
        name = self.folder.new_tree()
        return name, SnapshotWriter(self.folder.tree_path(name))

    def discard(self, name: str) -> None:
        """Remove a received tree that is not needed."""
        assert name != self.log.tree, (
            "a bug in coord: the tree that the log names as valid must not be discarded"
        )
        self.folder.remove_tree(name)

    def install(self) -> None:
        """Switch to the tree that the log now records as valid, and remove the old one.

        No checkpoint may be in progress. Transfers of the old tree end with TransferExpired.
        """
        self.log.finish()  # else the log may still show the old name
        self.tree.close()
        self.tree = recovery.open_tree(self.folder, self.log, self._cache_bytes)
        # A newer snapshot may have arrived meanwhile, and is about to become the valid tree.
        self.folder.remove_trees(self.log.tree, but_newer=True)
        self.lacks_tree = False

    def distrust_tree(self, reason: str) -> None:
        """Record durably that the tree is wrong or damaged; no log write may be in flight.

        Does nothing if the log already names another tree.
        """
        self.log.finish()
        if self.tree.file.environment.path.name == self.log.tree:
            self.log.distrust_tree(reason, self.tree.configuration)

    def close(self) -> None:
        """Close everything. A checkpoint in progress must have been aborted."""
        self.tree.close()
        self.log.close()
        self.folder.close()
