"""Tells whether a replica has served from a data folder. It locks and writes nothing."""

from contextlib import suppress
from pathlib import Path

import lmdb

from coord.base.host.files import is_there
from coord.server.storage.lmdb_environment import DATA, LOG
from coord.server.storage.write_ahead import AHEAD


def is_unserved(folder: Path) -> bool:
    """Whether no replica has served from a folder. False if it is unreadable: a start reports that.

    A restore or a failed start leaves a log too, but without entries or a write-ahead file.
    """
    with suppress(OSError, lmdb.Error):
        return not (is_there(folder / LOG / AHEAD) or _has_entries(folder / LOG))
    return False


def _has_entries(log: Path) -> bool:
    if not is_there(log / DATA) or not (log / DATA).stat().st_size:
        return False
    with (
        suppress(lmdb.NotFoundError),
        lmdb.open(str(log), readonly=True, lock=False, max_dbs=1) as environment,
        environment.begin() as reader,
    ):
        entries = environment.open_db(b"entries", txn=reader, create=False)
        return bool(reader.stat(entries)["entries"])
    return False
