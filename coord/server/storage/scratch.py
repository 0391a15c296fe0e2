"""Temporary folders that the next process removes if their own process was killed.

Rules

1. A process holds a lock file in its folder. Before it creates the folder, it removes those of the
   same kind whose lock is free.
2. The lock file is named like its folder, and is locked before it gets that name. A folder without
   such a file is left alone: it is just being created, or is somebody's copy.
3. The folders of other users are left alone too.
"""

import shutil
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Final

from coord.base.host import unix

_UNNAMED: Final = "lock.new"


@contextmanager
def scratch_folder(kind: str, place: Path) -> Iterator[Path]:
    """Create a folder in `place` whose name begins with `kind`; raises OSError."""
    for left in place.glob(f"{kind}*"):
        with suppress(OSError):  # it is in use, or has just been removed
            _remove(left)
    made = TemporaryDirectory(prefix=kind, dir=place)
    folder = Path(made.name)
    with (folder / _UNNAMED).open("w") as lock, made:
        unix.flock(lock, unix.LOCK_EX)
        (folder / _UNNAMED).rename(folder / folder.name)
        yield folder


def _remove(left: Path) -> None:
    if left.lstat().st_uid != unix.geteuid():
        return
    with (left / left.name).open("r+") as lock:
        unix.flock(lock, unix.LOCK_EX | unix.LOCK_NB)
        shutil.rmtree(left, ignore_errors=True)
