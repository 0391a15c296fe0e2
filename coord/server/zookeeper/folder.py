"""Reads the newest state in ZooKeeper's folders: a snapshot, and the transactions after it.

Snapshots are in `dataDir/version-2`. The logs are there too, or in `dataLogDir/version-2`. The
folders may be copied while ZooKeeper serves, if the logs are copied last: files only grow or
appear.
"""

import re
from collections.abc import Callable
from pathlib import Path
from typing import Final

from coord.base import jute
from coord.base.host.files import is_folder
from coord.server.backups.backup_file import Advance
from coord.server.zookeeper.snapshots import read_snapshot
from coord.server.zookeeper.transactions import DamagedFile, is_unread_after, transactions_in
from coord.server.zookeeper.tree import ZnodeTree

VERSION: Final = "version-2"
_SNAPSHOT: Final = re.compile(r"snapshot\.([0-9a-f]{1,16})(\.gz|\.snappy)?").fullmatch
_LOG: Final = re.compile(r"log\.([0-9a-f]{1,16})").fullmatch
_EPOCH_BITS: Final = 32
"""A zxid's upper half is the leader's epoch. Its lower half counts from 1."""
_FIRST: Final = (1, 1 << _EPOCH_BITS | 1)
"""The first zxid of a new server: standalone, or in an ensemble."""
_TOLD_EVERY: Final = 10_000


class MissingFiles(ValueError):  # noqa: N818 - says what is wrong
    """The folders lack a snapshot or a log."""


def require_files(folder: Path, logs: Path) -> None:
    """Raise MissingFiles when there is neither a snapshot nor the log from its beginning."""
    if _numbered(folder, _SNAPSHOT):
        return
    found = _numbered(logs, _LOG)
    if not found:
        raise MissingFiles(
            f"{folder} holds no ZooKeeper data: name the dataDir of the server's zoo.cfg, which"
            f" has files such as {VERSION}/snapshot.0"
        )
    first = found[0][0]
    if first not in _FIRST:
        raise MissingFiles(
            f"{folder} holds no snapshot, and the logs begin with 0x{first:x}, not with the first"
            " transaction: name the dataDir of the server's zoo.cfg, which has the snapshots"
        )


def has_logs(folder: Path) -> bool:
    """Whether the folder has any transaction log."""
    return bool(_numbered(folder, _LOG))


def newest_snapshot(tree: ZnodeTree, folder: Path, advance: Advance) -> list[str]:
    """Read the newest intact snapshot into the tree. Return a sentence per damaged one.

    Without any snapshot, the tree is that of a new server. Raises MissingFiles and OSError.
    """
    damaged: list[str] = []
    for zxid, path in reversed(_numbered(folder, _SNAPSHOT)):
        try:
            read_snapshot(tree, path, zxid, advance)
        except DamagedFile as error:
            damaged.append(f"{error}; an older snapshot is used")
        else:
            return damaged
    if damaged:
        raise MissingFiles(
            f"{folder} holds no intact snapshot: {damaged[0].partition(';')[0]}. Import another"
            " server's dataDir"
        )
    tree.begin_as_new_server()
    return damaged


def follow_logs(tree: ZnodeTree, folder: Path, advance: Advance) -> dict[Path, int]:
    """Apply the transactions after the tree's zxid. Raises MissingFiles, DamagedFile, OSError.

    Return each log whose end cannot be read, with the end of its last transaction, unless a later
    log has a transaction. That transaction either reveals a gap, or shows that the server went on
    after a crash.
    """
    logs = _numbered(folder, _LOG)
    older = [path for zxid, path in logs if zxid <= tree.zxid]
    ends: dict[Path, int] = {}
    for path in older[-1:] + [path for zxid, path in logs if zxid > tree.zxid]:
        if end := _follow_log(tree, path, folder, advance):
            ends.clear()
        ends[path] = end
    return {path: end for path, end in ends.items() if is_unread_after(path, end)}


def last_named_zxid(folder: Path, logs: Path) -> int:
    """Return the last write that the names of the files prove, even of damaged or empty ones.

    A snapshot is named after its last write, and a log after its first. A zxid whose lower half is
    0 marks an election, not a write.
    """
    named = [zxid for zxid, _path in _numbered(folder, _SNAPSHOT)]
    named += [zxid - 1 for zxid, _path in _numbered(logs, _LOG)]
    return max((zxid for zxid in named if zxid % (1 << _EPOCH_BITS)), default=0)


def _follow_log(tree: ZnodeTree, path: Path, folder: Path, advance: Advance) -> int:
    """Apply one log's new transactions. Return where its last transaction ends, or 0."""
    size, end = path.stat().st_size, 0
    for number, transaction in enumerate(transactions_in(path)):
        zxid, end = transaction.header.zxid, transaction.end
        if zxid > tree.zxid:
            if not _is_next(tree.zxid, zxid):
                raise MissingFiles(
                    f"no log in {folder} holds the transactions between 0x{tree.zxid:x} and"
                    f" 0x{zxid:x}, where {path.name} goes on: name the dataLogDir of the"
                    " server's zoo.cfg with --logs"
                )
            try:
                tree.apply(transaction)
            except jute.DecodeError as error:
                raise DamagedFile(
                    f"{path} holds a transaction, 0x{zxid:x}, that no ZooKeeper from 3.4 to"
                    " 3.9 writes; import another server's files, or use `coord migrate`"
                ) from error
        if number % _TOLD_EVERY == 0:
            advance(end, size)
    return end


def _is_next(before: int, zxid: int) -> bool:
    epoch, count = zxid >> _EPOCH_BITS, zxid & (1 << _EPOCH_BITS) - 1
    return zxid == before + 1 or (epoch > before >> _EPOCH_BITS and count == 1)


def _numbered(folder: Path, match: Callable[[str], re.Match[str] | None]) -> list[tuple[int, Path]]:
    inner = folder / VERSION
    files = (inner if is_folder(inner) else folder).iterdir()
    return sorted((int(found[1], 16), path) for path in files if (found := match(path.name)))
