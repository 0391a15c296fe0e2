"""`coord backup --follow`: keeps a folder of backups and appends the ensemble's log to it.

A *stretch* is a backup and the unbroken log after it: a restore can reach any moment in one. A
*gap* arises if the ensemble trims entries before they are fetched. Four tasks follow the log, take
backups, *scrub* the folder for damage, and run the hook. `backups.retention` says what is deleted.

Rules

1. An entry is appended only where it continues the log. A gap ends the stretch, and a new backup
   begins the next.
2. A folder with entries that its own ensemble lacks ends the command, before anything is recorded
   or deleted: it may be their only copy. This is checked at the start, before each backup, and
   whenever the log is quiet.
3. One backup is copied at a time, behind a `sync`. Only a whole one can push out another.
4. A replica that withholds the newest writes is left, but not during a copy, which that would end.
5. Damage is fetched again while the ensemble has the entries. Otherwise the operator learns which
   times are lost, and a new backup gets past them.
6. A full volume ends the command only if the folder has no backup. Otherwise the log and the hook
   go on as far as they can, and the backup is tried again.
7. The hook runs after the folder has changed, or after it has failed; at most every HOOK_EVERY_S.
   With each poll the replica learns how long the hook or a backup has been failing.
8. The hook begins right after a poll, and the log is sealed first. So no later run rewrites the
   copy of a write that was made before this run.
"""

import os
import time
from collections.abc import Callable, Sequence
from contextlib import suppress
from typing import Final

import trio

from coord.base import jute
from coord.base.parallel import for_each
from coord.base.text.moment import shown_time
from coord.base.wire.errors import BadArguments
from coord.base.wire.requests import EntriesReply
from coord.client import Client
from coord.client._base.client_config import variables_of
from coord.core.consensus.configuration import shown_number
from coord.core.consensus.log import LogEntry
from coord.programs.admin_requests import last_zxid, leave_replica, log_entries
from coord.programs.backup_service.download import copy
from coord.programs.backup_service.source import Fetch, with_backup
from coord.server.backups.backup_file import BackupReader, BackupSummary
from coord.server.backups.followed_backup import (
    FollowedBackupError,
    FollowedWriter,
    GapError,
    Stretch,
    stretches_in,
)
from coord.server.backups.followed_files import Damage, is_for_lack_of_room, taken_at_s
from coord.server.backups.followed_pruning import Pruning
from coord.server.backups.followed_scrub import FollowedScrub
from coord.server.backups.rehearsal import rehearsed_s
from coord.server.backups.unfinished import Unfinished

POLL_S: Final = 0.5
"""The pause between polls. It bounds the writes that are lost if the ensemble is lost."""
AHEAD_EVERY_S: Final = 5.0
"""While no entries come, the command checks this often whether its replica keeps up, and whether
the folder is ahead."""
SYNCED_WITHIN_S: Final = 5.0
"""A replica that takes longer for a `sync` is left. The time doubles, in case all are slow."""
LOG_BYTES_MAX: Final = 1 << 30
"""This much log forces another backup, which bounds disk use and the time of a restore."""
NO_ROOM_PAUSE_S: Final = 15.0, 600.0
"""The shortest and the longest pause after a backup that found no room. Each attempt loads a
replica, so the pause doubles. It stays short at a gap, where nothing is recorded meanwhile. Even
the shortest exceeds the replica's IDLE_S, or the abandoned backup would keep out all others."""
HOOK_EVERY_S: Final = 60.0
SCRUB_PAUSE_S: Final = 2.0, 60.0
"""The shortest and the longest pause between two scrubs."""
SCRUB_SHARE: Final = 0.02
"""Within those bounds, scrubs take this share of the time."""


class Following:
    """Keeps one followed backup up to date.

    say: gets each warning for the operator.
    on_backup: gets the summary of each full backup, once it is on disk.
    """

    def __init__(  # noqa: PLR0913
        self,
        zk: Client,
        writer: FollowedWriter,
        every_s: float,
        keep: int,
        hook: str | None,
        *,
        say: Callable[[str], None],
        on_backup: Callable[[BackupSummary], None],
    ) -> None:
        self._zk = zk
        self._writer = writer
        self._every_s = every_s
        self._hook = hook
        self._say = say
        self._on_backup = on_backup
        self._copying = trio.Lock()
        self._deleting = trio.Lock()
        self._polled = trio.lowlevel.ParkingLot()
        self._has_hook_run = False
        """Whether the user's --hook command has run since the folder last changed."""
        now_s = trio.current_time()
        self._pruning = Pruning(writer, every_s, keep, now_s)
        self._uncopied = Unfinished(writer.folder, "hook", now_s)
        self._untaken = Unfinished(writer.folder, "backup", now_s)
        self._due_s = now_s + (0 if self._untaken.is_pending else self._wait_s())
        self._is_log_stuck = False
        """Whether the last entries found no room."""
        self._rehearsed_s = rehearsed_s(writer.folder)
        """The time of the folder's last trial restore; sent to the replica for its metrics."""
        self._cut: list[Stretch] = []
        """The stretches that end in damage and were not fetched again yet."""

    async def run(self) -> None:
        """Run until an error."""
        now_s = trio.current_time()
        # The count begins here, because the command may die at each start before its first attempt.
        if self._hook is None:
            self._uncopied.end()
        elif self._writer.newest is not None:
            self._uncopied.begin(now_s)
        if self._due_s <= now_s:
            self._untaken.begin(now_s)
        tasks = (self._follow, self._keep_backups, self._scrub, self._run_hook)
        await for_each(lambda task: task(), tasks)

    async def _follow(self) -> None:
        writer = self._writer
        if writer.loss is not None:
            self._say(
                f"{writer.loss}. Asking the ensemble for the lost entries now, to repair the"
                " backup folder; no action is needed"
            )
        async with self._copying:  # first, because `append` cannot check the chain of every entry
            await self._refuse_if_ahead()
        while True:
            is_withheld = await self._record_until_quiet()
            if self._copying.locked():
                continue  # rule 4
            async with self._copying:
                if is_withheld:
                    await self._leave()
                await self._refuse_if_ahead()

    async def _record_until_quiet(self) -> bool:
        """Append entries until none has come for AHEAD_EVERY_S.

        Return whether the replica has withheld a write for half of that time. A replica of an
        older release sends only the entries that its disk has stored.
        """
        zxids: list[int] = []  # the replica's, at each poll since the last entry
        while len(zxids) * POLL_S <= AHEAD_EVERY_S:
            if await self._record():
                zxids.clear()
            else:
                zxids.append(last_zxid(self._zk))
                await trio.sleep(POLL_S)
        return zxids[len(zxids) // 2] > zxids[0]

    async def _record(self) -> bool:
        """Append the next entries, or bridge a gap (rule 1). Return False if nothing is new."""
        writer = self._writer
        if self._cut:
            await self._fetch_again()
        after = writer.position
        try:
            reply = await self._poll(after.index)
            if writer.position != after:  # another task has taken a new ensemble's first backup
                return True
            is_stored = await self._append(reply)
        except GapError, BadArguments:
            if writer.position == after:
                await self._bridge_gap()
            return True
        self._polled.unpark_all()
        if not is_stored:
            await trio.sleep(POLL_S)
        return bool(reply.entries)

    async def _append(self, reply: EntriesReply) -> bool:
        """Return False if the entries found no room; raises GapError."""
        try:
            self._writer.append(reply.ensemble, reply.entries)
        except OSError as error:
            if not is_for_lack_of_room(error):
                raise
            if not self._is_log_stuck:
                await self._make_room("the log, so new writes are not recorded", error)
            self._is_log_stuck = True
        else:
            if reply.entries:
                self._is_log_stuck = self._has_hook_run = False
        self._pruning.note_answer(trio.current_time())
        return not (reply.entries and self._is_log_stuck)

    async def _make_room(self, what: str, error: OSError) -> None:
        """Delete what a lower --keep gives up, if anything."""
        self._say(
            f"{self._writer.folder} has no room for {what}: {error.strerror}. Add space, or restart"
            " this command with a lower --keep. It keeps trying"
        )
        self._pruning.note_full()
        await self._prune()

    async def _prune(self) -> None:
        """Delete old files in a thread: some disks need seconds for the 3,000 of one day."""
        async with self._deleting:
            if found := self._pruning.due(trio.current_time()):
                await trio.to_thread.run_sync(self._pruning.delete, found, abandon_on_cancel=True)

    async def _poll(self, after: int) -> EntriesReply:
        """Fetch the entries after an index, and give the replica the figures for its metrics."""
        now_s = trio.current_time()
        failing_s = max(self._uncopied.report(now_s), self._untaken.report(now_s))
        return await log_entries(self._zk, after, self._rehearsed_s, failing_s)

    async def _sync(self) -> None:
        """Wait until the session is at a replica that has applied all earlier writes."""
        seconds = SYNCED_WITHIN_S
        while True:
            with trio.move_on_after(seconds):
                await self._zk.sync("/")
                return
            await self._leave()
            seconds *= 2

    async def _leave(self) -> None:
        if replica := await leave_replica(self._zk):
            self._say(
                f"{replica} does not send the newest writes, so this command tries another replica."
                " If this repeats, run `coord status`"
            )

    async def _refuse_if_ahead(self) -> None:
        """Raise FollowedBackupError if the ensemble has lost entries of the folder (rule 2).

        A replica may also lack the last entry because it lags, or its disk hangs. The position of a
        backup that begins after a `sync` is proof. The caller holds `_copying`.
        """
        await self._sync()
        newest = self._writer.newest
        if newest is None:
            return
        last = max(self._writer.position, newest.position, key=lambda each: each.index)
        try:
            reply = await self._poll(last.index - 1)
        except BadArguments:  # the replica has trimmed that entry, so nothing can be compared
            return
        if reply.entries:
            ensemble = shown_number(reply.ensemble)
            is_lost = jute.decode_all(LogEntry, reply.entries[0]).chain != last.chain
            found = "has another entry in its place"
        else:
            head = await self._head_of_backup()
            ensemble, reached = head.summary.ensemble, head.checkpoint.position.index
            is_lost = reached < last.index
            found = f"has only reached entry {reached}"
        if is_lost and ensemble == newest.summary.ensemble:
            raise FollowedBackupError(
                f"{self._writer.folder} is ahead of its ensemble: it holds entry {last.index}, but"
                f" the ensemble {found}. The replicas have lost writes, as when they are started on"
                " older copies of their data folders, and fencing tokens may repeat. Nothing was"
                ' recorded or deleted. Stop the replicas, and restore this folder: see "Copies of'
                ' data folders" in docs/operating/recovery.md. To go on without those writes, name'
                " a new folder"
            )

    async def _head_of_backup(self) -> BackupReader:
        """Read only the summary and the position of a new backup. The replica drops the rest."""

        async def read_head(first: bytes, fetch: Fetch) -> BackupReader:
            head = BackupReader()
            for piece in (first, (await fetch(1))[0]):
                head.take(piece)
            return head

        while True:
            await self._sync()
            with suppress(BadArguments):  # the client has moved to another replica
                return await with_backup(self._zk, read_head)
            await trio.sleep(POLL_S)

    async def _scrub(self) -> None:
        """Find and repair damage while the ensemble still has the entries (rule 5)."""
        scrub = FollowedScrub(self._writer.folder)
        is_first = True
        least_s, most_s = SCRUB_PAUSE_S
        while True:
            begun_s = trio.current_time()
            found = await trio.to_thread.run_sync(scrub.reread, begun_s, abandon_on_cancel=True)
            pause_s = (trio.current_time() - begun_s) / SCRUB_SHARE
            found = [each for each in found if not each.is_torn_end]
            # Always at the start: an older folder shows a lost log file only by missing entries.
            if found or is_first:
                await self._repair(found)
            else:
                await self._prune()
            is_first = False
            self._rehearsed_s = rehearsed_s(self._writer.folder)
            await trio.sleep(min(max(least_s, pause_s), most_s))

    async def _repair(self, found: list[Damage]) -> None:
        writer = self._writer
        for damage in found:
            self._say(
                f"{damage}. This command takes a new backup or fetches lost entries, as needed;"
                " check the disk of the backup folder"
            )
        newest = writer.newest.number if writer.newest else 0
        damaged = [
            each
            for each in found
            if each.is_of_backup and (each.path.exists() or each.number >= newest)
        ]
        self._pruning.note_scrub(damaged)
        await self._prune()
        if damaged:
            await self._back_up()
        stretches = await trio.to_thread.run_sync(
            stretches_in, writer.folder, abandon_on_cancel=True
        )
        self._cut = [each for each in stretches if each.loss is not None]

    async def _fetch_again(self) -> None:
        """Resume at the oldest damage whose entries the ensemble still has."""
        writer = self._writer
        cut = self._cut
        self._cut = []
        for stretch in cut:
            said = f"{stretch.loss}. What was written after {shown_time(stretch.until_ms)}"
            if (entries := await self._entries_after(stretch)) is None:
                self._say(
                    f"{said} cannot be restored up to the next backup, because the ensemble no"
                    " longer has those entries. Earlier and later times can still be restored;"
                    " check the disk of the backup folder"
                )
            elif entries:
                self._say(
                    f"{said} is fetched again from the ensemble, so nothing is lost and no action"
                    " is needed"
                )
                writer.go_on_at(stretch.end)
                return
        # Only a new backup gets past the damage, or proves that the damage hides no write.
        if self._is_newest(cut[-1]):
            await self._back_up()

    def _is_newest(self, stretch: Stretch) -> bool:
        """Tell whether no backup follows a stretch. Indexes of two ensembles do not compare."""
        newest = self._writer.newest
        return (
            newest is not None
            and newest.summary.ensemble == stretch.since.summary.ensemble
            and stretch.end.index >= newest.position.index
        )

    async def _entries_after(self, stretch: Stretch) -> Sequence[bytes] | None:
        """Return the first entries after a stretch, or None if the ensemble has trimmed them."""
        newest = self._writer.newest
        if newest is None or newest.summary.ensemble != stretch.since.summary.ensemble:
            return None
        try:
            return (await self._poll(stretch.end.index)).entries
        except BadArguments:
            return None

    async def _bridge_gap(self) -> None:
        """Get past entries that the ensemble no longer has, with a new backup if need be."""
        writer = self._writer
        stuck = writer.position

        def is_needed() -> bool:
            newest = writer.newest
            return newest is None or (
                writer.position == stuck and newest.position.index <= stuck.index
            )

        # If the log file was removed instead, the previous bridge has lost nothing, and must stay.
        if await self._back_up(is_needed, is_after_gap=writer.is_in_place()):
            writer.go_on_after_newest()
        else:
            await trio.sleep(NO_ROOM_PAUSE_S[0])

    def _wait_s(self) -> float:
        """Return the time until the next backup is due, by the wall clock.

        Only the start of this command uses the wall clock. Clocks of two hosts differ and jump, and
        each needless backup pushes out the oldest one.
        """
        newest = self._writer.newest
        every_s = self._every_s
        age_s = 0 if newest is None else time.time() - taken_at_s(self._writer.folder, newest)
        return every_s - min(max(0, age_s), every_s)

    async def _keep_backups(self) -> None:
        while True:
            await trio.sleep(POLL_S)
            if self._is_due():
                await self._back_up(self._is_due)

    def _is_due(self) -> bool:
        writer = self._writer
        if writer.newest is None:
            return False  # `_follow` is taking the first one
        is_log_large = writer.log_bytes > LOG_BYTES_MAX and not self._untaken.is_pending
        return trio.current_time() > self._due_s or is_log_large

    async def _back_up(
        self, is_needed: Callable[[], bool] = lambda: True, *, is_after_gap: bool = False
    ) -> bool:
        """Take a backup, unless another task's has made it needless (rule 3).

        Return False if it found no room. `_keep_backups` then tries again.
        """
        async with self._copying:
            if not is_needed():
                return True
            await self._refuse_if_ahead()  # it syncs, so the backup holds all entries so far
            self._untaken.begin(trio.current_time())
            try:
                with self._writer.backup() as file:
                    summary = await copy(self._zk, file, lambda _done, _all: None)
            except OSError as error:
                # Without any backup, there is nothing to record or to copy (rule 6).
                if not is_for_lack_of_room(error) or self._writer.newest is None:
                    raise
                await self._postpone(error)
                return False
            now_s = trio.current_time()
            self._untaken.end()
            self._pruning.note_backup(now_s, is_after_gap=is_after_gap)
            self._due_s = now_s + self._every_s
            await self._prune()
            self._has_hook_run = False
        self._on_backup(summary)
        return True

    async def _postpone(self, error: OSError) -> None:
        await self._make_room("the next full backup", error)
        now_s = trio.current_time()
        least_s, most_s = NO_ROOM_PAUSE_S
        self._due_s = now_s + max(least_s, min(self._untaken.report(now_s), most_s, self._every_s))

    async def _run_hook(self) -> None:
        while self._hook is not None:
            with trio.move_on_after(2 * POLL_S):  # the hook also runs while no server answers
                await self._polled.park()
            if self._has_hook_run or self._writer.newest is None:
                continue
            self._writer.seal()
            self._has_hook_run = True
            self._uncopied.begin(trio.current_time())
            done = await trio.run_process(
                self._hook, shell=True, check=False, env=variables_of(os.environ)
            )
            if done.returncode:
                self._say(
                    f"the hook ended with status {done.returncode}, so the folder may not have"
                    " been copied; check the command of --hook. It runs again in a minute"
                )
                self._has_hook_run = False
            else:
                self._uncopied.end()
            await trio.sleep(HOOK_EVERY_S)
