"""The records of the log as bytes."""

import os
import time
from struct import Struct
from typing import Final

from librt.strings import BytesWriter, write_i64_be

from coord.core.consensus.log import NO_VOTES, ORIGIN, HardState, LogEntry, LogPosition, VoteState
from coord.server.storage.checksum import verified

EPOCH_S: Final = 1_577_836_800
"""The start of 2020. Seconds since then fit into 32 bits until 2156."""
FIRST_START_MAX: Final = 0xFF00_0000
"""Caps the first start number if the clock is far ahead: 16 million more fit into 32 bits."""

INDEX: Final = Struct(">Q")
ENTRY: Final = Struct(">qBQ")
"""Epoch, kind, chain; the payload follows."""
ENTRY_BYTES: Final[int] = ENTRY.size
POINT: Final = Struct(">qqQ")
NUMBER: Final = Struct(">Q")
_HARD: Final = Struct(">qqqqqqQQ")
"""Promised and current epoch, commit and configuration index, `reach`, transaction number."""
_VOTES: Final = Struct(">qqQqq")
"""The state of the fast path, if there is any; it precedes the transaction's number."""
HARD_BYTES_MAX: Final = _HARD.size + _VOTES.size


def number(value: bytes) -> int:
    """Decode a record that holds one number."""
    return int(NUMBER.unpack(value)[0])


def packed_hard(hard: HardState, transaction: int) -> bytes:
    """Return the hard state with the number of the transaction that writes it."""
    packed = BytesWriter()  # the layout of _HARD and _VOTES, 3 times faster than `Struct`
    write_i64_be(packed, hard.promised)
    write_i64_be(packed, hard.current_epoch)
    write_i64_be(packed, hard.commit_index)
    write_i64_be(packed, hard.configuration_index)
    _write_place(packed, hard.reach)
    votes = hard.votes
    if votes is not NO_VOTES and votes != NO_VOTES:
        _write_place(packed, votes.behind)
        write_i64_be(packed, votes.window)
        write_i64_be(packed, votes.closed)
    write_i64_be(packed, transaction)
    return packed.getvalue()


def _write_place(packed: BytesWriter, place: LogPosition) -> None:
    write_i64_be(packed, place.index)
    write_i64_be(packed, place.epoch)
    write_i64_be(packed, _signed(place.chain))


def _signed(chain: int) -> int:
    return chain if chain < 1 << 63 else chain - (1 << 64)


def unpacked_hard(value: bytes | None) -> HardState:
    """Decode the hard state; None gives that of an empty disk."""
    if value is None:
        return HardState()
    votes = NO_VOTES
    if len(value) == _HARD.size + _VOTES.size:
        at = _HARD.size - NUMBER.size
        *behind, window, closed = _VOTES.unpack_from(value, at)
        votes = VoteState(LogPosition(*behind), window, closed)
        value = value[:at] + value[-NUMBER.size :]
    promised, current, commit, configuration, *reach, _number = _HARD.unpack(value)
    return HardState(promised, current, commit, configuration, LogPosition(*reach), votes)


def transaction_of(hard: bytes) -> int:
    """Return the number of the transaction that wrote a hard state."""
    return number(hard[-NUMBER.size :])


def packed_point(point: LogPosition) -> bytes:
    """Encode a log position."""
    return POINT.pack(point.index, point.epoch, point.chain)


def unpacked_point(value: bytes | None) -> LogPosition:
    """Decode a log position; None gives the origin."""
    return ORIGIN if value is None else LogPosition(*POINT.unpack(value))


def packed_entry(entry: LogEntry) -> bytes:
    """Encode an entry without its index, which is the key."""
    head = BytesWriter()
    write_entry_head(head, entry)
    return head.getvalue() + entry.payload  # copies a long payload only once


def write_entry_head(head: BytesWriter, entry: LogEntry) -> None:
    """Write what precedes an entry's payload."""
    write_i64_be(head, entry.epoch)
    head.append(entry.kind)
    write_i64_be(head, _signed(entry.chain))


def entry_in(index: int, value: bytes) -> LogEntry:
    """Decode an entry."""
    epoch, kind, chain = ENTRY.unpack_from(value)
    return LogEntry(index, epoch, kind, chain, value[ENTRY.size :])


def unpacked_entry(index: int, stored: bytes | None) -> LogEntry | None:
    """Verify and decode an entry; None if it is damaged or missing."""
    value = None if stored is None else verified(INDEX.pack(index), stored)
    if value is None or len(value) < ENTRY.size:
        return None
    return entry_in(index, value)


def disk_id(number: int | None) -> int:
    """Return the stored disk id, or a new one: 63 random bits, never 0."""
    return number or int.from_bytes(os.urandom(8), "big") >> 1 or 1


def next_start(number: int | None) -> int:
    """Return the number of this start, given that of the last one.

    Replicas ignore writes from an older start, so a folder that replaces a lost one must not begin
    at 1. It begins at the time in seconds, which rises faster than a replica restarts.
    """
    first = min(max(1, int(time.time()) - EPOCH_S), FIRST_START_MAX)
    return first if number is None else number + 1
