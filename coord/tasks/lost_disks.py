"""Sees to it that a replica remembers which others have lost their disks."""

import contextlib
from pathlib import Path
from typing import Final

from coord.replica.replica import Replica
from coord.status.quorums import votes
from coord.storage.folder import lost_disks, remember_lost_disks

LOOK_EVERY_S: Final = 1.0


class LostDisks:
    """What one replica has seen of the others' disks.

    It is for whom an operator leaves alone then, by a file that names no other replica. A file that
    did so before is no such wish: it may be that of the founding, and the ensemble has grown since.
    So nothing is added while the replica `is_alone` in its file.
    """

    def __init__(self, replica: Replica, folder: Path, *, is_alone: bool) -> None:
        self._is_alone = is_alone
        self._replica = replica
        self._folder = folder
        self._known = lost_disks(folder)

    def look(self) -> float:
        """Write down what has changed; a chore. One whose disk is there again has not lost it."""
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
            with contextlib.suppress(OSError):  # a full disk is no reason to end: at the next look
                remember_lost_disks(self._folder, found)
                self._known = found
        return LOOK_EVERY_S
