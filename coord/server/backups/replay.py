"""Restores one moment from a followed backup: a backup, plus the log entries up to that moment.

An entry has the time of its leader's clock. If a wrong clock makes the wanted time ambiguous, the
restore is refused, and the user must name a zxid.
"""

import sys
from collections.abc import Callable, Iterable, Iterator, Sequence
from datetime import UTC, datetime
from itertools import chain, takewhile
from pathlib import Path
from typing import Final

import attrs

from coord.core.consensus.log import EntryKind, LogEntry
from coord.core.operations import batch
from coord.core.operations.machine import StateMachine
from coord.server.backups.backup_file import Advance, BackupError, BackupSummary, shown_digest
from coord.server.backups.catch_up import AppliedState, operations_in
from coord.server.backups.followed_backup import FollowedBackupError, Trail
from coord.server.backups.followed_files import Damage, FollowedFiles, KeptBackup, no_whole_backup
from coord.server.backups.restore import NewEnsemble, restore
from coord.server.storage.tree import TreeStore

FLUSHED_BYTES: Final = 64 << 20
"""A checkpoint is written when the memtable exceeds this."""
CLOCKS_APART_MS: Final = 10_000
"""Entry times go back by less than this when the leader changes. More means a wrong clock."""
NEAR_MS: Final = 3_600_000
"""If entry times go back to within an hour of the wanted time, that time may occur twice."""
WRONG_CLOCK: Final = (
    "the time of --at is ambiguous, because a replica's clock was wrong around then: name the last"
    " write to restore with --zxid"
)


class LossError(FollowedBackupError):
    """Damage in the followed backup makes the wanted state unreachable."""

    def __init__(self, damage: Damage, reached: BackupSummary | None = None) -> None:
        """`reached` is the last good state before the damage, if there is one."""
        way_out = (
            ". The folder has no intact backup from which that state can be restored: use another"
            " copy of the folder, or see whether `coord backup check` lists a later time"
        )
        if reached is not None:
            moment = datetime.fromtimestamp(reached.taken_ms // 1000, UTC)
            way_out = (
                f". The last good moment is {moment:%Y-%m-%d %H:%M:%S} UTC: restore it with --zxid"
                f" 0x{reached.zxid:x}"
            )
        super().__init__(f"{damage}{way_out}")
        self.damage = damage


@attrs.frozen
class WantedState:
    """The state to restore; the newest if neither field is set."""

    zxid: int | None = None
    """The state after this operation."""
    time_ms: int | None = None
    """The state after the last write up to this time. With a zxid, it only selects the ensemble."""

    def has(self, backup: KeptBackup) -> bool:
        """Tell whether a backup is no newer than the wanted state."""
        summary = backup.summary
        return (self.zxid is None or summary.zxid <= self.zxid) and (
            self.time_ms is None or summary.taken_ms <= self.time_ms
        )


class Replay:
    """Chooses the backup for a wanted state, and applies the entries after it."""

    def __init__(self, folder: Path, moment: WantedState, known: Iterable[Damage] = ()) -> None:
        """Raise StorageError if no backup is usable. `known` is damage found earlier."""
        self._folder = folder
        self._moment = moment
        self._files = files = FollowedFiles(folder, known)
        backups = list(files.backups.values())
        older = [backup for backup in backups if moment.has(backup)]
        if not older:
            first = min(files.backups, default=sys.maxsize)
            for number, damage in files.unusable.items():
                if number < first:
                    raise LossError(damage)
            if not backups:
                raise FollowedBackupError(
                    f"{folder} holds no backup: name the folder of `coord backup --follow`"
                )
            raise FollowedBackupError(
                f"{folder} has no state that is so old as the one that --at or --zxid names: `coord"
                f" backup check {folder}` lists the times that can be restored"
            )
        self._backup = self._first_of(older)
        self.path = files.path(self._backup.number, "backup")
        number, ensemble = self._backup.number, self._backup.summary.ensemble
        following = next((each for each in backups if each.number > number), None)
        self.passed_over = [each for each in files.unusable.values() if each.number > number]
        """Newer backups that are damaged or missing."""
        self.is_at_end = False
        """After `bring_forward`: whether the state is the followed backup's newest."""
        self._is_last = following is None
        # Another ensemble's entries do not follow this one's.
        is_same = following is not None and following.summary.ensemble == ensemble
        self._next = following if is_same else None
        # The backup itself shows that its ensemble still served when it was taken.
        is_later = (moment.time_ms or 0) > self._backup.summary.taken_ms
        self._successor = following if is_later and not is_same else None
        self.replaced_by: KeptBackup | None = None
        """After `bring_forward`: the next ensemble's first backup, if the log ends before it."""
        self.summary = self._backup.summary
        """The chosen backup's summary; after `bring_forward`, that of the reached state."""
        before = [backup for backup in backups if backup.number < number]
        if before and moment.time_ms is not None and moment.zxid is None:
            self._require_first_time(before[-1], moment.time_ms)

    def _first_of(self, older: list[KeptBackup]) -> KeptBackup:
        """Return the newest backup of the ensemble that has the wanted zxid.

        Replicas that start with empty folders found a new ensemble, whose zxids restart. So a low
        zxid may exist in several ensembles.
        """
        zxid, newest = self._moment.zxid, {each.summary.ensemble: each for each in older}
        if zxid is None or self._moment.time_ms is not None or len(newest) == 1:
            return older[-1]
        reached = [(_last_zxid(self._files, each), each) for each in newest.values()]
        if sum(last >= zxid for last, _backup in reached) > 1:
            raise FollowedBackupError(
                f"{self._folder} holds zxid 0x{zxid:x} of more than one ensemble: add --at with a"
                " time at which the right ensemble served"
            )
        return max(reached, key=lambda each: each[0])[1]

    def bring_forward(self, tree: TreeStore) -> None:
        """Apply what follows the backup; raises FollowedBackupError if the moment is missing."""
        state = AppliedState(tree)
        machine, latest_ms = state.machine, 0
        trail = Trail(self._files, self._backup)
        entries = iter(trail)
        for entry in entries:
            if self._is_past(machine, entry):
                if self._moment.zxid is None:
                    self._require_right_clock(machine, latest_ms, chain([entry], entries))
                break
            latest_ms = max(latest_ms, machine.time_ms)
            state.apply(entry, self._moment.zxid)
            if tree.overlay_bytes > FLUSHED_BYTES:
                state.flush()
        else:
            self._require_end(machine, trail)
            self.is_at_end, self.replaced_by = self._is_last, self._successor
        state.flush()
        self.summary = self._summary_of(machine)

    def _summary_of(self, machine: StateMachine) -> BackupSummary:
        return attrs.evolve(
            self.summary,
            zxid=machine.zxid,
            digest=shown_digest(machine.digest),
            taken_ms=machine.time_ms,
            znodes=machine.node_count,
            data_bytes=machine.data_bytes,
        )

    def _is_past(self, machine: StateMachine, entry: LogEntry) -> bool:
        moment = self._moment
        if moment.zxid is not None:
            return machine.zxid >= moment.zxid
        if moment.time_ms is None or entry.kind != EntryKind.OPERATIONS:
            return False
        return batch.time_of(entry.payload) > moment.time_ms

    def _require_first_time(self, before: KeptBackup, wanted_ms: int) -> None:
        """Raise FollowedBackupError if entries before the backup have passed the wanted time."""
        if before.summary.ensemble != self.summary.ensemble:
            return
        later_ms = max(wanted_ms, self.summary.taken_ms + CLOCKS_APART_MS)
        for entry in Trail(self._files, before):
            if entry.index > self._backup.position.index:
                return
            time_ms = batch.time_of(entry.payload) if entry.kind == EntryKind.OPERATIONS else 0
            if later_ms < time_ms <= wanted_ms + NEAR_MS:
                raise FollowedBackupError(WRONG_CLOCK)

    def _require_right_clock(
        self, machine: StateMachine, latest_ms: int, later: Iterator[LogEntry]
    ) -> None:
        """Raise FollowedBackupError if a wrong clock makes the wanted time ambiguous.

        `latest_ms` is the latest time so far. The first of the `later` entries is past the wanted
        time. If times go back after that entry, the leader's clock was ahead, perhaps for hours.
        """
        end = self._next.position.index if self._next else sys.maxsize
        near = takewhile(lambda entry: entry.index <= end, later)
        times = [batch.time_of(each.payload) for each in near if each.kind == EntryKind.OPERATIONS]
        was_behind = machine.time_ms < latest_ms - CLOCKS_APART_MS
        near_ms = min(machine.time_ms, (self._moment.time_ms or 0) - NEAR_MS)
        if was_behind or _go_back(times, near_ms):
            raise FollowedBackupError(
                f"{WRONG_CLOCK}; the write after zxid 0x{machine.zxid:x} is the first with a later"
                " time"
            )

    def _require_end(self, machine: StateMachine, trail: Trail) -> None:
        """Raise FollowedBackupError unless the moment is where the entries end."""
        zxid = self._moment.zxid
        if zxid is not None and machine.zxid >= zxid:
            return
        if (loss := trail.loss()) is not None:
            raise LossError(loss, self._summary_of(machine))
        if zxid is not None:
            raise FollowedBackupError(
                f"{self._folder} lacks the writes between zxid 0x{machine.zxid:x} and 0x{zxid:x}:"
                " `coord backup check` lists what can be restored"
            )
        is_gap = self._next is not None and self._next.position.index > trail.position.index
        if self._moment.time_ms is not None and is_gap:
            raise FollowedBackupError(
                f"{self._folder} lacks the writes just before the time of --at: `coord backup"
                " check` lists the times that can be restored"
            )


def restore_moment(
    folder: Path,
    moment: WantedState,
    data: Path,
    founding: NewEnsemble,
    progress: Advance,
    warn: Callable[[str], None] = lambda _sentence: None,
) -> Replay:
    """Found an ensemble in `data` from a moment of `folder`; raises StorageError and OSError.

    If a backup is damaged, the one before it is used, with the entries since.
    """
    known: list[Damage] = []
    while True:
        replay = Replay(folder, moment, known)
        try:
            with replay.path.open("rb") as file:
                restore(data, file, founding, progress, replay.bring_forward, warn)
        except BackupError as error:
            known.append(no_whole_backup(replay.path, error))
        else:
            return replay


def _go_back(times: Sequence[int], near_ms: int) -> bool:
    """Tell whether the clock was set back: to before `times[0]`, but not before `near_ms`."""
    latest_ms = 0
    for time_ms in times:
        latest_ms = max(latest_ms, time_ms)
        if near_ms <= time_ms < min(times[0], latest_ms - CLOCKS_APART_MS):
            return True
    return False


def _last_zxid(files: FollowedFiles, backup: KeptBackup) -> int:
    """Return the last zxid that replay from a backup can reach, or slightly more.

    A write that a replica sent twice is applied once, but is counted twice here.
    """
    zxid = backup.summary.zxid
    for entry in Trail(files, backup):
        if entry.kind == EntryKind.OPERATIONS:
            zxid += operations_in(entry.payload)
        elif entry.kind == EntryKind.CONFIGURATION:
            zxid += 1
    return zxid
