"""Rehearses a restore: into a scratch folder, which is then opened as a replica would.

An empty file `SECONDS.rehearsed` in a followed backup records the last successful rehearsal. `coord
backup --follow` reports that time to the ensemble, whose metrics let an alert fire when rehearsals
stop.
"""

import os
from collections.abc import Iterator
from contextlib import closing, contextmanager
from pathlib import Path
from typing import BinaryIO, Final

from coord.core.consensus.configuration import EnsembleMember, MemberRole
from coord.core.operations.machine import StateMachine
from coord.core.state.tree import recompute_digest
from coord.server.backups.backup_file import Advance, BackupSummary
from coord.server.backups.catch_up import finish_checkpoint
from coord.server.backups.replay import WantedState, restore_moment
from coord.server.backups.restore import NewEnsemble, restore
from coord.server.storage.errors import DamagedTree
from coord.server.storage.scratch import scratch_folder
from coord.server.storage.storage import Storage

SCRATCH: Final = "/var/tmp"
"""Used if TMPDIR is not set; /tmp is often in memory."""
_ALONE: Final = NewEnsemble(
    1, (EnsembleMember(1, 0, MemberRole.VOTER, "localhost:2888", "localhost:2181"),), None
)
"""No replica is started, so these addresses are never used."""
_NOTES: Final = "[0-9]" * 10 + ".rehearsed"


def rehearse_file(file: BinaryIO, advance: Advance) -> BackupSummary:
    """Rehearse the restore of a backup; raises what `restore` does."""
    with _data_folder() as data:
        return restore(data, file, _ALONE, advance)


def rehearse_folder(folder: Path, advance: Advance) -> BackupSummary:
    """Rehearse the restore of the newest state in a followed backup; raises what `restore` does."""
    with _data_folder() as data:
        return restore_moment(folder, WantedState(), data, _ALONE, advance).summary


@contextmanager
def _data_folder() -> Iterator[Path]:
    """Yield a folder to restore into; then verify the digest of its znodes, and remove it."""
    with scratch_folder("coord-rehearsal-", Path(os.environ.get("TMPDIR") or SCRATCH)) as scratch:
        yield scratch / "data"
        with closing(Storage.open(scratch / "data", _ALONE.replica)) as storage:
            finish_checkpoint(storage.tree)
            if recompute_digest(storage.tree) != StateMachine(storage.tree).digest:
                raise DamagedTree(
                    "the restored znodes do not match the backup's digest; take a new backup, and"
                    " rehearse its restore"
                )


def note_rehearsal(folder: Path, now_s: int) -> None:
    """Record a successful rehearsal in a followed backup; raises OSError."""
    note = folder / f"{now_s:010}.rehearsed"
    note.touch(0o600)
    for earlier in folder.glob(_NOTES):
        if earlier != note:
            earlier.unlink(missing_ok=True)


def rehearsed_s(folder: Path) -> int:
    """Return when the folder's last good rehearsal was, in seconds since 1970; 0: never."""
    return max((int(note.stem) for note in folder.glob(_NOTES)), default=0)
