"""The records of the log as bytes."""

import pytest

from coord.core.consensus.log import NO_VOTES, HardState, LogEntry, LogPosition, VoteState
from coord.server.storage import log_format

HIGH_CHAIN = 2**64 - 2
END = LogPosition(9, 3, HIGH_CHAIN)


@pytest.mark.parametrize("votes", [NO_VOTES, VoteState(END, 5, 4)])
def test_the_hard_state_reads_back_with_its_transaction(votes):
    hard = HardState(4, 3, 8, 2, END, votes)
    packed = log_format.packed_hard(hard, 77)
    assert (log_format.unpacked_hard(packed), log_format.transaction_of(packed)) == (hard, 77)
    assert len(packed) <= log_format.HARD_BYTES_MAX


def test_an_entry_has_the_bytes_that_the_releases_have_stored():
    entry = LogEntry(9, 3, 1, HIGH_CHAIN, b"data")
    packed = bytes.fromhex("0000000000000003 01 fffffffffffffffe") + b"data"
    assert (log_format.packed_entry(entry), log_format.entry_in(9, packed)) == (packed, entry)


@pytest.mark.parametrize("clock_s", [0, log_format.EPOCH_S + 1000, 2**40])
def test_the_first_start_number_leaves_room_in_32_bits_whatever_the_clock(monkeypatch, clock_s):
    monkeypatch.setattr("time.time", lambda: clock_s)
    first = log_format.next_start(None)
    assert 1 <= first <= 2**32 - 2**24
    assert log_format.next_start(first) == first + 1
