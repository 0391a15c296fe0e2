"""Records in the data folder which other voters have lost their disks."""

import contextlib
from pathlib import Path
from typing import Final

from coord.replica.replica import Replica
from coord.status.quorums import votes
from coord.storage.folder import lost_disks, remember_lost_disks

LOOK_EVERY_S: Final = 1.0


class LostDisks:
    """A chore that keeps the record up to date.

    With the record, an operator can continue with this replica alone by removing the others from
    its file. Nothing is added while the file names no others: that file may only be older than the
    ensemble's growth, and would then look like such a removal.
    """

    def __init__(self, replica: Replica, folder: Path, *, is_alone: bool) -> None:
        self._is_alone = is_alone
        self._replica = replica
        self._folder = folder
        self._known = lost_disks(folder)

    def look(self) -> float:
        """Add newly lost disks, and remove those that are back or were replaced."""
        configuration = self._replica.node.configuration
        if configuration is None:
            return LOOK_EVERY_S
        up, voteless = votes(self._replica)
        disk_ids = {member.id: member.disk_id for member in configuration.members}
        found = frozenset(
            disk for disk in self._known if disk_ids.get(disk[0]) == disk[1] and disk[0] not in up
        )
        if not self._is_alone:
            found |= {(voter, disk_ids[voter]) for voter in voteless if voter != self._replica.id}
        if found != self._known:
            with contextlib.suppress(OSError):  # a full disk: retry at the next look
                remember_lost_disks(self._folder, found)
                self._known = found
        return LOOK_EVERY_S
