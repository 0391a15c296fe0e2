"""Looks for files, and never takes one that it may not see for a missing one.

`Path.exists`, `is_dir`, `is_file` and `glob` answer "nothing there" after any error, such as a
missing permission or a failing disk. Use these functions wherever that answer would let coord go
on: they raise OSError instead.
"""

import errno
import os
import stat
from fnmatch import fnmatchcase
from pathlib import Path
from typing import Final

_ABSENT: Final = (errno.ENOENT, errno.ENOTDIR, errno.ELOOP)


def is_there(path: Path, *, follow_symlinks: bool = True) -> bool:
    """Whether anything has this name."""
    return _mode(path, follow_symlinks=follow_symlinks) is not None


def is_folder(path: Path) -> bool:
    """Whether the path leads to a folder."""
    return stat.S_ISDIR(_mode(path) or 0)


def is_file(path: Path) -> bool:
    """Whether the path leads to a regular file."""
    return stat.S_ISREG(_mode(path) or 0)


def may_be_file(path: Path) -> bool:
    """Like `is_file`, but True instead of an error, for a caller that reports a failure to read."""
    try:
        return is_file(path)
    except OSError:
        return True


def matching(folder: Path, pattern: str = "*") -> list[Path]:
    """Return the entries of a folder whose names match, sorted; none if the folder is missing."""
    names = os.listdir(folder) if is_folder(folder) else []
    return [folder / name for name in sorted(names) if fnmatchcase(name, pattern)]


def _mode(path: Path, *, follow_symlinks: bool = True) -> int | None:
    try:
        return path.stat(follow_symlinks=follow_symlinks).st_mode
    except OSError as error:
        if error.errno in _ABSENT:
            return None
        raise
