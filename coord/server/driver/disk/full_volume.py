"""Delays the exit of a replica that a full volume has stopped, until the volume has room.

Its supervisor starts it again at once. Without room, each start would attract clients, and might
fetch a large snapshot in vain. The wait is limited, because a start may need less room than it
asks for, and frees what an unfinished snapshot has taken.
"""

import os
from collections.abc import Callable
from pathlib import Path
from typing import Final

import trio

from coord.core.replica.disk_reserve import MIB, reserve_of
from coord.core.status.event_log import Level, Line
from coord.server.storage.lmdb_environment import is_below_reserve, trial_write_errno, volume_bytes

WAIT_S: Final = 30
LOOK_EVERY_S: Final = 0.5


async def await_room(path: Path, fault: str, tell: Callable[[Line], None]) -> bool:
    """Log the fault of a write to `path`, and wait. Return whether its volume has room."""
    # A first start may have failed to create its folder.
    folder = next(filter(os.path.isdir, (path, *path.parents)), path)
    text = (
        f"{fault}. {_described(folder)}. Do not delete files in log/ or tree.*/. This replica has"
        f" stopped; it waits up to {WAIT_S} s for room, and then exits so that it can be started"
        " again"
    )
    tell(Line(Level.ERROR, text))
    with trio.move_on_after(WAIT_S):
        while not _has_room(folder):  # noqa: ASYNC110 - a volume has no event to wait for
            await trio.sleep(LOOK_EVERY_S)
        return True
    return False


def _described(folder: Path) -> str:
    folder = folder.resolve()
    volume = next(filter(os.path.ismount, (folder, *folder.parents)), folder)
    try:
        total, free = volume_bytes(folder)
    except OSError:
        return f"The volume is {volume}"
    reserve_mib = reserve_of(total) // MIB
    return f"The volume {volume} has {free // MIB} MiB free, and its reserve is {reserve_mib} MiB"


def _has_room(folder: Path) -> bool:
    """Free space is not enough: only a write shows that a quota and the inodes are not used up."""
    return not is_below_reserve(folder) and trial_write_errno(folder) is None
