"""`coord backup --follow DIR`: backups, and the log of the ensemble as it grows."""

import time
from collections.abc import Sequence
from typing import Final

import attrs
import trio

from coord.cli.backup_file import copy, described
from coord.cli.console import shown_time, warn
from coord.cli.servers import connected
from coord.client import Client, ClientConfig
from coord.client.administration import log_entries
from coord.client.parallel import for_each
from coord.storage.archive import ArchiveWriter, GapError, Stretch, stretches_in
from coord.storage.archive_files import Damage
from coord.storage.archive_scrub import ArchiveScrub
from coord.storage.rehearsal import rehearsed_s
from coord.wire.errors import BadArguments

POLL_S: Final = 0.5
"""Between two looks for what was written: so much is lost with the ensemble at the most."""
LOG_BYTES_MAX: Final = 1 << 30
"""After so much of the log another backup is due at any rate: it bounds room, and a restore."""
GAPS_MELT_S: Final = 3600.0
"""Between two gaps in the log: what was kept between them goes, and not the oldest backup."""
HOOK_EVERY_S: Final = 60.0
"""Between two runs of what copies the folder elsewhere."""
SCRUB_PAUSE_S: Final = 2.0, 60.0
"""The least and the most between two looks for damage."""
SCRUB_SHARE: Final = 0.02
"""Between those bounds the looks take this share of the time."""


@attrs.frozen
class Habits:
    """What is done while an ensemble is followed."""

    every_s: float
    """How often a backup is made."""
    keep: int
    """How many backups there are, with the log since the oldest."""
    hook: str | None
    """A command line that copies the folder elsewhere."""


class Following:
    """One ensemble, followed into a folder."""

    def __init__(self, zk: Client, archive: ArchiveWriter, habits: Habits) -> None:
        self._zk = zk
        self._archive = archive
        self._habits = habits
        self._copying = trio.Lock()
        self._is_elsewhere = False
        """Whether the hook has seen all that is there."""
        self._bridge = 0, 0.0
        """The last backup that was made because entries were missing, and when; 0: none."""
        self._due_s = trio.current_time() + self._wait_s()
        """When another backup is made."""
        self._rehearsed_s = rehearsed_s(archive.folder)
        """What the replica is told for its metrics."""
        self._cut: list[Stretch] = []
        """The stretches that damage has ended, until their entries are asked for again."""

    async def run(self) -> None:
        """Go on until an error ends it."""
        tasks = [self._follow, self._keep_backups, self._scrub]
        if self._habits.hook is not None:
            tasks.append(self._run_hook)
        await for_each(lambda task: task(), tasks)

    async def _follow(self) -> None:
        """Add what is written, as soon as it is."""
        archive = self._archive
        if archive.loss is not None:
            warn(f"{archive.loss}. The ensemble is asked for what that has cost")
        while True:
            if self._cut:
                await self._fetch_again()
            try:
                reply = await log_entries(self._zk, archive.position.index, self._rehearsed_s)
                archive.append(reply.ensemble, reply.entries)
            except (GapError, BadArguments):
                await self._bridge_gap()
                continue
            if reply.entries:
                self._is_elsewhere = False
            else:
                await trio.sleep(POLL_S)

    async def _scrub(self) -> None:
        """Look for damage while the ensemble still has the writes, and see that it is mended."""
        scrub, is_first = ArchiveScrub(self._archive.folder), True
        least_s, most_s = SCRUB_PAUSE_S
        while True:
            begun_s = trio.current_time()
            found = await trio.to_thread.run_sync(scrub.look, begun_s, abandon_on_cancel=True)
            pause_s = (trio.current_time() - begun_s) / SCRUB_SHARE
            found = [each for each in found if not each.is_torn_end]
            if found or is_first:  # only the entries tell of a lost log that had no receipt
                await self._mend(found)
            is_first = False
            self._rehearsed_s = rehearsed_s(self._archive.folder)
            await trio.sleep(min(max(least_s, pause_s), most_s))

    async def _mend(self, found: list[Damage]) -> None:
        """Replace damaged backups, and find out which entries are to be fetched again."""
        archive = self._archive
        for damage in found:
            warn(str(damage))
        newest = archive.newest.number if archive.newest else 0
        spoiled = [
            each
            for each in found
            if each.is_of_backup and (each.path.exists() or each.number >= newest)
        ]
        if spoiled:
            await self._back_up(spoiled=spoiled)
        stretches = await trio.to_thread.run_sync(
            stretches_in, archive.folder, abandon_on_cancel=True
        )
        self._cut = [each for each in stretches if each.loss is not None]

    async def _fetch_again(self) -> None:
        """Go back to the oldest damage whose entries the ensemble still has."""
        archive, cut, self._cut = self._archive, self._cut, []
        for stretch in cut:
            said = f"{stretch.loss}. What was written after {shown_time(stretch.until_ms)}"
            if (entries := await self._entries_behind(stretch)) is None:
                warn(f"{said} cannot be restored up to the next backup: the ensemble lacks it")
            elif entries:
                warn(f"{said} is fetched again")
                archive.go_on_at(stretch.end)
                return
        # Only a backup shows that nothing is hidden in the damage, or leads past it.
        if archive.newest is not None and cut[-1].end.index >= archive.newest.position.index:
            await self._back_up()

    async def _entries_behind(self, stretch: Stretch) -> Sequence[bytes] | None:
        """Return the first entries that follow a stretch; None: the ensemble has them no more."""
        newest = self._archive.newest
        if newest is None or newest.summary.ensemble != stretch.since.summary.ensemble:
            return None
        try:
            return (await log_entries(self._zk, stretch.end.index)).entries
        except BadArguments:
            return None

    async def _bridge_gap(self) -> None:
        """Go on with another backup where entries are missing.

        While others write faster than this one reads, they are missing again and again. Then each
        such backup takes the place of the one before, or soon there would be none from before.
        """
        (last, made_s), known = self._bridge, self._archive.newest
        is_again = trio.current_time() - made_s < GAPS_MELT_S and self._archive.is_in_place()
        await self._back_up(instead_of=last if is_again else 0)
        self._archive.go_on_after_newest()
        if known is not None and self._archive.newest is not None:
            self._bridge = self._archive.newest.number, trio.current_time()

    def _wait_s(self) -> float:
        """How long the newest backup will do yet, by times of day.

        Asked at the start alone: the clocks of two hosts differ, and jump, and with each backup the
        oldest one goes.
        """
        newest, every_s = self._archive.newest, self._habits.every_s
        age_s = 0 if newest is None else time.time() - newest.summary.taken_ms / 1000
        return every_s - min(max(0, age_s), every_s)

    async def _keep_backups(self) -> None:
        """Make a backup whenever one is due."""
        archive = self._archive
        while True:
            await trio.sleep(POLL_S)
            if archive.newest is None:
                continue  # the first one is on its way
            if trio.current_time() > self._due_s or archive.log_bytes > LOG_BYTES_MAX:
                await self._back_up()

    async def _back_up(self, instead_of: int = 0, spoiled: Sequence[Damage] = ()) -> None:
        async with self._copying:
            before = self._archive.newest
            await self._zk.sync("/")  # so that the backup has all entries that came before
            with self._archive.backup() as file:
                summary = await copy(self._zk, file, lambda _done, _all: None)
            # Of an ensemble that is no more, what was written last is wanted most.
            if instead_of and before and before.summary.ensemble == summary.ensemble:
                self._archive.drop(instead_of)
            for damage in spoiled:  # or they would count among those that are kept
                self._archive.set_aside(damage)
            self._archive.keep(self._habits.keep)
            self._due_s = trio.current_time() + self._habits.every_s
            self._is_elsewhere = False
        print(f"{self._archive.folder}: {described(summary)}", flush=True)

    async def _run_hook(self) -> None:
        """Run the hook whenever there is something new."""
        hook = self._habits.hook
        assert hook is not None, "there is one"
        while True:
            await trio.sleep(POLL_S)
            if self._is_elsewhere or self._archive.newest is None:
                continue
            self._is_elsewhere = True
            done = await trio.run_process(hook, shell=True, check=False)
            if done.returncode:
                warn(f"the hook ended with status {done.returncode}")
                self._is_elsewhere = False
            await trio.sleep(HOOK_EVERY_S)


async def followed(config: ClientConfig, archive: ArchiveWriter, habits: Habits) -> None:
    """Follow an ensemble until an error ends it."""
    async with connected(config) as zk:
        await Following(zk, archive, habits).run()
