"""`coord backup`: takes a backup, keeps one up to date (`--follow`), or checks either."""

import json
import sys
import time
from contextlib import closing, suppress
from pathlib import Path
from typing import Any

import attrs
import click
import trio

from coord.base.text.moment import shown_time
from coord.base.wire.errors import Unimplemented
from coord.cli.connecting import client_config, hosts_option, no_answer, run_connected, super_login
from coord.cli.data.backup_file import described, is_stream, opened, report, source
from coord.cli.options import FOLDER, PATH, DefaultGroup, duration_option, flag, json_option, option
from coord.cli.output import (
    REFUSED,
    UNAVAILABLE,
    WRONG,
    Advance,
    Ends,
    cannot_be_used,
    explained,
    give_up,
    progress,
    warn,
    with_reasons,
)
from coord.cli.server_errors import while_connected
from coord.client import ClientConfig, NoAuth, OperationTimeout, ZooKeeperError
from coord.core.state.genesis import NewerReleaseError
from coord.programs.backup_service.download import copy, write
from coord.programs.backup_service.following import Following
from coord.server.backups.backup_file import BackupError, BackupSummary, read
from coord.server.backups.followed_backup import FollowedWriter, Stretch, stretches_in
from coord.server.backups.followed_files import MISSING, Damage
from coord.server.backups.followed_scrub import FollowedScrub
from coord.server.backups.offline import stopped_backup
from coord.server.backups.rehearsal import (
    note_rehearsal,
    rehearse_file,
    rehearse_folder,
    rehearsed_s,
)
from coord.server.storage.errors import DataFolderError, StorageError


@click.group(cls=DefaultGroup)
def backup() -> None:
    """Take a backup, or check one.

    `coord backup FILE` is short for `coord backup take FILE`, and `coord backup --follow FOLDER`
    for `coord backup follow FOLDER`.
    """


@backup.command()
@click.argument("file")
@hosts_option
@option("--data", type=PATH, help="Read a stopped replica's data folder instead of asking --hosts.")
def take(file: str, hosts: str, data: Path | None) -> None:
    """Write a snapshot of all znodes to FILE (- for standard output) while clients keep working.

    FILE appears only once it is complete. Only you can read it, because it holds all data and the
    password hashes in ACLs. If the ensemble has a super user, log in as that user with COORD_AUTH.

    Exit status: 0 done; 1 the server refuses, or FILE cannot be written; 2 an argument or the data
    folder cannot be used; 69 no server answers.
    """
    with explained(_ends(file, hosts)), progress("backup") as advance:
        if data is None:
            summary = _download(client_config(hosts), file, advance)
        else:
            with opened(file) as target, stopped_backup(data, warn) as pieces:
                summary = write(target, pieces, advance)
    report(file, summary)


def _download(config: ClientConfig, file: str, advance: Advance) -> BackupSummary:
    """Download a backup. If it is damaged, as from a stale replica, ask each server in turn."""
    written = "the backup is incomplete" if is_stream(file) else f"{file} was not written"

    def download_from(addresses: tuple[tuple[str, int], ...]) -> BackupSummary:
        chosen = attrs.evolve(config, hosts=attrs.evolve(config.hosts, addresses=addresses))
        with opened(file) as target:
            return run_connected(
                chosen, lambda zk: while_connected(lambda: zk, copy(zk, target, advance), written)
            )

    try:
        return download_from(config.hosts.addresses)
    except BackupError:
        if len(config.hosts.addresses) == 1 or is_stream(file):
            raise
        warn(
            "warning: a replica has sent a damaged backup, so each server is now asked in turn."
            " `coord status` shows whether a replica's tree is stale"
        )
        for address in config.hosts.addresses:
            with suppress(BackupError, OperationTimeout, trio.TooSlowError):
                return download_from((address,))
        raise


def _ends(file: str, hosts: str) -> Ends:
    another = (
        "the server offers no backups: it is not coord, or an older release. To back up an older"
        " replica, stop it and name its data folder with --data"
    )
    no_super = (
        f"the backup is refused: take it as the super user, with {super_login()};"
        " `coord settings` says whether there is one. If there is none, or the password is lost,"
        ' see "Super users" in docs/operating/access.md'
    )
    stuck = (
        "the server has no data to back up yet: see `coord status`, or retry to reach another"
        " server"
    )
    return {
        trio.TooSlowError: (UNAVAILABLE, lambda error: no_answer(hosts, error)),
        NoAuth: (REFUSED, no_super),
        Unimplemented: (REFUSED, another),
        OperationTimeout: (UNAVAILABLE, stuck),
        ZooKeeperError: (
            UNAVAILABLE,
            lambda error: with_reasons(
                f"the backup failed with {type(error).__name__}: see `coord status`, then try"
                " again",
                error,
            ),
        ),
        OSError: (
            REFUSED,
            lambda error: (
                f"{file} cannot be written: {error.strerror}; free some space, or name another"
                " place"
            ),
        ),
        (DataFolderError, ValueError): (WRONG, str),
        StorageError: (REFUSED, str),
    }


@backup.command()
@click.argument("folder", type=FOLDER)
@hosts_option
@duration_option("--every", "every_s", default="1d", help="The time between backups: 12h, 1d.")
@option("--keep", default=7, type=click.IntRange(min=1), help="How many backups to keep.")
@option(
    "--hook", metavar="COMMAND", help="Run COMMAND to copy FOLDER elsewhere, at most once a minute."
)
def follow(folder: Path, hosts: str, **options: Any) -> None:
    """Keep backups in FOLDER, with every write between them, until stopped.

    `coord restore FOLDER` can then restore any moment. You can kill this command at any time: at
    its next start it resumes. Log in as the super user with COORD_AUTH.

    Exit status: 1 the server refuses, FOLDER cannot be written, or FOLDER has writes that the
    ensemble has lost; 2 an argument or FOLDER cannot be used; 69 no server answers.
    """

    def print_taken(summary: BackupSummary) -> None:
        print(f"{writer.folder}: {described(summary)}", flush=True)

    with explained(_ends(str(folder), hosts)), closing(FollowedWriter(folder)) as writer:
        # A read-only replica would refuse `sync`, and has no new writes to record.
        config = attrs.evolve(client_config(hosts), read_only=False)
        run_connected(
            config,
            lambda zk: Following(zk, writer, say=warn, on_backup=print_taken, **options).run(),
        )


@backup.command()
@click.argument("file", type=click.Path(path_type=Path, exists=True, allow_dash=True))
@json_option()
@flag("--rehearse", help="Also restore it into a temporary folder.")
def check(file: Path, *, as_json: bool, rehearse: bool) -> None:
    """Read all of FILE, and report whether it is intact and what it holds.

    If FILE is a folder of `coord backup --follow`, list the periods that can be restored, and the
    files that are damaged or missing.

    --rehearse also restores the newest state under TMPDIR or /var/tmp, opens it as a replica would,
    and reads every znode. It needs no server. In a folder it records the time of the rehearsal,
    which an alert watches.

    Exit status 1: the backup is damaged, or the rehearsal fails.
    """
    ends: Ends = {
        BackupError: (REFUSED, lambda error: f"{file} is not an intact backup: {error}"),
        (StorageError, NewerReleaseError): (
            REFUSED,
            lambda e: (
                f"the rehearsal has failed: {e}. Do not rely on this backup until a rehearsal"
                " succeeds"
            ),
        ),
        OSError: (REFUSED, lambda error: cannot_be_used(error, file)),
    }
    with explained(ends):
        (_check_folder if file.is_dir() else _check_file)(file, as_json=as_json, rehearse=rehearse)


def _check_file(file: Path, *, as_json: bool, rehearse: bool) -> None:
    with source(str(file)) as opened_file, progress("check") as advance:
        if rehearse:
            summary = rehearse_file(opened_file, advance)
        else:
            for reading, _nodes, _rows in read(opened_file):
                advance(reading.records, reading.summary.records)
            summary = reading.summary
    if as_json:
        print(json.dumps(attrs.asdict(summary), indent=2))
    else:
        print(f"{file} is whole{', and was restored' if rehearse else ''}: {described(summary)}")


def _check_folder(folder: Path, *, as_json: bool, rehearse: bool) -> None:
    with progress("check") as advance:
        found = FollowedScrub(folder).reread(0, advance)
        stretches = stretches_in(folder, found)
    if as_json:
        print(json.dumps([_as_json(each) for each in stretches], indent=2))
    else:
        for each in stretches:
            first = each.since.summary
            since = f"{shown_time(first.taken_ms)}, zxid 0x{first.zxid:x}"
            print(f"{folder} has every moment from {since}, to {shown_time(each.until_ms)}")
    if not _report_damage(found, stretches):
        sys.exit(REFUSED)
    if not stretches:
        give_up(
            f"{folder} holds no backup: name a backup file, or the folder of `coord backup"
            " --follow`",
            REFUSED,
        )
    said = sys.stderr if as_json else sys.stdout
    if rehearse:
        with progress("rehearsal") as advance:
            summary = rehearse_folder(folder, advance)
        print(f"{folder} was restored: {described(summary)}", file=said)
        try:
            note_rehearsal(folder, int(time.time()))
        except OSError as error:
            warn(
                f"the rehearsal is not recorded: {folder} cannot be written: {error.strerror}. The"
                " restore has worked; to record that, rehearse again as a user who may write there"
            )
    elif last_s := rehearsed_s(folder):
        print(
            f"a restore from this folder was last rehearsed at {shown_time(1000 * last_s)}",
            file=said,
        )


def _report_damage(found: list[Damage], stretches: list[Stretch]) -> bool:
    """Report all damage in a folder. Return True if none of it costs data."""
    losses = {each.loss: each for each in stretches if each.loss is not None}
    for loss, stretch in losses.items():
        warn(
            f"{loss}. The last good moment before that damage is {shown_time(stretch.until_ms)}:"
            " restore that moment, or one in another period listed"
        )
    is_whole = not losses
    for damage in found:
        if damage in losses:
            continue
        if damage.is_of_backup and damage.fault != MISSING:
            is_whole = False
            warn(
                f"{damage}. The periods listed can be restored without this backup; check the disk"
                " of the backup folder"
            )
        elif damage.is_torn_end:
            warn(
                f"{damage}, as when `--follow` is stopped during a write. That is no damage, and"
                " needs no action"
            )
        else:
            warn(
                f"{damage}. The periods listed can be restored without it, so no action is needed"
                " unless you need other times"
            )
    return is_whole


def _as_json(stretch: Stretch) -> dict[str, object]:
    return {
        "since": attrs.asdict(stretch.since),
        "last": stretch.end.index,
        "until_ms": stretch.until_ms,
        "is_cut": stretch.loss is not None,
        "damage": None if stretch.loss is None else str(stretch.loss),
    }
