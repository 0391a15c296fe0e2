"""Reads the history of a znode or a subtree from the folder of `coord backup --follow`.

That command, the *follower*, stores backups and the log entries after each, and may be running. The
reader replays those entries on the backup, but only the writes that concern the path: its *scope*.

    history = read_history(Path("/backups/coord"), "/app/config")
    for event in history.events: ...
    history.version(3).data
"""

import os
from collections.abc import Iterator, Sequence
from contextlib import suppress
from itertools import count
from pathlib import Path
from typing import Final

import attrs

from coord.base.frozen import frozen
from coord.core.state.forget_marks import ForgetMark
from coord.core.state.paths import is_path
from coord.core.state.record import NodeKind
from coord.server.backups.backup_file import Advance, BackupError
from coord.server.backups.followed_backup import FollowedBackupError, Trail
from coord.server.backups.followed_files import FollowedFiles, KeptBackup
from coord.server.backups.rehearsal import SCRATCH
from coord.server.backups.replay import WantedState
from coord.server.history.changes import Action, Gap, ZnodeChange, ZnodeVersion
from coord.server.history.recorder import ChangeRecorder, Znodes
from coord.server.history.scope import ReplayScope
from coord.server.zookeeper.export import state_in

QUICK_PASSES_MAX: Final = 3
"""If the scope still grows after so many passes over the log, the next pass skips nothing."""
_RECORD_HEAD_BYTES: Final = 40
_PROGRESS_EVERY: Final = 4096
ANY_TIME: Final = WantedState()


class NoSuchVersion(LookupError):  # noqa: N818 - says what is wrong
    """A history has no such version, or several."""


@frozen
class ZnodeHistory:
    """The recorded changes of a znode or a subtree, and the gaps in that record."""

    path: str
    events: list[ZnodeChange | Gap]
    latest: ZnodeVersion | None
    """The znode after the folder's last entry; None if it does not exist then."""
    closed_zxid: int = -1
    """The zxid of the newest change that ACLs hide from the user, wholly or partly; -1 if none."""
    end_ms: int = attrs.field(default=0, eq=False)
    """The time of a folder's last entry; 0 in a replica's history."""

    def version(self, number: int | None = None, *, zxid: int | None = None) -> ZnodeVersion:
        """Return the version with this number, or the one that this zxid wrote."""
        changes = (e for e in self.events if isinstance(e, ZnodeChange) and e.path == self.path)
        fitting = {
            (state.mzxid, state.mtime_ms): state
            for change in changes
            for state in (change.before, change.after)
            if state is not None and (state.version == number or state.mzxid == zxid)
        }
        named = f"version {number}" if zxid is None else f"version with zxid 0x{zxid:x}"
        if not fitting:
            raise NoSuchVersion(
                f"the history of {self.path} has no {named}: `coord history PATH` lists its"
                " versions"
            )
        if len(fitting) > 1:
            zxids = ", ".join(f"0x{mzxid:x}" for mzxid, _time in list(fitting)[-10:])
            raise NoSuchVersion(
                f"{self.path} was created more than once, and had a {named} {len(fitting)} times:"
                f" name one by its zxid ({zxids}), or narrow the time with --since and --until"
            )
        [found] = fitting.values()
        if found.is_forgotten:
            raise NoSuchVersion(
                f"the data of {named} of {self.path} are forgotten: name a later version"
            )
        return found

    def with_last_acl(self, wanted: ZnodeVersion) -> ZnodeVersion:
        """Return the znode's newest known version, whose ACL a recreated znode gets."""
        changes = (each for each in reversed(self.events) if isinstance(each, ZnodeChange))
        return next((each.after or each.before for each in changes), None) or wanted

    def forgetting(self, marks: Sequence[ForgetMark]) -> ZnodeHistory:
        """Return a backup's history without the values that these requests to forget cover."""
        if not marks:
            return self
        events = [e if isinstance(e, Gap) else _after_forgetting(e, marks) for e in self.events]
        return attrs.evolve(self, events=events)


def read_history(
    folder: Path,
    path: str,
    *,
    is_recursive: bool = False,
    since: WantedState = ANY_TIME,
    until: WantedState = ANY_TIME,
    advance: Advance = lambda _done, _total: None,
) -> ZnodeHistory:
    """Return the changes from `since` to `until`, both included.

    Blocks for seconds, and unpacks one backup at a time into TMPDIR or /var/tmp.
    Raises ValueError for a bad path, StorageError and OSError.
    """
    encoded = path.encode(errors="surrogateescape")
    if not is_path(encoded):
        raise ValueError(f"{path!r} is not a valid znode path: write it as /app/config")
    reader = FolderReader(FollowedFiles(folder), encoded, advance, is_recursive=is_recursive)
    events = [each for each in reader.events(since) if is_within(each, since, until)]
    past = ZnodeHistory(path, events, reader.states.get(encoded), end_ms=reader.time_ms)
    return past.forgetting(reader.marks)


def _after_forgetting(change: ZnodeChange, marks: Sequence[ForgetMark]) -> ZnodeChange:
    """Erase what `ForgetMark.covers` would. Times count first: zxids repeat after a restore."""
    path = change.path.encode()

    def covers(mark: ForgetMark, side: ZnodeVersion) -> bool:
        if side.kind == NodeKind.EPHEMERAL and mark.names_report(path):
            return (side.mtime_ms, side.mzxid) <= (mark.time_ms, mark.zxid)
        is_earlier = (change.time_ms, change.zxid) <= (mark.time_ms, mark.zxid)
        return (
            is_earlier and mark.names(path) and mark.may_erase(path, side.czxid, side.encoded_acl)
        )

    before, after = (
        attrs.evolve(side, data=b"", is_forgotten=True)
        if side and any(covers(mark, side) for mark in marks)
        else side
        for side in (change.before, change.after)
    )
    return attrs.evolve(change, before=before, after=after)


def is_within(event: ZnodeChange | Gap, since: WantedState, until: WantedState) -> bool:
    """Tell whether an event lies between two bounds, both included."""
    if isinstance(event, Gap):
        first_ms = event.since_ms
        last_ms = event.until_ms
    elif not (since.zxid or 0) <= event.zxid <= (event.zxid if until.zxid is None else until.zxid):
        return False
    else:
        first_ms = last_ms = event.time_ms
    is_early = since.time_ms is not None and last_ms is not None and last_ms < since.time_ms
    is_late = until.time_ms is not None and first_ms is not None and first_ms > until.time_ms
    return not is_early and not is_late


class FolderReader:
    """Replays a folder: a backup, the entries after it up to a gap, then the next backup."""

    def __init__(
        self, files: FollowedFiles, path: bytes, advance: Advance, *, is_recursive: bool
    ) -> None:
        self._files = files
        self._path = path
        self._advance = advance
        self._is_recursive = is_recursive
        self.states: Znodes = {}
        """The znodes after the events so far."""
        self.zxid = self.time_ms = 0
        """The zxid and time of the last recorded write. Valid once `events` is exhausted."""
        self.marks: list[ForgetMark] = []
        """The orders to forget that were given after the first backup. Valid at the same time."""

    def events(self, since: WantedState) -> Iterator[ZnodeChange | Gap]:
        """Yield all changes and gaps, starting at the newest backup before `since`."""
        ensemble = ""
        index = 0
        zxid = 0
        time_ms = None
        faults = [str(each) for each in self._files.unusable.values()]
        for backup in self._backups_from(since):
            summary = backup.summary
            if summary.ensemble == ensemble and backup.position.index <= index:
                continue  # the entries replayed so far include all of this backup
            try:
                found, recorder, trail = self._replay(backup)
            except BackupError as error:
                faults.append(f"{self._files.path(backup.number, 'backup')} is unusable: {error}")
                continue
            if (summary.ensemble, summary.zxid) != (ensemble, zxid):
                reason = _reason_of_gap(ensemble, summary.ensemble, faults)
                yield Gap(time_ms, summary.taken_ms, reason, (zxid or -1, summary.zxid))
            yield from self._differences(found, backup)
            yield from recorder.changes
            self.states = recorder.states
            known = zxid if ensemble == summary.ensemble else summary.zxid
            self.marks += [each for each in recorder.marks.values() if each.zxid > known]
            ensemble = summary.ensemble
            index = trail.position.index
            zxid = recorder.zxid
            time_ms = max(recorder.time_ms, summary.taken_ms)
            loss = trail.loss()
            faults = [] if loss is None else [str(loss)]
        if not ensemble:
            lack = (
                f"{self._files.folder} holds no backup of `coord backup --follow`: name the folder"
                " that was given to --follow"
            )
            raise FollowedBackupError(faults[0] if faults else lack)
        self.zxid = zxid
        self.time_ms = time_ms or 0
        if faults:
            yield Gap(time_ms, None, faults[0])

    def _backups_from(self, since: WantedState) -> list[KeptBackup]:
        """Return the backups from the newest one before `since` on."""
        backups = list(self._files.backups.values())
        if since.time_ms is None and len({each.summary.ensemble for each in backups}) > 1:
            return backups  # the zxids of two ensembles may overlap
        older = [
            number
            for number, each in enumerate(backups)
            if each.summary.taken_ms < (since.time_ms or 0) or each.summary.zxid < (since.zxid or 0)
        ]
        return backups[max(older, default=0) :]

    def _replay(self, backup: KeptBackup) -> tuple[Znodes, ChangeRecorder, Trail]:
        """Return the backup's znodes, the changes after it, and where its entries ended."""
        scope = ReplayScope(self._path, is_recursive=self._is_recursive)
        scratch = Path(os.environ.get("TMPDIR") or SCRATCH)
        try:
            file = self._files.path(backup.number, "backup").open("rb")
        except FileNotFoundError:
            raise BackupError(
                "`coord backup --follow` has removed the file meanwhile: run this command again"
            ) from None
        with file:
            for passes in count(1):
                file.seek(0)
                with state_in(file, scratch, self._advance) as store:
                    recorder = ChangeRecorder(store, scope)
                    found = dict(recorder.states)
                    trail = self._read_log(backup, recorder, scope)
                if not scope.is_stale:
                    break
                if passes == QUICK_PASSES_MAX:
                    scope.take_all()
        return found, recorder, trail

    def _read_log(self, backup: KeptBackup, recorder: ChangeRecorder, scope: ReplayScope) -> Trail:
        trail = Trail(self._files, backup)
        done = 0
        total = 0
        for number in self._files.logs:
            with suppress(OSError):  # `trail.loss()` reports an unreadable file
                if number >= backup.number:
                    total += self._files.path(number, "log").stat().st_size
        for entry in trail:
            recorder.take(entry)
            done += _RECORD_HEAD_BYTES + len(entry.payload)
            if not entry.index % _PROGRESS_EVERY:
                self._advance(done >> 10, max(done, total) >> 10)
                if scope.is_stale and scope.is_whole:
                    break  # another pass, without skipping, follows anyway
        return trail

    def _differences(self, found: Znodes, backup: KeptBackup) -> list[ZnodeChange]:
        """Return how a backup differs from the znodes as they were before the gap."""
        summary = backup.summary
        known = self.states
        changed = [
            ZnodeChange(path.decode(), Action.FOUND, new.mtime_ms, new.mzxid, known.get(path), new)
            for path, new in found.items()
            if new != known.get(path)
        ]
        missing = [
            ZnodeChange(path.decode(), Action.MISSING, summary.taken_ms, summary.zxid, old, None)
            for path, old in known.items()
            if path not in found
        ]
        return sorted(changed + missing, key=lambda each: (each.zxid, each.path))


def _reason_of_gap(before: str, after: str, faults: list[str]) -> str:
    if faults:
        return faults[0]
    if not before:
        return "the folder begins with this backup"
    if before != after:
        return "the ensemble was replaced by another, as after a restore"
    return "`coord backup --follow` or the recording replica was stopped or cut off"
