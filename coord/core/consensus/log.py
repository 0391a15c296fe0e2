"""The log's records: entries, positions, and the hard state that is stored beside them.

1. Entries have consecutive indexes from 1. An entry's `chain` is a checksum over the entry and the
   previous chain. So two logs with the same chain at an index are equal up to that index.
2. Only the owner of an epoch makes its entries, each once, so (epoch, index) names an entry. On the
   fast path, where every voter makes entries, only the chain identifies one.
3. `current_epoch <= promised`. Neither ever falls, and neither does `commit_index`.
4. `reach` records where the log ended, so that damage is never mistaken for the end. A replica
   whose log ends before `reach` has lost entries, and must get them back: see `repair`.

Each write makes some thirty of these records. mypyc turns a class with `attr.s` and an `__init__`
of its own into a C struct, which is several times cheaper to make and to read than a `record`.
"""

from collections.abc import Callable
from enum import IntEnum
from hashlib import blake2b
from struct import Struct
from typing import Final, Protocol

import attr

from coord.base.frozen import record

_ENTRY: Final = Struct(">qqiQi")
"""An entry in a message: index, epoch, kind, chain, length of the payload."""
_ENTRY_BYTES: Final[int] = _ENTRY.size
_pack_entry: Final = _ENTRY.pack
_unpack_entry: Final[Callable[[bytes, int], tuple[int, int, int, int, int]]] = _ENTRY.unpack_from
_pack_link: Final = Struct(">QqqbI").pack
"""Previous chain, index, epoch, kind, length of the payload."""
_new_link: Final = blake2b(digest_size=8).copy
_unpack_chain: Final[Callable[[bytes], tuple[int]]] = Struct(">Q").unpack


class EntryKind(IntEnum):
    """What an entry carries."""

    EMPTY = 0
    """Nothing: the first entry of a new leader, or a probe of the disks (L8 in `leader`)."""
    OPERATIONS = 1
    """A batch of operations, opaque here."""
    CONFIGURATION = 2
    """A `configuration.Configuration`, which consensus reads."""


@attr.s(auto_attribs=True, init=False, order=False, unsafe_hash=True)
class LogEntry:
    """One slot of the log."""

    index: Final[int]
    epoch: Final[int]
    kind: Final[int]
    """An EntryKind."""
    chain: Final[int]
    payload: Final[bytes]

    def __init__(self, index: int, epoch: int, kind: int, chain: int, payload: bytes) -> None:
        self.index = index
        self.epoch = epoch
        self.kind = kind
        self.chain = chain
        self.payload = payload

    def to_jute(self) -> bytes:
        """Return the entry as it stands in a message."""
        payload = self.payload
        return _pack_entry(self.index, self.epoch, self.kind, self.chain, len(payload)) + payload

    @staticmethod
    def from_jute(data: bytes, at: int) -> tuple[LogEntry, int]:
        """Read an entry; return it and where it ends."""
        index, epoch, kind, chain, size = _unpack_entry(data, at)
        at += _ENTRY_BYTES
        if not 0 <= size <= len(data) - at:
            raise ValueError(
                "the log entries are damaged or cut off, and are refused: the size of an entry's"
                f" payload must be from 0 to the {len(data) - at} bytes that are left, not {size}"
            )
        return LogEntry(index, epoch, kind, chain, data[at : at + size]), at + size


@attr.s(auto_attribs=True, init=False, order=False, unsafe_hash=True)
class LogPosition:
    """The position just after an entry: that entry's index, epoch and chain."""

    index: Final[int]
    epoch: Final[int]
    chain: Final[int]

    def __init__(self, index: int, epoch: int, chain: int) -> None:
        self.index = index
        self.epoch = epoch
        self.chain = chain


ORIGIN: Final = LogPosition(0, 0, 0)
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


@attr.s(auto_attribs=True, init=False, order=False, unsafe_hash=True)
class HardState:
    """What a replica must remember beside its entries."""

    promised: Final[int]
    """The replica ignores the leaders of all lower epochs; 0 before the first promise."""
    current_epoch: Final[int]
    """The epoch of the last leader whose log this replica took over; 0 while the log is empty."""
    commit_index: Final[int]
    """Entries up to here are committed; later ones may be too."""
    configuration_index: Final[int]
    """Index of the newest configuration entry in the log; 0 when there is none."""
    reach: Final[LogPosition]
    """The last position written to the disk, votes included. A shorter log has lost its end."""
    votes: Final[VoteState]

    def __init__(
        self,
        promised: int = 0,
        current_epoch: int = 0,
        commit_index: int = 0,
        configuration_index: int = 0,
        reach: LogPosition = ORIGIN,
        votes: VoteState = NO_VOTES,
    ) -> None:
        self.promised = promised
        self.current_epoch = current_epoch
        self.commit_index = commit_index
        self.configuration_index = configuration_index
        self.reach = reach
        self.votes = votes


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


def chain_after(chain: int, index: int, epoch: int, kind: int, payload: bytes) -> int:
    """Return the chain of an entry that follows one with this chain."""
    link = _new_link()
    link.update(_pack_link(chain, index, epoch, kind, len(payload)))
    link.update(payload)
    return _unpack_chain(link.digest())[0]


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
