"""Room on the disks: when writes that need more of it are refused, before they are proposed.

A disk that is full in the middle of a commit ends its replica; a reserve is kept so that this does
not happen while there is a choice. Below it, what takes room (create, setData, setACL, and a multi
with one of them) is answered with QuotaExceeded. All that frees room or keeps order goes on:
deletes, sessions that begin, end or expire, reaping, configurations; so do reads.

Rules:

1. Each replica looks at its own disk and refuses for its own clients. The others go on: one full
   disk is no reason to stop an ensemble whose replication quorums have room without it.
2. The leader refuses for all, by its echoes, while the replicas that were heard lately and have
   room contain no replication quorum: what others write ends on the short disks as well, and when
   those fail nothing can be committed any more, not even a delete.
3. Pages of the tree's file that hold nothing are room, too: the file never gets shorter, so after
   deletes they are all there is. But half of the reserve must be free on the volume itself, for
   long values may not fit into the gaps.
4. What was applied and is not in the tree's file yet has its room taken already: it comes to the
   disk with the next flush, whatever is refused until then.
5. The log may have a volume of its own: a reserve is kept on each, by the same rules, and one that
   is short is enough.
6. What was let in before the room ran out still comes to the disk, in the log and with a flush. So
   no more of it is under way than a part of the reserve.
"""

from collections import deque
from typing import Final

from coord.frozen import frozen

RESERVE_BYTES: Final = 512 << 20
"""Kept free. One flush of the largest overlay, each record on a page of its own, takes most of it
before it gives pages back."""
RESERVE_SHARE: Final = 8
"""On a small volume, this part of it (one eighth) is enough, and all that can be asked for."""
UNDER_WAY_SHARE: Final = 8
"""That part (one eighth): each replica may have as much under way, and all of them write it."""
CHANGES_MAX: Final = 20
"""Kept until they are told; of more, the newest count."""
MIB: Final = 1 << 20


@frozen
class Space:
    """A look at one volume."""

    total_bytes: int
    """Size of the volume."""
    free_bytes: int
    """What this process may still take of it."""
    reusable_bytes: int
    """Pages that hold nothing, in the file that lies there: the tree's, or the log's."""
    unflushed_bytes: int
    """Changes that the tree's file does not hold yet."""

    @property
    def reserve_bytes(self) -> int:
        """What is kept for deletes."""
        return min(RESERVE_BYTES, self.total_bytes // RESERVE_SHARE)

    def leaves(self, bytes_needed: int) -> bool:
        """Whether so much is left, half of it on the volume itself."""
        free_bytes = self.free_bytes - self.unflushed_bytes
        return free_bytes + self.reusable_bytes >= bytes_needed and free_bytes >= bytes_needed // 2


class Volume:
    """One that a replica writes to."""

    def __init__(self, disk: str, file: str) -> None:
        self.disk = disk
        """What it is called in the log."""
        self._file = file
        self.space: Space | None = None
        """The last look; None before the first."""
        self.is_short = False
        """It is nearly full."""
        self.is_filling = False
        """It has less than twice the reserve: the time to make room."""
        self.under_way_bytes_max = RESERVE_BYTES // UNDER_WAY_SHARE
        """So much may be on its way there (rule 6)."""

    def looked(self, space: Space) -> None:
        """Take note of a look at it."""
        self.space = space
        reserve = space.reserve_bytes
        # A quarter more is asked for to recover, so that it does not go to and fro.
        self.is_short = not space.leaves(reserve + reserve // 4 if self.is_short else reserve)
        self.is_filling = not space.leaves(2 * reserve)
        self.under_way_bytes_max = reserve // UNDER_WAY_SHARE

    @property
    def free_bytes(self) -> int:
        """What was free on it at the last look; -1 before the first."""
        return -1 if self.space is None else self.space.free_bytes

    def sentence(self) -> str:
        """Say whether it is short."""
        space = self.space
        assert space is not None, "it was looked at"
        free = (
            f"{space.free_bytes // MIB} MiB are free on its volume"
            f" and {space.reusable_bytes // MIB} MiB in {self._file}"
        )
        if space.unflushed_bytes >= MIB:
            free += f", less {space.unflushed_bytes // MIB} MiB for the next flush"
        if not self.is_short:
            return f"{self.disk} has room again: {free}"
        reserve, room = space.reserve_bytes, space.free_bytes + space.reusable_bytes
        kept = f"the last {reserve // MIB} MiB are for deletes"
        if room - space.unflushed_bytes >= reserve + reserve // 4:
            kept = f"{reserve // 2 // MIB} MiB must be free on the volume itself"
        return (
            f"{self.disk} is nearly full: {free}; {kept}, and other writes of clients are refused"
        )


@frozen
class RoomChange:
    """A disk has become short of room, or has room again."""

    disk: str
    """Which one; ENSEMBLE for those of the replicas together."""
    is_short: bool
    """Whether writes are refused from now on."""
    sentence: str
    """What there was to be said in that moment."""


class DiskReserve:
    """What one replica knows of it."""

    def __init__(self) -> None:
        self.data = Volume("the disk", "the tree's file")
        """That of the data folder."""
        self.log = Volume("the log's disk", "the log's file")
        """That of the log; never looked at where it is the same."""
        self.volumes = (self.data, self.log)
        self.is_short = False
        """A disk of this replica is nearly full."""
        self.is_ensemble_short = False
        """The leader says that no replication quorum has room."""
        self.is_refused = False
        """Whether clients may write only what takes no room; every write looks at it."""
        self._changes: deque[RoomChange] = deque(maxlen=CHANGES_MAX)

    def looked(self, space: Space) -> None:
        """Take note of a look at the volume of the data folder."""
        self._look(self.data, space)

    def looked_at_log(self, space: Space) -> None:
        """Take note of a look at the log's own volume."""
        self._look(self.log, space)

    def _look(self, volume: Volume, space: Space) -> None:
        was_short = volume.is_short
        volume.looked(space)
        if volume.is_short != was_short:
            self._changes.append(RoomChange(volume.disk, volume.is_short, volume.sentence()))
        self._conclude()

    def told(self, *, is_ensemble_short: bool) -> None:
        """Take the leader's word."""
        if is_ensemble_short != self.is_ensemble_short:
            sentence = SHORT_ENSEMBLE if is_ensemble_short else ROOMY_ENSEMBLE
            self._changes.append(RoomChange(ENSEMBLE, is_ensemble_short, sentence))
        self.is_ensemble_short = is_ensemble_short
        self._conclude()

    @property
    def is_filling(self) -> bool:
        """A disk of this replica has less than twice its reserve."""
        return self.data.is_filling or self.log.is_filling

    @property
    def under_way_bytes_max(self) -> int:
        """Of writes that wait to be applied; they come to both disks."""
        return min(self.data.under_way_bytes_max, self.log.under_way_bytes_max)

    def take_changes(self) -> list[RoomChange]:
        """Return what has changed since the last call, in order.

        A flush may end a shortage within milliseconds, but who was refused meanwhile asks why.
        """
        changes = list(self._changes)
        self._changes.clear()
        return changes

    def _conclude(self) -> None:
        self.is_short = self.data.is_short or self.log.is_short
        self.is_refused = self.is_short or self.is_ensemble_short

    def warnings(self) -> tuple[str, ...]:
        """What an operator should know now."""
        own = tuple(volume.sentence() for volume in self.volumes if volume.is_short)
        return (*own, SHORT_ENSEMBLE) if self.is_ensemble_short else own


ENSEMBLE: Final = "the disks"
SHORT_ENSEMBLE: Final = (
    "the disks of too many replicas are nearly full: no replication quorum has room;"
    " writes of clients are refused but for deletes"
)
ROOMY_ENSEMBLE: Final = "a replication quorum has room again"
