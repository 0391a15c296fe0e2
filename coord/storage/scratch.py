"""Folders that are removed after use: by their process, or by the next one if that was killed.

Rules

1. A process holds a lock in its folder for as long as it lives. Whoever makes a folder of the same
   kind in the same place first removes those whose lock nobody holds.
2. The lock is named as its folder, and is held before it has that name. So a folder without one is
   left alone: its process is just about to begin, or it is somebody's own, as a copy is.
3. So are the folders of other users.
"""

import shutil
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Final

from coord import unix

_UNNAMED: Final = "lock.new"


@contextmanager
def scratch_folder(kind: str, place: Path) -> Iterator[Path]:
    """Make a folder there whose name begins with its kind; raises OSError."""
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
    """Remove a folder that belongs to nobody any more; raises OSError if it does."""
    if left.lstat().st_uid != unix.geteuid():
        return
    with (left / left.name).open("r+") as lock:
        unix.flock(lock, unix.LOCK_EX | unix.LOCK_NB)
        shutil.rmtree(left, ignore_errors=True)
