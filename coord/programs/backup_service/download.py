"""Downloads a backup, and checks each piece before it writes it."""

from collections.abc import Iterable
from typing import BinaryIO, Final

from coord.base.wire.errors import BadArguments
from coord.client import Client
from coord.programs.backup_service.source import Fetch, with_backup
from coord.server.backups.backup_file import Advance, BackupReader, BackupSummary

ATTEMPTS: Final = 5
"""A download starts again if its replica is lost, up to this many times in all."""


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
    async def download(first: bytes, fetch: Fetch) -> BackupSummary:
        reading = BackupReader()
        number = 1
        summary = write(target, [first], advance, reading)
        while not reading.is_complete:
            pieces = await fetch(number)
            write(target, pieces, advance, reading)
            number += len(pieces)
        return summary

    return await with_backup(zk, download)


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
