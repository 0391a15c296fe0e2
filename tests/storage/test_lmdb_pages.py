"""Specific damage to the pages of the log's LMDB file. `test_bit_flips` has random damage."""

import pytest

from coord.core.consensus.log import HardState, position_after
from coord.server.storage import recovery
from coord.server.storage.errors import DamagedLog
from coord.server.storage.log_file import FLUSHED, FlushMark
from tests.storage.samples import history, persist

PAGE = 4096
NUMBER_AT = 16 + 24 + 2 * 48 + 8
"""The offset of the transaction's number in each of LMDB's two meta pages."""


@pytest.fixture
def file(open_log, tmp_path):
    """The path of a log's LMDB file with ten entries, each written in its own transaction."""
    log = open_log()
    for entry in history(10):
        log.write([persist(entry, hard=HardState(1, 1, entry.index - 1, 0, position_after(entry)))])
    log.close()
    return tmp_path / "log" / "data.mdb"


def numbers(data):
    return [int.from_bytes(data[place + NUMBER_AT :][:8], "little") for place in (0, PAGE)]


def renumber(file, which, change):
    """Add `change` to the transaction number in one of LMDB's two meta pages, as bit flips do.

    `which` is `max` for the newer meta page, or `min` for the older one.
    """
    data = bytearray(file.read_bytes())
    number = which(numbers(data))
    at = numbers(data).index(number) * PAGE + NUMBER_AT
    data[at : at + 8] = (number + change).to_bytes(8, "little")
    file.write_bytes(data)


@pytest.mark.parametrize(("which", "change"), [(max, -2), (min, 2)])
def test_the_older_state_is_not_taken_for_the_newest(file, open_log, which, change):
    renumber(file, which, change)
    assert open_log().last_index == 10


def test_without_the_number_of_the_last_flush_such_a_state_is_damage(file):
    """Without `log/flushed`, an invalid newest transaction is damage, not a torn write.

    That file records the last flushed write. The first release did not have it, and flushed each
    transaction twice, so none could be torn.
    """
    (file.parent / FLUSHED).unlink()
    renumber(file, min, 2)
    with pytest.raises(DamagedLog, match="pages of another transaction"):
        recovery.open_log(file.parent)


def test_an_older_version_of_a_page_is_not_taken_for_the_present_one(file):
    """A root pointer that leads to an old leaf of entries must be detected as damage.

    Each write has made a new leaf. The old leaves are free pages, which still look intact.
    """
    data = bytearray(file.read_bytes())
    found = 0
    for name_at in range(len(data)):
        if data[name_at : name_at + 7] == b"entries":
            root_at = name_at + 7 + 40
            present = int.from_bytes(data[root_at : root_at + 8], "little")
            for older in range(2, len(data) // PAGE):
                if older != present and data[older * PAGE + 10] == 2:
                    spoilt = bytearray(data)
                    spoilt[root_at : root_at + 8] = older.to_bytes(8, "little")
                    file.write_bytes(spoilt)
                    found += was_found(file)
    assert found > 5


def was_found(file):
    """Return whether opening the log raises DamagedLog.

    If it does not, the changed page was unused, and the log must still have its ten entries.
    """
    try:
        log = recovery.open_log(file.parent)
    except DamagedLog:
        return True
    assert log.read(1, log.last_index, 1 << 20) == history(10)
    log.close()
    return False


@pytest.mark.parametrize("name", [b"birth", b"hard", b"start"])
def test_a_renamed_record_is_not_taken_for_a_missing_one(file, name):
    file.write_bytes(file.read_bytes().replace(name, name[:-1] + b"\xff"))
    with pytest.raises(DamagedLog, match=r"has a wrong checksum|out of order"):
        recovery.open_log(file.parent)


def test_entries_that_are_not_in_a_row_are_a_damaged_log(file):
    data = file.read_bytes()
    size = b"\x08\x00"  # the key's length, which precedes the key
    renamed = data.replace(size + (10).to_bytes(8, "big"), size + (42).to_bytes(8, "big"))
    file.write_bytes(renamed)
    with pytest.raises(DamagedLog, match="holds 10 entries;"):
        recovery.open_log(file.parent)


def test_a_page_that_is_neither_used_nor_free_is_damage(file):
    data = bytearray(file.read_bytes())
    last_page_at = numbers(data).index(max(numbers(data))) * PAGE + NUMBER_AT - 8
    data[last_page_at] += 1
    file.write_bytes(data + bytes(PAGE))
    with pytest.raises(DamagedLog, match="neither in use nor listed as free"):
        recovery.open_log(file.parent)


@pytest.mark.parametrize("field", [16 + 24 + 6, 16 + 24 + 32, 16 + 24 + 48 + 6, 16 + 24 + 48 + 8])
@pytest.mark.parametrize("change", [1, 64])
def test_a_wrong_depth_or_count_in_the_newest_meta_page_is_damage(file, field, change):
    data = bytearray(file.read_bytes())
    data[numbers(data).index(max(numbers(data))) * PAGE + field] ^= change
    file.write_bytes(data)
    with pytest.raises(DamagedLog):
        recovery.open_log(file.parent)


def test_a_file_without_its_second_meta_page_is_damage(file):
    file.write_bytes(file.read_bytes()[: PAGE + 100])
    with pytest.raises(DamagedLog, match="cut off"):
        recovery.open_log(file.parent)


def test_an_unproved_transaction_whose_entries_are_not_in_a_row_is_torn(file, open_log):
    mark = FlushMark(file.parent)
    mark.write(min(numbers(file.read_bytes())))
    mark.close()
    size = b"\x08\x00"  # the key's length, which precedes the key
    file.write_bytes(file.read_bytes().replace(size + (10).to_bytes(8), size + (42).to_bytes(8)))
    assert open_log().last_index == 9
