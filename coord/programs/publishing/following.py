"""`coord config fetch --follow`: checks each release, switches the folder to it, and reloads.

1. The folder changes only to a whole release that has passed the check. A subtree that is missing,
   empty or partly unreadable is refused, as a release that fails the check is.
2. A release is reported as used only after its reload has succeeded. After a failed reload the
   files stay, because a program that is not running yet may need them to start.
3. A refused release is tried again, since the cause may be this host's: a full disk, a name that
   did not resolve, a missing right. A restart repeats a reload that did not finish.
4. Others may read the report, and a check may print a secret. So its output goes only to the log,
   unless `reports_reasons` is set.
5. If somebody deletes the files, the follower writes them again.
"""

import math
import os
import signal
import subprocess
import tempfile
from collections.abc import Callable, Mapping
from contextlib import suppress
from pathlib import Path
from typing import IO, Any, Final

import attrs
import trio

from coord.base.frozen import frozen
from coord.base.host import unix
from coord.base.parallel import race
from coord.base.text.difference import first_few
from coord.client import Client, ConnectionLoss, NoAuth, Release, Stat, Tree, Znode
from coord.client._base.client_config import variables_of
from coord.client._settings.readers import ReleaseReporter, reporting
from coord.client._settings.releases import Releases, release_of, watch_releases
from coord.programs.publishing.edits import PublishError
from coord.programs.publishing.fetching import ReleaseFiles, other_login
from coord.programs.publishing.permissions import secrets_among
from coord.programs.publishing.release_folder import StraysError, SwitchedFolder
from coord.programs.publishing.subtree import UNREADABLE, LiveSubtree, subtree_of

RETRY_S: Final = 10.0, 300.0
"""The first and the longest pause before a refused release is tried again."""
LOOK_EVERY_S: Final = 2.0
"""How often the follower checks that its folder still exists."""
SAID_BYTES_MAX: Final = 1500
"""The log has this much of the end of a failed check's output."""
_UNWRITABLE: Final = "the files cannot be written: check the folder's permissions and free space"
_OWN_GROUP: Final[dict[str, Any]] = {"start_new_session": True}
"""So that a signal reaches all that a command has started. Windows' stubs lack the option."""


class CheckFailed(PublishError):  # noqa: N818  (says what is wrong)
    """The `--check` command has refused a release."""

    def __init__(self, reason: str, output: str) -> None:
        super().__init__(reason)
        self.output = output


@frozen(kw_only=True)
class FolderFollower:
    """Keeps one folder current."""

    folder: SwitchedFolder
    path: str
    name: str
    check: str | None = None
    reload: str | None = None
    timeout_s: float = 60.0
    deletes: bool = False
    allows_empty: bool = False
    reports_reasons: bool = False
    tell: Callable[[str], None]
    warn: Callable[[str], None]
    _checked: dict[str, Stat] = attrs.field(factory=dict, init=False)
    """The stat of each znode at its last ACL check. An unchanged znode is not checked again."""

    async def run(self, zk: Client) -> None:
        """Follow until cancelled. Raises StraysError."""
        async with reporting(zk, self.path, self.name) as reporter:
            if self.folder.digest and self.folder.is_reloaded:
                reporter.uses(Release(self.folder.digest, 0))
            pause_s = RETRY_S[0]
            while True:
                try:
                    pause_s = await self._watch(zk, reporter, pause_s)
                except ConnectionLoss:
                    continue
                except NoAuth as error:
                    way = error.reason or f"change its ACL, or {other_login()} who may read"
                    self._refuse(reporter, {}, f"{self.path} is {UNREADABLE}: {way}")
                    await trio.sleep(pause_s)
                pause_s = min(2 * pause_s, RETRY_S[1])

    async def _watch(self, zk: Client, reporter: ReleaseReporter, pause_s: float) -> float:
        """Take releases until one stays refused for a pause. A new watch then sees new ACLs too."""
        await zk.sync()  # a replica that lags must not take the folder back
        async with watch_releases(zk, self.path) as releases:
            tree = await anext(releases)
            while True:
                live = await subtree_of(zk, self.path, tree, releases.unreadable)
                release = release_of(tree)
                try:
                    files = ReleaseFiles(self.folder.link, live)
                    await self._take(zk, live, files, release.digest)
                except StraysError:
                    raise
                except CheckFailed as error:
                    self._refuse(reporter, tree, str(error), error.output)
                except PublishError as error:
                    self._refuse(reporter, tree, str(error))
                except OSError as error:
                    self._refuse(reporter, tree, _UNWRITABLE, str(error))
                else:
                    reporter.uses(release)
                    self.tell(f"{self.folder.link} has release {release}")
                    with suppress(
                        OSError
                    ):  # skip the warning if somebody has removed a file meanwhile
                        await self._warn_of_secrets(zk, live, files)
                with suppress(OSError):  # the next release is refused with this error
                    await trio.to_thread.run_sync(self.folder.discard_staged)
                with trio.move_on_after(pause_s if reporter.report.refused else math.inf) as pause:
                    tree = await self._next_to_take(releases, tree, reporter)
                if pause.cancelled_caught:
                    return pause_s
                pause_s = RETRY_S[0]

    async def _next_to_take(
        self, releases: Releases, tree: Tree, reporter: ReleaseReporter
    ) -> Tree:
        """Wait for the next release. Return the present one if its files have vanished (rule 5)."""

        async def published() -> None:
            nonlocal tree
            tree = await anext(releases)

        async def vanished() -> None:
            await trio.sleep(LOOK_EVERY_S)
            while reporter.report.refused or os.path.exists(self.folder.link):  # noqa: ASYNC110, ASYNC240
                await trio.sleep(LOOK_EVERY_S)

        await race(published, vanished)
        return tree

    async def _warn_of_secrets(self, zk: Client, live: LiveSubtree, files: ReleaseFiles) -> None:
        """Warn of each new or changed file that is world-readable although its znode is not."""
        if self.folder.mode is not None:
            return
        changed = [path for path, it in live.znodes.items() if self._checked.get(path) != it.stat]
        public = await trio.to_thread.run_sync(files.public, changed)
        if closed := await secrets_among(zk, public, with_deleted=False):
            named = first_few([public[path] for path in sorted(closed)])
            self.warn(
                f"warning: every user of this host may read {named}, but not everybody may read"
                " their znodes: add --mode 600, or --mode 640"
            )
        for path in self._checked.keys() - live.znodes.keys():
            del self._checked[path]
        self._checked.update((path, live.znodes[path].stat) for path in public)

    def _refuse(
        self, reporter: ReleaseReporter, tree: Mapping[str, Znode], reason: str, quoted: str = ""
    ) -> None:
        """quoted: details that are not coord's own words (rule 4)."""
        whole = f"{reason}\n{quoted}".strip()
        reporter.refuses(release_of(tree), [whole if self.reports_reasons else reason])
        self.warn(f"release {release_of(tree)} is refused: {whole}")

    async def _take(self, zk: Client, live: LiveSubtree, files: ReleaseFiles, digest: str) -> None:
        """Raise PublishError or OSError to refuse the release."""
        folder = self.folder
        if live.is_empty and not self.allows_empty:
            raise PublishError(
                f"{self.path} is empty, so the old files stay. To follow an empty subtree too, add"
                " --allow-empty"
            )
        if not await trio.to_thread.run_sync(folder.holds, digest, files.contents):
            if not self.deletes:
                folder.require_no_strays(files.contents)
            secrets = await self._new_secrets(zk, files)
            try:
                new = await trio.to_thread.run_sync(folder.stage, digest, files.contents, secrets)
                await self._check(new)
                await trio.to_thread.run_sync(folder.switch, new)
            except BaseException:
                with suppress(OSError):
                    folder.discard_staged()
                raise
        if not folder.is_reloaded:
            if self.reload and (failure := await self._run(self.reload, folder.link, None)):
                raise PublishError(
                    f"the files are in place, but the --reload command {failure}: check that"
                    " command, which will be run again"
                )
            folder.note_reload()

    async def _new_secrets(self, zk: Client, files: ReleaseFiles) -> set[str]:
        """Return the new files whose znodes not everybody may read, unless --mode decides."""
        if self.folder.mode is not None:
            return set()
        added = await trio.to_thread.run_sync(files.missing)
        return {added[path] for path in await secrets_among(zk, added)} if added else set()

    async def _check(self, new: Path) -> None:
        if self.check:
            with tempfile.TemporaryFile(dir=new.parent) as output:
                if failure := await self._run(self.check, new, output):
                    output.seek(max(0, output.seek(0, os.SEEK_END) - SAID_BYTES_MAX))
                    said = output.read(SAID_BYTES_MAX).decode(errors="replace").strip()
                    raise CheckFailed(
                        f"the --check command {failure}, so the old files stay. The check must read"
                        f" its working directory, because {self.folder.link} does not have this"
                        " release yet. Correct the configuration or the command",
                        said,
                    )

    async def _run(self, command: str, place: Path, output: IO[bytes] | None) -> str:
        """Run a command of the shell in a folder; return how it has failed, or ""."""

        async def kill(process: trio.Process) -> None:
            with suppress(ProcessLookupError, PermissionError):
                unix.killpg(process.pid, signal.SIGTERM)
                with trio.move_on_after(2, shield=True):
                    await process.wait()
                unix.killpg(process.pid, unix.SIGKILL)

        with trio.move_on_after(self.timeout_s):
            done = await trio.run_process(
                command,
                shell=True,
                check=False,
                cwd=place,
                env={**variables_of(os.environ), "COORD_CONFIG_FOLDER": str(place)},
                stdin=subprocess.DEVNULL,
                stdout=output,
                stderr=output,
                **_OWN_GROUP,
                deliver_cancel=kill,
            )
            return f"ended with status {done.returncode}" if done.returncode else ""
        return f"did not end within {self.timeout_s:g} s"
