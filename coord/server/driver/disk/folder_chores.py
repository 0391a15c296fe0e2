"""Periodic jobs on the data folder: notice lost files, cache addresses, record lost disks."""

import json
import os
import threading
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import Final

from coord.base.host import dns
from coord.core.replica.replica import Replica
from coord.core.status.event_log import Level, Line
from coord.core.status.quorums import counted_voters
from coord.server.driver.chores import Submit, run_now
from coord.server.storage.folder import (
    IDENTITY,
    LOCK,
    identity_command,
    lost_disks,
    remember_lost_disks,
)
from coord.server.storage.lmdb_environment import DATA, LOG, whole_file
from coord.server.storage.log_file import FLUSHED
from coord.server.storage.storage import Storage
from coord.server.storage.write_ahead import AHEAD

LOOK_EVERY_S: Final = 1.0
ADDRESSES: Final = ".addresses.json"
"""Hidden, so that a folder that holds nothing else counts as empty."""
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
    """Notices when a running replica's files are deleted, moved, unmounted or replaced.

    The replica holds them open, so it still serves clients and backups until it ends.
    """

    def __init__(
        self, storage: Storage, is_spare: Callable[[], bool], tell: Callable[[Line], None]
    ) -> None:
        """`is_spare` tells whether the other voters can elect and commit without this replica."""
        self._storage = storage
        self._is_spare = is_spare
        self._tell = tell
        self._known = {name: self._found(name) for name in self._names()}
        self.warning = ""

    def log_lost_files(self, submit: Submit = run_now) -> float:
        """Log it if files have gone or come back. Return the seconds until the next call."""
        names = self._names()
        submit(lambda: {name: self._found(name) for name in names}, self._compare)
        return LOOK_EVERY_S

    def _compare(self, found: dict[str, tuple[int, ...]]) -> None:
        if list(found) != self._names():
            return  # a snapshot may have replaced the tree meanwhile
        # New names appear when the tree is replaced, or the write-ahead file is created.
        self._known = {name: self._known.get(name) or now for name, now in found.items()}
        self._known[IDENTITY] = found[IDENTITY]  # not held open, so a new inode is harmless
        gone = [name for name, now in found.items() if not now or now != self._known[name]]
        before, self.warning = self.warning, self._explained(gone) if gone else ""
        if self.warning not in (before, ""):
            self._tell(Line(Level.ERROR, self.warning))
        elif before and not gone:
            self._tell(Line(Level.INFO, "the files of the data folder are back"))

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
                f"{what} This replica loses its data when its process ends, so first take a"
                " backup: `coord backup FILE`. If the files were moved or unmounted, put them"
                f" back; a copy will not do. Otherwise, {way}"
            )
        if IDENTITY in gone:
            command = identity_command(folder.path, folder.replica_id)
            return f"{what} No data are lost, but run this before the next start: `{command}`"
        return f"{what} No data are lost: restart this replica, and it creates the files again"


def stored_addresses(folder: Path) -> dict[str, tuple[str, ...]]:
    """Return the addresses in a data folder's file, by name."""
    with suppress(OSError, ValueError, AttributeError, TypeError):
        found = json.loads((folder / ADDRESSES).read_bytes())
        return {name: tuple(map(str, ips)) for name, ips in found.items()}
    return {}


class AddressFile:
    """Stores the last addresses of host names, so that a replica can restart without DNS.

    The file is a cache. A replica ignores errors in reading or writing it.
    """

    def __init__(self, folder: Path) -> None:
        self._path = folder / ADDRESSES
        self._written: dict[str, list[str]] = {}
        self._writer = threading.Thread()

    def write_if_changed(self) -> float:
        """Write changed addresses in a thread, so that the loop does not wait for the flush."""
        # Sorted, because name servers rotate their answers.
        now = {name: sorted(ips) for name, ips in dns.in_use().items()}
        if now != self._written and not self._writer.is_alive():
            self._writer = threading.Thread(target=self._write, args=(now,), daemon=True)
            with suppress(RuntimeError):  # no thread is available
                self._writer.start()
        return LOOK_EVERY_S

    def _write(self, addresses: dict[str, list[str]]) -> None:
        with suppress(OSError):  # the next `look` tries again
            with whole_file(self._path) as file:
                file.write(json.dumps(addresses).encode())
            self._written = addresses


class LostDisks:
    """Records which other voters have lost their disks.

    With this record, an operator can continue with this replica alone, by removing the others from
    its configuration file. Nothing is recorded while that file names no others (`is_alone`): it may
    just date from before the ensemble grew, and the next start would mistake that for a removal.
    """

    def __init__(self, replica: Replica, folder: Path, *, is_alone: bool) -> None:
        self._is_alone = is_alone
        self._replica = replica
        self._folder = folder
        self._known = lost_disks(folder)

    def update_file(self, submit: Submit = run_now) -> float:
        """Add newly lost disks, and remove those that are back or were replaced."""
        configuration = self._replica.node.configuration
        if configuration is None:
            return LOOK_EVERY_S
        up, voteless = counted_voters(self._replica)
        disk_ids = {member.id: member.disk_id for member in configuration.members}
        found = frozenset(
            disk for disk in self._known if disk_ids.get(disk[0]) == disk[1] and disk[0] not in up
        )
        if not self._is_alone:
            found |= {(voter, disk_ids[voter]) for voter in voteless if voter != self._replica.id}
        if found != self._known:
            submit(lambda: self._write(found), lambda _none: None)
        return LOOK_EVERY_S

    def _write(self, disks: frozenset[tuple[int, int]]) -> None:
        with suppress(OSError):  # a full disk: retry at the next look
            remember_lost_disks(self._folder, disks)
            self._known = disks
