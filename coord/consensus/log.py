"""The log's records: entries, positions, and the hard state that is stored beside them.

1. Entries have consecutive indexes from 1. An entry's `chain` is a checksum over the entry and the
   previous chain. So two logs with the same chain at an index are equal up to that index.
2. Only the owner of an epoch makes its entries, each once, so (epoch, index) names an entry. On the
   fast path, where every voter makes entries, only the chain identifies one.
3. `current_epoch <= promised`. Neither ever falls, and neither does `commit_index`.
4. `reach` records where the log ended, so that damage is never mistaken for the end. A replica
   whose log ends before `reach` has lost entries, and must get them back: see `repair`.
"""

from enum import IntEnum
from hashlib import blake2b
from struct import Struct
from typing import Final, Protocol

import attrs

from coord import jute
from coord.frozen import record


class EntryKind(IntEnum):
    """What an entry carries."""

    EMPTY = 0
    """Nothing: the first entry of a new leader."""
    OPERATIONS = 1
    """A batch of operations, opaque here."""
    CONFIGURATION = 2
    """A `configuration.Configuration`, which consensus reads."""


@record
class LogEntry:
    """One slot of the log."""

    index: jute.Long
    epoch: jute.Long
    kind: jute.Int
    """An EntryKind."""
    chain: jute.Unsigned
    payload: jute.Bytes


@record
class LogPosition:
    """The position just after an entry: that entry's index, epoch and chain."""

    index: int
    epoch: int
    chain: int


ORIGIN = LogPosition(0, 0, 0)
"""The position before the first entry."""


@record
class VoteState:
    """Fast path only: a replica's part in the windows (periods of voting) of its current epoch."""

    behind: LogPosition = ORIGIN
    """Where the log ends, if undecided entries (votes) follow it on the disk; else ORIGIN."""
    window: int = 0
    """The last window that the replica has joined."""
    closed: int = 0
    """The replica votes in no window up to this one."""


NO_VOTES: Final = VoteState()
"""The state of a replica that has not voted in its current epoch."""


@record
class HardState:
    """What a replica must remember beside its entries."""

    promised: int = 0
    """The replica ignores the leaders of all lower epochs; 0 before the first promise."""
    current_epoch: int = 0
    """The epoch of the last leader whose log this replica took over; 0 while the log is empty."""
    commit_index: int = 0
    """Entries up to here are committed; later ones may be too."""
    configuration_index: int = 0
    """Index of the newest configuration entry in the log; 0 when there is none."""
    reach: LogPosition = ORIGIN
    """The last position written to the disk, votes included. A shorter log has lost its end."""
    votes: VoteState = NO_VOTES


NOTHING_STORED: Final = HardState()


class LogReader(Protocol):
    """The durable log, to read from; safe while a writer commits."""

    @property
    def base(self) -> LogPosition:
        """The position just below the first kept entry; ORIGIN when nothing was trimmed."""

    @property
    def last_index(self) -> int:
        """Index of the last durable entry; the base's when there is none."""

    def read(self, first: int, last: int, bytes_max: int) -> list[LogEntry]:
        """Return at least one entry from `first` on; stop at `last` or at `bytes_max`."""


_LINK = Struct(">QqqbI")  # previous chain, index, epoch, kind, length of the payload


def chain_after(chain: int, index: int, epoch: int, kind: int, payload: bytes) -> int:
    """Return the chain of an entry that follows one with this chain."""
    link = blake2b(_LINK.pack(chain, index, epoch, kind, len(payload)), digest_size=8)
    link.update(payload)
    return int.from_bytes(link.digest(), "big")


def follows(chain: int, entry: LogEntry) -> bool:
    """Tell whether an entry is undamaged and follows an entry with this chain."""
    return entry.chain == chain_after(chain, entry.index, entry.epoch, entry.kind, entry.payload)


def make_entry(before: LogPosition, epoch: int, kind: int, payload: bytes) -> LogEntry:
    """Return the entry that follows a position."""
    index = before.index + 1
    chain = chain_after(before.chain, index, epoch, kind, payload)
    return LogEntry(index, epoch, kind, chain, payload)


def position_after(entry: LogEntry) -> LogPosition:
    """Return the position just after an entry."""
    return LogPosition(entry.index, entry.epoch, entry.chain)


@record
class DiskProgress:
    """A disk's epochs and last index. Compared as a tuple, they never fall.

    Both epochs only rise, and the log is not truncated while they stay the same. So a disk that
    reports less than it once did is an older copy. It has forgotten promises or entries, and must
    not vote.
    """

    promised: jute.Long
    current_epoch: jute.Long
    """-1 if not reported."""
    last_index: jute.Long
    """Where the log ends, or ended before damage; -1 if not reported."""

    def is_beyond(self, other: "DiskProgress") -> bool:
        """Tell whether this disk has come further."""
        return attrs.astuple(self) > attrs.astuple(other)
