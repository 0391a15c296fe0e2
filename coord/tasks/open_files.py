"""Notices when a running replica's files are deleted, moved, unmounted or replaced.

The replica holds them open, so it still serves clients and backups. The data are lost when it ends.
"""

import os
from collections.abc import Callable
from typing import Final

from coord.status.event_log import Level, Line
from coord.storage.environment import DATA, LOG
from coord.storage.folder import IDENTITY, LOCK, identity_command
from coord.storage.log_file import FLUSHED
from coord.storage.storage import Storage
from coord.storage.write_ahead import AHEAD

LOOK_EVERY_S: Final = 1.0
_MADE_ANEW: Final = frozenset({LOCK, f"{LOG}/{FLUSHED}"})
"""A start recreates these files if they are missing."""
_AMONG_OTHERS: Final = (
    "restart this replica with an empty folder while the others serve. Wait until it votes again"
    " before you restart the next one"
)
_ALONE: Final = (
    "stop the clients, take another backup, stop all replicas, and `coord restore` that backup"
    " into an empty folder"
)


class OpenFiles:
    """Compares the files that a replica has open with the files now found under their names."""

    def __init__(
        self, storage: Storage, is_spare: Callable[[], bool], tell: Callable[[Line], None]
    ) -> None:
        """`is_spare` tells whether the other voters can elect and commit without this replica."""
        self._storage = storage
        self._is_spare = is_spare
        self._tell = tell
        self._known = {name: self._found(name) for name in self._names()}
        self.warning = ""

    def look(self) -> float:
        """Log any change; a chore."""
        found = {name: self._found(name) for name in self._names()}
        # New names appear when the tree is replaced, or the write-ahead file is created.
        self._known = {name: self._known.get(name) or now for name, now in found.items()}
        self._known[IDENTITY] = found[IDENTITY]  # it is not held open, and may be rewritten
        gone = [name for name, now in found.items() if not now or now != self._known[name]]
        before, self.warning = self.warning, self._explained(gone) if gone else ""
        if self.warning not in (before, ""):
            self._tell(Line(Level.ERROR, self.warning))
        elif before and not gone:
            self._tell(Line(Level.INFO, "the files of the data folder are back"))
        return LOOK_EVERY_S

    def _names(self) -> list[str]:
        storage = self._storage
        tree = storage.tree.file.environment.path.name
        of_log = (DATA, FLUSHED, AHEAD) if storage.log.writes_ahead else (DATA, FLUSHED)
        return [IDENTITY, LOCK, *(f"{LOG}/{name}" for name in of_log), f"{tree}/{DATA}"]

    def _found(self, name: str) -> tuple[int, ...]:
        """Return a file's device and inode, which no other file gets while this one is open."""
        try:
            found = os.stat(f"{self._storage.folder.path}/{name}")
        except OSError:
            return ()
        return (found.st_dev, found.st_ino) if found.st_size or name == LOCK else ()

    def _explained(self, gone: list[str]) -> str:
        folder = self._storage.folder
        what = f"files of the data folder {folder.path} are gone or replaced: {', '.join(gone)}."
        if set(gone) - _MADE_ANEW - {IDENTITY}:
            way = _AMONG_OTHERS if self._is_spare() else _ALONE
            return (
                f"{what} This replica's data are lost when it ends, so first take a backup:"
                " `coord backup FILE`. If the files were moved or unmounted, put them back; a copy"
                f" will not do. Else {way}"
            )
        if IDENTITY in gone:
            command = identity_command(folder.path, folder.replica_id)
            return f"{what} No data are lost, but the next start needs this first: `{command}`"
        return f"{what} No data are lost: restart this replica, and it makes them anew"
