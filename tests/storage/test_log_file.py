"""The flush mark and the transaction numbers of the log's file, when they are damaged.

The *flush mark* is the file `log/flushed`, which records the log's last flushed write.
"""

from contextlib import closing

import pytest

from coord.core.consensus.log import HardState
from coord.server.storage import write_ahead
from coord.server.storage.errors import DamagedLog
from coord.server.storage.lmdb_pages import NUMBER_AT, meta_pages
from coord.server.storage.log_file import FLUSHED, FlushMark, read_mark
from tests.storage.power_cuts import AHEAD_BYTES, PAGE, ending_with, lagging_mark
from tests.storage.samples import history, persist


@pytest.fixture(autouse=True)
def small_file(monkeypatch):
    monkeypatch.setattr(write_ahead, "FILE_BYTES", AHEAD_BYTES)


def test_a_last_entry_that_is_not_the_one_in_the_hard_state_is_torn(open_log, tmp_path):
    log, [entry], [other] = open_log(), history(1), history(1, epoch=2)
    with lagging_mark(log, tmp_path):
        log.write([persist(entry, hard=ending_with(other).hard)])
    assert open_log().hard == HardState()


def test_a_late_write_does_not_take_the_mark_back(tmp_path):
    with closing(FlushMark(tmp_path)) as mark:
        mark.write_durably(8)
        mark.write(7, 200)
    assert read_mark(tmp_path) == (8, 0)


def test_a_damaged_mark_costs_nothing(open_log, tmp_path):
    log = open_log()
    log.write([ending_with(*history(2))])
    (tmp_path / "log" / FLUSHED).write_bytes(b"rotten bytes")
    assert open_log().last_index == 2


@pytest.mark.parametrize("writes", [1, 2])
@pytest.mark.parametrize("page", [0, 1])
@pytest.mark.parametrize("bit", [0, 1, 2, 3, 4, 40])
def test_a_flipped_bit_in_a_transactions_number_never_loses_it(
    open_log, tmp_path, writes, page, bit
):
    log, file = open_log(), tmp_path / "log" / "data.mdb"
    for entry in history(writes):
        log.write([ending_with(entry)])
    log.close()
    data = bytearray(file.read_bytes())
    data[page * PAGE + NUMBER_AT + bit // 8] ^= 1 << bit % 8
    file.write_bytes(data)
    try:
        assert open_log().last_index == writes
    except DamagedLog:
        assert bit == 0, "only a number of the wrong parity cannot be corrected"


def test_a_flushed_transaction_with_a_raised_number_and_damage_is_not_torn(open_log, tmp_path):
    log, file = open_log(), tmp_path / "log" / "data.mdb"
    log.write([ending_with(*history(1))])
    log.close()
    data = bytearray(file.read_bytes())
    newest = meta_pages(data)[1]
    data[(newest.number & 1) * PAGE + NUMBER_AT + 1] ^= 1
    data[newest.main.root * PAGE] ^= 1
    file.write_bytes(data)
    with pytest.raises(DamagedLog, match=r"transaction \d+ is lost"):
        open_log()
