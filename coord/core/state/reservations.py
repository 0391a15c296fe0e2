"""Stores reservations, and the replicated clock by which they expire.

The clock advances only with the leader's ELAPSE writes, so it does not tell when another write
happened. A new TTL is therefore *pending*, and *starts* with the first ELAPSE that the leader
measured after that write. The table TIMERS indexes each reservation once: by the zxid of its last
change while its TTL is pending, and otherwise by its expiry time.
"""

from typing import Final

from coord.base import jute
from coord.base.frozen import define
from coord.base.jute import Bool, Bytes, Int, Long
from coord.base.wire.reservations import Stage, names_of, owner_of
from coord.core.state.rows import number_in, number_key
from coord.core.state.store import Table
from coord.core.state.tree import DataTree

PENDING: Final = b"p"
DUE: Final = b"d"
ALL: Final = 1 << 61
_ASKS_MAX: Final = (1 << 31) - 1
_CLOCK_KEY: Final = b"elapsed"


@define
class ElapsedTime:
    """The replicated clock by which reservations expire. The first reservation creates it."""

    zxid: Long
    """The zxid of the last ELAPSE write that advanced the clock."""
    now_ms: Long = 0
    replica: Int = 0
    seen_zxid: Long = 0
    """`replica` and `seen_zxid` identify the last ELAPSE, so that a leader can recognise its
    own."""
    least_pending: Long = 0
    least_due: Long = 0
    """Lower bounds for the keys in TIMERS. Scans start here, to skip deleted rows."""
    is_behind: Bool = False
    """Whether the last ELAPSE hit its work limit, and may have left TTLs to start or expire."""


@define
class ReservationRow:
    """The stored state of one reservation: a lock holder or waiter with a TTL."""

    path: Bytes
    seal: Bytes
    token: Long
    number: Long
    stage: Int
    time_ms: Int
    due_ms: Long = 0
    started_ms: Long = 0
    """The replicated clock's time when the latest TTL started."""
    pending_ms: Int = 0
    pending_zxid: Long = 0
    """The zxid of the write whose TTL (`pending_ms`) has not started yet; 0 if there is none."""
    block: Long = 0
    block_ms: Int = 0
    """For a holder, how long its current `with` block excludes others. A waiter has no block, and
    reuses this field for its request count (`asks`), so that all rows have the same format."""

    @property
    def asks(self) -> int:
        """How often a waiter has asked for the lock; 0 for any other reservation."""
        return self.block_ms if self.stage == Stage.WAITING else 0

    def count_ask(self) -> None:
        """Count one more request of a waiter."""
        self.block_ms = self.block_ms % _ASKS_MAX + 1

    @property
    def paths(self) -> list[bytes]:
        """The paths of the reservation's znodes."""
        names = names_of(owner_of(self.seal), self.token, self.number)
        return [b"%b/%b" % (self.path, name.encode()) for name in names]


class ReservationTable:
    """Reads and writes reservations and their timers in the store, without caching."""

    def __init__(self, tree: DataTree) -> None:
        self._tree = tree

    def clock(self) -> ElapsedTime | None:
        """Return the replicated clock, or None if there has never been a reservation."""
        stored = self._tree.row(Table.META, _CLOCK_KEY)
        return None if stored is None else jute.decode_all(ElapsedTime, stored)

    def now_ms(self) -> int:
        """Return the current time of the replicated clock."""
        clock = self.clock()
        return 0 if clock is None else clock.now_ms

    def left_ms(self, row: ReservationRow) -> int:
        """Return about how long a reservation's znodes stay without a renewal."""
        return max(row.pending_ms, row.due_ms and row.due_ms - self.now_ms())

    def put_clock(self, clock: ElapsedTime) -> None:
        """Store the clock."""
        self._tree.put_row(Table.META, _CLOCK_KEY, jute.encode(clock))

    def get(self, owner: int) -> ReservationRow | None:
        """Return the reservation with this ephemeralOwner id, or None."""
        stored = self._tree.row(Table.RESERVATIONS, number_key(owner))
        return None if stored is None else jute.decode_all(ReservationRow, stored)

    def timers(
        self, kind: bytes, least: int = 0, most: int = ALL, count: int = ALL
    ) -> list[tuple[int, ReservationRow]]:
        """Return up to `count` (timer key, reservation) pairs with keys from `least` to `most`.

        The key is a zxid if `kind` is PENDING, and an expiry time if it is DUE.
        """
        found = []
        for key, _value in self._tree.store.rows(Table.TIMERS, kind, kind + number_key(least)):
            if (number := number_in(key[1:])) > most:
                break
            row = self.get(number_in(key[-8:]))
            assert row is not None, key
            found.append((number, row))
            if len(found) == count:
                break
        return found

    def add(self, row: ReservationRow, time_ms: int) -> None:
        """Insert a reservation that expires no earlier than `time_ms` from now."""
        if self._tree.row(Table.META, _CLOCK_KEY) is None:
            self.put_clock(ElapsedTime(self._tree.zxid))
        row.pending_ms = max(row.pending_ms, time_ms)
        row.pending_zxid = self._tree.zxid
        self._put(row)

    def update(self, row: ReservationRow) -> None:
        """Store a modified reservation without changing its expiry."""
        self.delete(row)
        self._put(row)

    def extend(self, row: ReservationRow, time_ms: int) -> None:
        """Let a reservation last at least `time_ms` from now on."""
        self.delete(row)
        self.add(row, time_ms)

    def advance(self, row: ReservationRow, stage: Stage, time_ms: int) -> None:
        """Move a reservation to a later stage, and replace its remaining TTL with `time_ms`."""
        self.delete(row)
        row.stage = stage
        row.due_ms = 0
        row.pending_ms = 0
        self.add(row, time_ms)

    def end_after_delete(self, owner: int) -> None:
        """End a reservation after a client deleted one of its znodes.

        An ELAPSE deletes the rest.
        """
        if (row := self.get(owner)) is not None:
            self.advance(row, Stage.OVER, 0)

    def start(self, row: ReservationRow, now_ms: int) -> None:
        """Start the reservation's pending TTL at `now_ms`. Its expiry never moves earlier."""
        self.delete(row)
        row.due_ms = max(row.due_ms, now_ms + row.pending_ms)
        row.started_ms = now_ms
        row.pending_ms = row.pending_zxid = 0
        self._put(row)

    def delete(self, row: ReservationRow) -> None:
        """Remove a reservation's rows."""
        key, timer = _keys_of(row)
        self._tree.delete_row(Table.RESERVATIONS, key)
        self._tree.delete_row(Table.TIMERS, timer)

    def _put(self, row: ReservationRow) -> None:
        key, timer = _keys_of(row)
        self._tree.add_row(Table.RESERVATIONS, key, jute.encode(row))
        self._tree.add_row(Table.TIMERS, timer, b"")


def _keys_of(row: ReservationRow) -> tuple[bytes, bytes]:
    key = number_key(owner_of(row.seal))
    if row.pending_zxid:
        return key, PENDING + number_key(row.pending_zxid) + key
    return key, DUE + number_key(row.due_ms) + key
