"""Deletes the files of a followed backup that `retention` gives up.

The wall clock gives only the ages of the backups that are there at the start. Later times are those
of the caller's monotonic clock, because the clocks of two hosts differ and jump.
"""

import time
from collections.abc import Iterable

from coord.server.backups.followed_backup import FollowedWriter, backups_in
from coord.server.backups.followed_files import Damage, FollowedFiles, taken_at_s
from coord.server.backups.retention import Deletion, HeldBackup, Situation, deletion


class Pruning:
    """Remembers what `retention` needs and the folder does not record."""

    def __init__(self, writer: FollowedWriter, every_s: float, keep: int, now_s: float) -> None:
        self._writer = writer
        self._every_s = every_s
        self._keep = keep
        self._begun_s = now_s
        self._taken_s = {
            each.number: now_s - max(0, time.time() - taken_at_s(writer.folder, each))
            for each in backups_in(writer.folder)
        }
        self._after_gaps: set[int] = set()
        """The folder does not record these, so a bridge from before a restart is not replaced."""
        self._damaged: list[Damage] = []
        """The damaged backups that no new one has replaced yet."""
        self._is_checked = False
        """Whether a scrub has read all backups. Until then a damaged one counts as usable."""
        self._is_full = False
        self._followed_s = max(self._taken_s.values(), default=now_s)
        self._last_counted = 0
        # The previous process has applied the rules when it took its last backup.
        self._last_counted = self._decide(self._followed_s).last_counted

    def note_answer(self, now_s: float) -> None:
        """Record that the newest backup's ensemble has answered."""
        self._followed_s = now_s

    def note_scrub(self, damaged: Iterable[Damage]) -> None:
        """Record that all backups were read, and which of them are damaged."""
        self._is_checked = True
        self._damaged += damaged

    def note_full(self) -> None:
        """Record that a write has found no room."""
        self._is_full = True

    def note_backup(self, now_s: float, *, is_after_gap: bool) -> None:
        """Record the writer's newest backup, and set aside the damaged ones that it replaces."""
        assert self._writer.newest is not None
        number = self._writer.newest.number
        self._taken_s[number] = self._followed_s = now_s
        if is_after_gap:
            self._after_gaps.add(number)
        while self._damaged:
            self._writer.set_aside(self._damaged.pop())

    def due(self, now_s: float) -> Deletion | None:
        """Return what may be deleted now, if anything. The caller must `delete` it."""
        if not self._is_checked:
            return None
        found = self._decide(now_s)
        self._last_counted, self._is_full = found.last_counted, False
        return found if found.bridges or found.before else None

    def delete(self, found: Deletion) -> None:
        """Delete the files; raises OSError. The writer may append meanwhile, in another thread."""
        for number in found.bridges:
            self._writer.drop(number)
        if found.before:
            self._writer.drop_before(found.before)

    def _decide(self, now_s: float) -> Deletion:
        files = FollowedFiles(self._writer.folder, self._damaged)
        self._taken_s = {n: time_s for n, time_s in self._taken_s.items() if n in files.places}
        self._after_gaps &= files.places.keys()
        backups = [
            HeldBackup(
                number,
                ensemble,
                self._taken_s.get(number, self._begun_s),
                is_usable=number in files.backups,
                is_after_gap=number in self._after_gaps,
            )
            for number, (ensemble, _index) in sorted(files.places.items())
        ]
        situation = Situation(
            keep=self._keep,
            every_s=self._every_s,
            now_s=now_s,
            followed_s=self._followed_s,
            last_counted=self._last_counted,
            is_full=self._is_full,
        )
        return deletion(backups, situation)
