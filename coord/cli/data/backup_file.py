"""Writes a backup to a file, and describes it."""

import sys
from collections.abc import Iterable, Iterator
from contextlib import AbstractContextManager, contextmanager, nullcontext
from pathlib import Path
from typing import BinaryIO, Final

from coord.admin_requests import backup_piece, backup_pieces
from coord.backups.backup_file import BackupReader, BackupSummary
from coord.cli.output import Advance, shown_time
from coord.client import Client
from coord.storage.lmdb_environment import whole_file
from coord.wire.errors import BadArguments

ATTEMPTS: Final = 5
"""A download starts again if its replica is lost, up to this many times in all."""
STANDARD: Final = "-"


@contextmanager
def opened(file: str) -> Iterator[BinaryIO]:
    """Open the target of a backup. A regular file gets its name only once it is complete.

    A device or a pipe is written in place. A symbolic link is kept: it may lead to another disk.
    """
    path = Path(file)
    if file == STANDARD:
        yield sys.stdout.buffer
        sys.stdout.buffer.flush()
    elif path.exists() and not path.is_file():
        with path.open("wb") as target:
            yield target
    else:
        with whole_file(path.resolve(), is_large=True) as target:
            yield target


def source(file: str) -> AbstractContextManager[BinaryIO]:
    """Open a backup for reading."""
    return nullcontext(sys.stdin.buffer) if file == STANDARD else Path(file).open("rb")


async def copy(zk: Client, target: BinaryIO, advance: Advance) -> BackupSummary:
    """Download a backup. Start again if the server that sends it is lost."""
    start = target.tell() if target.seekable() else -1
    for _ in range(ATTEMPTS - 1):
        try:
            return await _copy_once(zk, target, advance)
        except BadArguments:
            if start < 0:
                raise
            target.seek(start)
            target.truncate()
    return await _copy_once(zk, target, advance)


async def _copy_once(zk: Client, target: BinaryIO, advance: Advance) -> BackupSummary:
    reading = BackupReader()
    number = 1
    summary = write(target, [await backup_piece(zk, 0)], advance, reading)
    while not reading.is_complete:
        pieces = await backup_pieces(zk, number)
        write(target, pieces, advance, reading)
        number += len(pieces)
    return summary


def write(
    target: BinaryIO, pieces: Iterable[bytes], advance: Advance, reading: BackupReader | None = None
) -> BackupSummary:
    """Check and write the pieces of a backup. `reading` has checked the earlier pieces, if any."""
    reading = reading or BackupReader()
    for piece in pieces:
        reading.take(piece)
        target.write(piece)
        advance(reading.records, reading.summary.records)
    return reading.summary


def described(summary: BackupSummary) -> str:
    """Return what a backup holds, in one line."""
    return (
        f"zxid 0x{summary.zxid:x}, {summary.znodes} znodes, {summary.data_bytes} bytes, digest"
        f" {summary.digest}, taken {shown_time(summary.taken_ms)}"
    )


def report(file: str, summary: BackupSummary) -> None:
    """Describe a backup that was written; on standard error if the backup itself is the output."""
    print(f"{file}: {described(summary)}", file=sys.stderr if file == STANDARD else sys.stdout)
