"""Refuses writes that need room when disks are nearly full ("short"), before they are proposed.

A disk that fills during a commit stops its replica, so a reserve is kept free. To keep it,
create, setData, setACL and a multi with one of them are answered with QuotaExceeded. Reads,
deletes, sessions, the removal of containers and TTL nodes, and changes of the configuration go on.
A super user may also set a quota, to stop the team that fills the disk.

Rules:

1. A short replica accepts writes of up to 1 MiB while it has a lease, and its leader says that a
   replication quorum has room. Refusing them would fail its clients and save little, because all
   other writes land on its disk too. That disk may fill up, which the ensemble survives.
2. If the live replicas with room are no replication quorum, the leader tells all replicas to
   refuse. Every write also lands on the short disks; if those filled up, not even a delete could be
   committed.
3. Free pages in the tree's file count as room: the file never shrinks, so that is all that a delete
   frees. But half of the reserve must be free on the volume itself, because long values may not fit
   into the gaps.
4. The memtable, the tree's changes in memory, counts as used space: the next checkpoint writes it
   to the disk in any case.
5. If the log has its own volume, each volume has a reserve, and one short volume makes the
   replica short.
6. Writes that were accepted before the shortage still reach the disk. So a replica accepts writes
   only for the *room* above the reserve: its own, and that of a replication quorum, which the
   leader announces. Every member accepts writes at the same time, so each gets an equal share. A
   write waits while the pending writes take the share, and a long one that exceeds it is refused.
7. The leader's word is up to two heartbeats old, and disks often fill together. So a short replica
   also refuses once the announced room is used up, or if every replication quorum includes it.
"""

from collections import deque
from typing import Final

from coord.base.frozen import frozen

RESERVE_BYTES: Final = 512 << 20
"""While a backup or a snapshot keeps the tree's old pages in use, a checkpoint of the largest
memtable, with each record on its own page, needs most of this."""
RESERVE_SHARE: Final = 8
"""On a small volume, the reserve is one eighth of it."""
UNDER_WAY_SHARE: Final = 8
"""Pending writes may take one eighth of the reserve: a disk gets every replica's writes."""
CHANGES_MAX: Final = 20
"""At most this many `RoomChange`s wait to be logged."""
MIB: Final = 1 << 20
COPIES: Final = 3
"""A write may be on the data folder's volume three times: in log, checkpoint journal and tree."""
UNKNOWN: Final = 1 << 60
"""Means "unlimited free space": the disk was not measured, or its replica is too old to report
it."""
NO_ROOM: Final = 1
"""The least room that is reported, because 0 in a message means unknown."""
COUNTED_BYTES: Final = 32 << 10
"""A log entry above this size is subtracted from the free space as soon as it is applied. Smaller
entries are left to the next measurement of the disk."""
COUNTED_MAX: Final = 1000
TOO_LONG: Final = (
    "a disk is nearly full, and has no room for a write of that length; shorter writes and deletes"
    " go on. Free disk space"
)
ENSEMBLE: Final = "the disks"
SHORT_ENSEMBLE: Final = (
    "the disks of too many replicas are nearly full: no replication quorum has room, so clients'"
    " writes are refused, except deletes. Free disk space, or delete znodes"
)
ROOMY_ENSEMBLE: Final = "a replication quorum has room again: clients' writes are accepted"


def reserve_of(total_bytes: int) -> int:
    """Return the reserve of a volume of this size."""
    return min(RESERVE_BYTES, total_bytes // RESERVE_SHARE)


@frozen
class Space:
    """One measurement of a volume."""

    total_bytes: int
    free_bytes: int
    reusable_bytes: int
    """Free pages in the tree's or the log's file on it."""
    unflushed_bytes: int
    """The memtable."""

    @property
    def reserve_bytes(self) -> int:
        """The room that is kept for deletes."""
        return reserve_of(self.total_bytes)

    def leaves(self, bytes_needed: int) -> bool:
        """Whether this much room is left, half of it on the volume itself."""
        free_bytes = self.free_bytes - self.unflushed_bytes
        return free_bytes + self.reusable_bytes >= bytes_needed and free_bytes >= bytes_needed // 2

    @property
    def spare_bytes(self) -> int:
        """The disk space that further writes may use.

        Only half of the database's free pages count, because a large value may not fit into them.
        The volume must also not fill up if no free page is reused. The memtable counts twice,
        because a checkpoint may write it to the journal first.
        """
        free_bytes = self.free_bytes - 2 * self.unflushed_bytes
        reserve = self.reserve_bytes
        above_reserve = free_bytes + self.reusable_bytes // 2 - reserve
        return min(above_reserve, free_bytes - reserve // UNDER_WAY_SHARE)


class Volume:
    """The state of one volume that a replica writes to."""

    def __init__(self, disk: str, file: str) -> None:
        self.disk = disk
        self._file = file
        self.space: Space | None = None
        self.is_short = False
        self.is_filling = False
        """It has less than twice the reserve, so it is time to make room."""
        self.under_way_bytes_max = RESERVE_BYTES // UNDER_WAY_SHARE
        """The most bytes of pending writes that this volume allows: a fraction of its reserve."""
        self.room_bytes = UNKNOWN
        """How many more bytes of writes this volume can store before it reaches its reserve."""

    def measured(self, space: Space) -> None:
        """Take a new measurement."""
        self.space = space
        reserve = space.reserve_bytes
        # Recovery needs a quarter more, so that the state does not flap.
        self.is_short = not space.leaves(reserve + reserve // 4 if self.is_short else reserve)
        self.is_filling = not space.leaves(2 * reserve)
        self.under_way_bytes_max = reserve // UNDER_WAY_SHARE

    @property
    def free_bytes(self) -> int:
        """The free bytes at the last measurement; -1 before the first."""
        return -1 if self.space is None else self.space.free_bytes

    def fits_file(self, size: int, *, reserves: int) -> bool:
        """Whether another file of this size leaves so many times the reserve free.

        Free pages in the tree's file do not count, because no other file can use them.
        """
        space = self.space
        if space is None:
            return True
        return space.free_bytes - space.unflushed_bytes - size >= reserves * space.reserve_bytes

    def sentence(self) -> str:
        """Return a log line that says whether the volume is short."""
        space = self.space
        assert space is not None, (
            "a bug in coord: the free space must be measured before it is described"
        )
        free = (
            f"{space.free_bytes // MIB} MiB are free on its volume"
            f" and {space.reusable_bytes // MIB} MiB in {self._file}"
        )
        if space.unflushed_bytes >= MIB:
            free += f", less {space.unflushed_bytes // MIB} MiB for the next flush"
        if not self.is_short:
            return f"{self.disk} has room again: {free}"
        reserve = space.reserve_bytes
        room = space.free_bytes + space.reusable_bytes
        kept = f"its reserve is {reserve // MIB} MiB"
        if room - space.unflushed_bytes >= reserve + reserve // 4:
            kept = f"{reserve // 2 // MIB} MiB must be free on the volume itself"
        return (
            f"{self.disk} is nearly full: {free}; {kept}. Writes go on only while a replication"
            " quorum has room, and this replica exits if they fill its disk. Free disk space"
        )


@frozen
class RoomChange:
    """A disk has become short of room, or has room again."""

    disk: str
    """Its name; ENSEMBLE for the disks of all replicas together."""
    is_short: bool
    sentence: str


class DiskReserve:
    """What one replica knows of its own disks and of the ensemble's."""

    def __init__(self, request_bytes_max: int = MIB) -> None:
        self._request_bytes_max = request_bytes_max
        self.data = Volume("the disk", "the tree's file")
        self.log = Volume("the log's disk", "the log's file")
        """Never measured if the log is on the volume of the data folder."""
        self.volumes = (self.data, self.log)
        self.is_ensemble_short = False
        self.is_refused = False
        """Whether writes that take room are refused; a field, because every write checks it."""
        self.members = 1
        """The number of replicas. Each may accept writes for an equal share of the free space."""
        self._quorum_room_bytes = UNKNOWN
        self._allowance_bytes = 0
        """The room of other replicas that this one may rely on while it is short (rule 1)."""
        self._counted: deque[tuple[int, int]] = deque(maxlen=COUNTED_MAX)
        """The log index and size of the latest entries above COUNTED_BYTES. They are subtracted
        from free space that was measured before them."""
        self._changes: deque[RoomChange] = deque(maxlen=CHANGES_MAX)

    def measured(self, space: Space) -> None:
        """Take a measurement of the data folder's volume."""
        self._note_space(self.data, space, COPIES)

    def log_measured(self, space: Space) -> None:
        """Take a measurement of the log's own volume."""
        self._note_space(self.log, space, 1)

    def _note_space(self, volume: Volume, space: Space, copies: int) -> None:
        was_short = volume.is_short
        volume.measured(space)
        volume.room_bytes = space.spare_bytes // copies
        if volume.is_short != was_short:
            self._changes.append(RoomChange(volume.disk, volume.is_short, volume.sentence()))
        self._decide()

    def _decide(self) -> None:
        has_allowance = self._allowance_bytes > NO_ROOM
        self.is_refused = self.is_ensemble_short or (self.is_short and not has_allowance)

    def applied(self, index: int, size: int) -> None:
        """Subtract an applied entry from the allowance, and a large one from the free space too."""
        self._allowance_bytes -= size
        self._decide()
        if size > COUNTED_BYTES:
            self._counted.append((index, size))
            self.data.room_bytes -= size
            self.log.room_bytes -= size
            self._quorum_room_bytes -= size

    @property
    def room_bytes(self) -> int:
        """How many more bytes of writes this replica can store."""
        return max(NO_ROOM, min(self.data.room_bytes, self.log.room_bytes))

    def left_of(self, room_bytes: int, index: int) -> int:
        """Return the free space that a replica reported at `index`, minus later large entries."""
        room_bytes = room_bytes or UNKNOWN
        for later, size in reversed(self._counted):
            if later <= index:
                break
            room_bytes -= size
        return max(NO_ROOM, room_bytes)

    @property
    def _share_bytes(self) -> int:
        return min(self.room_bytes, self._quorum_room_bytes) // self.members

    def must_wait(self, size: int, pending_bytes: int) -> bool:
        """Whether a write must wait because the pending writes may use up the disk space.

        The log file grows to hold all pending writes and never shrinks. So a small volume limits
        the pending bytes even while it has free space.
        """
        limit = self.under_way_bytes_max
        if pending_bytes <= limit // self.members:
            return False
        return pending_bytes > min(self._share_bytes - size, 3 * limit)

    def is_too_long(self, size: int, pending_bytes: int) -> bool:
        """Whether a write exceeds this replica's share of the room. A short disk has none.

        Writes of up to 1 MiB are exempt, because the reserve covers them.
        """
        return size > MIB and (self.is_short or pending_bytes + size > self._share_bytes)

    def told(
        self, *, is_ensemble_short: bool, room_bytes: int = 0, is_leader_new: bool = False
    ) -> None:
        """Record the leader's announcement of the free disk space of a replication quorum."""
        self._quorum_room_bytes = room_bytes or UNKNOWN
        if is_ensemble_short != self.is_ensemble_short:
            sentence = SHORT_ENSEMBLE if is_ensemble_short else ROOMY_ENSEMBLE
            self._changes.append(RoomChange(ENSEMBLE, is_ensemble_short, sentence))
        self.is_ensemble_short = is_ensemble_short
        # A new leader announces too little room until all voters have reported to it.
        earlier_bytes = self._allowance_bytes if is_leader_new else 0
        self._allowance_bytes = (
            0 if is_ensemble_short else max(earlier_bytes, self._quorum_room_bytes)
        )
        self._decide()

    def end_allowance(self) -> None:
        """Stop relying on the room of other replicas, until the leader's next announcement."""
        self._allowance_bytes = 0
        self._decide()

    @property
    def is_short(self) -> bool:
        """A disk of this replica is nearly full."""
        return self.data.is_short or self.log.is_short

    @property
    def needs_room(self) -> bool:
        """Whether a local disk is nearly full, or has no space for a write of the maximum size."""
        longest = self._request_bytes_max
        return self.is_short or (longest > MIB and self.room_bytes // self.members < longest)

    @property
    def is_filling(self) -> bool:
        """A disk of this replica has less than twice its reserve."""
        return self.data.is_filling or self.log.is_filling

    @property
    def under_way_bytes_max(self) -> int:
        """The limit of pending writes, which go to both volumes."""
        return min(self.data.under_way_bytes_max, self.log.under_way_bytes_max)

    def take_changes(self) -> list[RoomChange]:
        """Return the changes since the last call, in order.

        A checkpoint may end a shortage within milliseconds, but the log must still explain the
        refusals.
        """
        changes = list(self._changes)
        self._changes.clear()
        return changes

    def warnings(self) -> tuple[str, ...]:
        """Return a line for each present shortage."""
        own = tuple(volume.sentence() for volume in self.volumes if volume.is_short)
        return (*own, SHORT_ENSEMBLE) if self.is_ensemble_short else own
