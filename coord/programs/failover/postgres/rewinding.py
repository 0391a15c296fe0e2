"""Rule 17: discards what the primary lacks, with pg_rewind. Nothing here may be cancelled."""

import itertools
import math
import os
import shlex
import signal
import stat
from collections.abc import Mapping
from contextlib import closing
from pathlib import Path
from typing import BinaryIO, Final, NamedTuple

import trio
from psycopg.conninfo import make_conninfo

from coord.base.host import unix
from coord.programs.failover.driver import StepError, time_limit
from coord.programs.failover.postgres import facts, flaws
from coord.programs.failover.postgres.copy import Copy
from coord.programs.failover.postgres.folder import (
    OWN_NAME,
    PROMOTING,
    REWOUND,
    SETTINGS,
    STANDBY,
    Rewind,
)
from coord.programs.failover.postgres.link import Link, words_of
from coord.programs.failover.postgres.polling import Polling
from coord.programs.failover.postgres.source import without_secrets
from coord.programs.failover.rules import lineage
from coord.programs.failover.rules.actions import Cause

_OWN_FILES: Final = (".conf", ".crt", ".key", ".pem")
"""The endings of files that differ between hosts. pg_rewind would take the primary's."""
_CHECKPOINT_S: Final = 300
_SILENCE_S: Final = 10
"""After so long, a silent primary is taken for dead."""
_LAST_SILENCE_S: Final = 60
"""The same once giving up would ruin the copy."""


class _File(NamedTuple):
    content: bytes
    mode: int | None = None
    """The server refuses to start with a key that its group may read."""


class HopelessError(StepError):
    """The copy must be rebuilt. The text says why, and how."""

    def __init__(self, copy: Copy, primary: str, why: str) -> None:
        super().__init__(f"{why}, so it must be rebuilt. {how_to_rebuild(copy, primary)}")


def how_to_rebuild(copy: Copy, primary: str) -> str:
    """Return the steps that replace the copy's data by the primary's."""
    server, data = copy.server, copy.folder.path
    source = without_secrets(copy.sources.text(primary or "PRIMARY:5432"))
    # An earlier rebuild may have left its folder.
    places = (copy.folder.beside(f"old{number or ''}") for number in itertools.count())
    aside = next(each for each in places if not os.path.lexists(each))
    backup = [str(server.installation.programs / "pg_basebackup"), "-R", "-c", "fast"]
    commands = (
        ["mv", "-T", str(data), str(aside)],
        ["runuser", "-u", server.owner(), "--", *backup, "-d", source, "-D", str(data)],
        ["rm", "-f", str(copy.folder.beside("rewinding"))],
    )
    line = " && ".join(map(shlex.join, commands))
    return f"Stop its sidecar and its server, run `{line}`, and start the sidecar"


def refuse_if_rewinding(copy: Copy, primary: str) -> None:
    """Keep a copy out while its folder may be half of one history, and half of another."""
    if (rewind := copy.folder.rewind()) is Rewind.RUNNING:
        raise StepError("it is being rewound")
    if rewind is Rewind.CUT_OFF:
        raise HopelessError(copy, primary, "its rewind has not ended")


async def refuse_if_unfit(copy: Copy, primary: str, why: str) -> dict[str, str]:
    """Return the settings of a diverged copy, if pg_rewind would accept them."""
    settings = await flaws.settings_of(copy)
    if not flaws.is_at_home(copy, settings):
        raise StepError(f"the data of {copy.name} are not in {copy.folder.path}: set PGDATA")
    if cure := flaws.cure_for_rewinds(settings):
        raise HopelessError(copy, primary, f"{why}. Only a server that has {cure} can be rewound")
    return settings


async def rewind(copy: Copy, primary: str) -> None:
    """Rewind a running standby, and start it. After a StepError it is as before, or ruined."""
    folder = copy.folder
    with time_limit(_SILENCE_S, f"PostgreSQL at {copy.name} has not answered"):
        settings = await refuse_if_unfit(copy, primary, "it has diverged")
        state = await copy.disconnect()
    own_files = _own_files(copy)
    options = [f"--config-file={settings['config_file']}", "--no-ensure-shutdown"]
    options += ["--restore-target-wal"] if state.has_archive else []
    # pg_rewind trusts the control files. Without a checkpoint, the primary's may show the timeline
    # before its promotion, and the standby's may omit the last records.
    with (
        time_limit(_CHECKPOINT_S, f"the checkpoint of {primary} or {copy.name} has not ended"),
        closing(Link(primary, {**copy.login, **_patience(_SILENCE_S)})) as link,
    ):
        await link.ask("checkpoint")
        [[mark]] = await link.ask(f"select max(token) from {facts.MARKS}")
        await copy.link.ask("checkpoint")
    with folder.rewinding() as file:
        copy.link.close()
        await copy.server.stop(math.inf, 0)
        try:
            await _run(copy, primary, file, _SILENCE_S, "--dry-run", *options)
            await _run_in_earnest(copy, primary, file, options)
        except HopelessError:
            raise
        except StepError:
            folder.end_rewind()
            await copy.server.start()
            raise
        _restore(copy, primary, own_files)
        folder.write(REWOUND, mark.encode())
        folder.end_rewind()
    await copy.server.start()


async def _run_in_earnest(copy: Copy, primary: str, file: BinaryIO, options: list[str]) -> None:
    """pg_rewind reads for most of its time, so a failure often leaves the copy whole."""
    before = await trio.to_thread.run_sync(copy.folder.stamp)
    copy.folder.pass_point_of_no_return(file)
    try:
        await _run(copy, primary, file, _LAST_SILENCE_S, *options)
    except StepError as error:
        if before is not None and before == await trio.to_thread.run_sync(copy.folder.stamp):
            raise
        raise HopelessError(copy, primary, f"its rewind has not ended ({error})") from None


async def rewind_on_request(copy: Copy, primary: str) -> bool:
    """Rewind a copy for an operator, even a stopped one. Return False if it has not diverged."""
    refuse_if_rewinding(copy, primary)
    with time_limit(_SILENCE_S, f"{primary} has not answered"):
        await facts.lineage_of_primary(primary, copy.login)
    if copy.server.postmaster() is not None:
        return await _rewind_if_diverged(copy, primary)
    settings = copy.folder.read(SETTINGS)
    try:
        await _start_aside(copy, primary)
        is_rewound = await _rewind_if_diverged(copy, primary)
    except StepError:
        if copy.folder.rewind() is Rewind.NONE and copy.is_aside:
            await _await_answer(copy)
            await copy.server.stop(math.inf, 0)
            copy.folder.write(SETTINGS, settings)
        raise
    if not is_rewound:
        await copy.server.stop(math.inf, 0)
        copy.folder.write(SETTINGS, settings)
        await copy.server.start()
    return is_rewound


async def _rewind_if_diverged(copy: Copy, primary: str) -> bool:
    await _await_answer(copy)
    with time_limit(_SILENCE_S, f"{copy.name} or {primary} has not answered"):
        if not (await copy.state()).is_standby:
            raise StepError(f"{copy.name} is a primary. Run this on the diverged standby")
        own = await facts.lineage_of_standby(copy.name, copy.login)
        other = await facts.lineage_of_primary(primary, copy.login)
    if not (why := lineage.divergence(own, other, None)):
        return False
    if own.system == other.system and own.newest_mark.token > other.newest_mark.token > 0:
        raise StepError(f"{primary} has an older term. Name the primary that `status` shows")
    if not lineage.can_be_rewound(own, other, None):
        raise HopelessError(copy, primary, f"{why}. A rewind would not find the fork")
    try:
        # Trio holds these signals back until the block ends.
        with trio.open_signal_receiver(signal.SIGINT, signal.SIGTERM, unix.SIGHUP):
            await rewind(copy, primary)
    except HopelessError:
        raise
    except StepError as error:
        raise StepError(
            f"{error}. The copy is as it was. If this lasts, it must be rebuilt."
            f" {how_to_rebuild(copy, primary)}"
        ) from None
    return True


async def _start_aside(copy: Copy, primary: str) -> None:
    await copy.start(is_aside=True)
    if not await _await_answer(copy):
        raise HopelessError(copy, primary, "it does not start (see PostgreSQL's log)")


async def _await_answer(copy: Copy) -> bool:
    """Wait for as long as the server starts. Return False if it does not run."""
    give_up_at = trio.current_time() + _SILENCE_S
    async for _ in Polling():
        try:
            with time_limit(_SILENCE_S, "it is silent"):
                await copy.state()
            break
        except StepError as error:
            if error.cause is Cause.OTHER or (
                error.cause is Cause.GONE and trio.current_time() > give_up_at
            ):
                break
    return copy.server.postmaster() is not None


async def _run(copy: Copy, primary: str, file: BinaryIO, silence_s: int, *options: str) -> None:
    source = make_conninfo("", **copy.login, **words_of(primary), **_patience(silence_s))
    arguments = f"--source-server={source}", *options
    await copy.server.run("pg_rewind", *arguments, holding=[file.fileno()])


def _patience(seconds: int) -> dict[str, str]:
    return {
        "connect_timeout": str(seconds),
        "tcp_user_timeout": str(seconds * 1000),
        "keepalives_idle": "2",
        "keepalives_interval": "2",
    }


def _own_files(copy: Copy) -> dict[Path, _File]:
    """Return the files to restore. Refuse one that would fail the rewind, but not its dry run."""
    folder, files = copy.folder, {Path(OWN_NAME): _File(copy.folder.read(OWN_NAME))}
    owner = folder.path.stat().st_uid
    for name, status in folder.users_entries():
        is_file = stat.S_ISREG(status.st_mode)
        is_writable = status.st_uid == owner and status.st_mode & stat.S_IWUSR
        if not is_writable and (is_file or stat.S_ISDIR(status.st_mode)):
            path = folder.path / name
            raise StepError(f"pg_rewind could not write {path}: move it, or make it writable")
        if is_file and name.suffix in _OWN_FILES:
            files[name] = _File(folder.read(name), status.st_mode & 0o777)
    return files


def _restore(copy: Copy, primary: str, own_files: Mapping[Path, _File]) -> None:
    """The copy takes no connections until it has caught up, so it gets its source by file."""
    folder = copy.folder
    for name, file in own_files.items():
        for parent in reversed(name.parents):  # pg_rewind removes what the primary lacks
            folder.make_folder(parent)
        folder.write(name, file.content, file.mode)
    copy.store_source(primary)
    folder.remove(PROMOTING)
    folder.write(STANDBY)
