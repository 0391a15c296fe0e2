"""The rows of reservations, and the replicated clock by which they end.

The clock advances only with the leader's ELAPSE writes, so it does not tell when another write took
place. A new time is therefore *pending*, and *starts* with the first ELAPSE that the leader
measured after that write. The table TIMERS lists each reservation once: by the zxid of its last
change while a time is pending, and else by the clock's reading at which it is due.
"""

from typing import Final

from coord import jute
from coord.frozen import define
from coord.jute import Bool, Bytes, Int, Long
from coord.state.rows import number_in, number_key
from coord.state.store import Table
from coord.state.tree import DataTree
from coord.wire.reservations import Stage, names_of, owner_of

PENDING: Final = b"p"
DUE: Final = b"d"
ALL: Final = 1 << 61
_ASKS_MAX: Final = (1 << 31) - 1
_CLOCK_KEY: Final = b"elapsed"


@define
class ElapsedTime:
    """The clock. It exists from the first reservation on."""

    zxid: Long
    """Of the last ELAPSE that counted."""
    now_ms: Long = 0
    replica: Int = 0
    seen_zxid: Long = 0
    """By these two, a leader knows that the last ELAPSE was its own."""
    least_pending: Long = 0
    least_due: Long = 0
    """No row of TIMERS lies below these, so a scan need not step over the deleted ones."""
    is_behind: Bool = False
    """Whether the last ELAPSE has left work for the next."""


@define
class ReservationRow:
    """One row of RESERVATIONS."""

    path: Bytes
    seal: Bytes
    token: Long
    number: Long
    stage: Int
    time_ms: Int
    due_ms: Long = 0
    started_ms: Long = 0
    """When the latest time started."""
    pending_ms: Int = 0
    pending_zxid: Long = 0
    """0 unless a time is pending."""
    block: Long = 0
    block_ms: Int = 0
    """No block enters a waiter, so a waiter stores `asks` here, and all rows have one format."""

    @property
    def asks(self) -> int:
        """How often a waiter has asked for the lock; 0 for any other reservation."""
        return self.block_ms if self.stage == Stage.WAITING else 0

    def count_ask(self) -> None:
        """Count one more request of a waiter."""
        self.block_ms = self.block_ms % _ASKS_MAX + 1

    @property
    def paths(self) -> list[bytes]:
        """Its znodes."""
        names = names_of(owner_of(self.seal), self.token, self.number)
        return [b"%b/%b" % (self.path, name.encode()) for name in names]


class ReservationTable:
    """Reads and writes those rows. It keeps nothing in memory."""

    def __init__(self, tree: DataTree) -> None:
        self._tree = tree

    def clock(self) -> ElapsedTime | None:
        """Return the clock."""
        stored = self._tree.row(Table.META, _CLOCK_KEY)
        return None if stored is None else jute.decode_all(ElapsedTime, stored)

    def now_ms(self) -> int:
        """Return the clock's reading."""
        clock = self.clock()
        return 0 if clock is None else clock.now_ms

    def left_ms(self, row: ReservationRow) -> int:
        """Return about how long a reservation's znodes stay without a renewal."""
        return max(row.pending_ms, row.due_ms and row.due_ms - self.now_ms())

    def put_clock(self, clock: ElapsedTime) -> None:
        """Store the clock."""
        self._tree.put_row(Table.META, _CLOCK_KEY, jute.encode(clock))

    def get(self, owner: int) -> ReservationRow | None:
        """Return a reservation."""
        stored = self._tree.row(Table.RESERVATIONS, number_key(owner))
        return None if stored is None else jute.decode_all(ReservationRow, stored)

    def timers(
        self, kind: bytes, least: int = 0, most: int = ALL, count: int = ALL
    ) -> list[tuple[int, ReservationRow]]:
        """Return the first PENDING, or DUE, reservations within bounds, each behind its number."""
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
        """Store a reservation that is not stored. It lasts at least `time_ms` from now on."""
        if self._tree.row(Table.META, _CLOCK_KEY) is None:
            self.put_clock(ElapsedTime(self._tree.zxid))
        row.pending_ms, row.pending_zxid = max(row.pending_ms, time_ms), self._tree.zxid
        self._put(row)

    def update(self, row: ReservationRow) -> None:
        """Store a change that leaves the reservation's time as it is."""
        self.delete(row)
        self._put(row)

    def extend(self, row: ReservationRow, time_ms: int) -> None:
        """Let a reservation last at least `time_ms` from now on."""
        self.delete(row)
        self.add(row, time_ms)

    def advance(self, row: ReservationRow, stage: Stage, time_ms: int) -> None:
        """Move a reservation to a later stage, whose time replaces what was left."""
        self.delete(row)
        row.stage, row.due_ms, row.pending_ms = stage, 0, 0
        self.add(row, time_ms)

    def break_up(self, owner: int) -> None:
        """End a reservation of which a client has deleted a znode. An ELAPSE deletes the rest."""
        if (row := self.get(owner)) is not None:
            self.advance(row, Stage.OVER, 0)

    def start(self, row: ReservationRow, now_ms: int) -> None:
        """Start the pending time."""
        self.delete(row)
        row.due_ms, row.started_ms = max(row.due_ms, now_ms + row.pending_ms), now_ms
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
