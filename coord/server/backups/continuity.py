"""Refuses to restore a state of a followed backup that the operator probably does not mean.

A followed backup may hold several ensembles, one after the other.

1. If replicas lose their disks and restart, they found an empty ensemble, which the backup service
   follows. The newest state then lacks the data, so it is restored only if --at names it.
2. A restored ensemble may have served for a while before its first backup. For a time in between,
   the folder has only the earlier ensemble's last state, which may hold the very mistake that the
   restore has undone. An ensemble that began empty has undone nothing, so such a time is allowed.
3. An ensemble may return after an empty one, as when its volumes are mounted again. It has its data
   then, and counts as a restored one.
"""

from datetime import UTC, datetime
from itertools import groupby, pairwise
from pathlib import Path

from coord.core.consensus.log import EntryKind
from coord.core.operations.batch import time_of
from coord.core.operations.refounding import ZXIDS_APART
from coord.server.backups.followed_backup import FollowedBackupError, Trail
from coord.server.backups.followed_files import FollowedFiles, KeptBackup
from coord.server.backups.replay import WantedState

_Ensemble = list[KeptBackup]
"""The usable backups of one ensemble, the oldest first."""


def require_meant(folder: Path, moment: WantedState) -> None:
    """Raise FollowedBackupError, with the times that go on, if a rule refuses the moment."""
    files = FollowedFiles(folder)
    grouped = groupby(files.backups.values(), lambda each: each.summary.ensemble)
    ensembles = [list(backups) for _number, backups in grouped]
    if moment.zxid is not None or len(ensembles) < 2:
        return
    if moment.time_ms is None:
        _require_data(files, ensembles)
    else:
        _require_known_time(files, ensembles, moment.time_ms)


def _require_data(files: FollowedFiles, ensembles: list[_Ensemble]) -> None:
    """Rule 1. A supervisor may have restarted the replicas on empty folders more than once."""
    first = len(ensembles) - 1
    while first and _began_empty(files, ensembles[first][0]):
        first -= 1
    if first == len(ensembles) - 1:
        return
    before, *between, newest = (_at(_last_ms(files, each[-1])) for each in ensembles[first:])
    others = f". Add {' or '.join(between)} for an ensemble in between, which began empty too"
    raise FollowedBackupError(
        f"the newest ensemble in {files.folder} began empty, as after lost disks, so nothing was"
        f" restored. Add {before} for the data before that, or {newest} for the newest"
        f" ensemble{others if between else ''}"
    )


def _require_known_time(files: FollowedFiles, ensembles: list[_Ensemble], time_ms: int) -> None:
    """Rule 2."""
    for earlier, (later, *_others) in pairwise(ensembles):
        is_between = earlier[-1].summary.taken_ms < time_ms < later.summary.taken_ms
        if not is_between or _began_empty(files, later):
            continue
        if (last_ms := _last_ms(files, earlier[-1])) < time_ms:
            raise FollowedBackupError(
                "the time of --at lies between an ensemble and a restored one, so nothing was"
                f" restored. Write {_at(last_ms)} for the earlier one's last recorded state, which"
                " may hold a mistake that the restore has undone. Write"
                f" {_at(later.summary.taken_ms)} for the restored one's first state"
            )


def _began_empty(files: FollowedFiles, first: KeptBackup) -> bool:
    """Tell by an ensemble's number, as `ensemble_number` makes it, whether it began empty."""
    earlier = (ensemble for at, (ensemble, _index) in files.places.items() if at < first.number)
    if first.summary.ensemble in earlier:  # rule 3
        return False
    number = int(first.summary.ensemble, 16)
    if number < 1 << 63:  # an early release's number does not tell, but a restore's zxids do
        return first.summary.zxid < ZXIDS_APART
    return number % 2 == 0


def _last_ms(files: FollowedFiles, backup: KeptBackup) -> int:
    """Return the earliest time that selects this backup, and all the entries after it."""
    writes = (each for each in Trail(files, backup) if each.kind == EntryKind.OPERATIONS)
    return max(backup.summary.taken_ms, max((time_of(each.payload) for each in writes), default=0))


def _at(time_ms: int) -> str:
    seconds = datetime.fromtimestamp(time_ms // 1000, UTC)
    return f"--at {seconds:%Y-%m-%dT%H:%M:%S}.{time_ms % 1000:03}"
