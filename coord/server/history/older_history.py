"""Applies `coord history forget` to history files in the format of coord 0.4.

That format is a backup followed by log entries. Checksums chain the entries, so no single value can
be erased. If the files may contain a path that must be forgotten, the replica deletes all of them.
"""

import re
from collections.abc import Sequence
from pathlib import Path

from coord.core.state.forget_marks import ForgetMark
from coord.core.state.paths import child_of, parent_of
from coord.server.backups.followed_files import Damage, FollowedFiles
from coord.server.history.segments import OLDER_DROPPED, older_files_in, replace
from coord.server.storage.errors import StorageError
from coord.server.zookeeper.export import state_in


def drop_if_marked(folder: Path, marks: Sequence[ForgetMark]) -> None:
    """Delete the 0.4-format history if it may contain a path that must be forgotten."""
    files = older_files_in(folder)
    if marks and any(_may_contain(each, marks) for each in files):
        replace(folder / OLDER_DROPPED, b"%d" % marks[-1].zxid)
        for each in files:
            each.unlink()


def dropped_zxid(folder: Path) -> int:
    """Return the zxid of the `forget` request that deleted the 0.4-format history, or -1."""
    try:
        return int((folder / OLDER_DROPPED).read_bytes())
    except OSError, ValueError:
        return -1


def _may_contain(file: Path, marks: Sequence[ForgetMark]) -> bool:
    """Return whether a file may contain a path that must be forgotten.

    If the file is unreadable, or is of another kind and not empty, assume that it does.
    """
    try:
        if file.suffix == ".backup":
            return _backup_contains(file, marks)
        if file.suffix == ".log":
            return _log_may_contain(file, marks)
        return file.stat().st_size > 0
    except OSError, StorageError, ValueError:
        return True


def _backup_contains(backup: Path, marks: Sequence[ForgetMark]) -> bool:
    with backup.open("rb") as file, state_in(file, backup.parent, lambda *_: None) as tree:
        return any(tree.get(each.path) for each in marks)  # no subtree exists without its root


def _log_may_contain(log: Path, marks: Sequence[ForgetMark]) -> bool:
    """Search a log's raw bytes for the paths that must be forgotten.

    Replaying the log would miss rejected writes and writes after a gap, whose values are in the
    file too.
    """
    records = FollowedFiles(log.parent).records(int(log.stem))
    if any(isinstance(each, Damage) and not each.is_torn_end for each in records):
        return True
    content = log.read_bytes()
    return any(_mentions(content, each.path, is_recursive=each.is_recursive) for each in marks)


def _mentions(requests: bytes, path: bytes, *, is_recursive: bool) -> bool:
    """Tell whether encoded requests may write to a path. Four bytes of length precede each path."""
    if path[-9:].isdigit():  # the server may have chosen this name, as for a sequential znode
        path = parent_of(path)
        is_recursive = True
    if len(path).to_bytes(4) + path in requests:
        return True
    below = rb"\0\0.." + re.escape(child_of(path, b""))
    return is_recursive and re.search(below, requests, re.DOTALL) is not None
