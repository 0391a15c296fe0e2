"""What a check and a restore do with damaged or missing files of `coord backup --follow`.

The tests flip bits, zero sectors, cut off or remove files, and interrupt the removal of old files.
"""

import os
import random
import sys
from functools import partial

import pytest
from click.testing import CliRunner

from coord.cli.data.backup import backup
from coord.server.backups.followed_backup import backups_in
from coord.server.backups.followed_files import MAGIC, SECTOR_BYTES
from tests.backups.followed import Followed
from tests.backups.followed_folders import flip, flipped, kept

__all__ = ["kept"]

IS_EXHAUSTIVE = bool(os.environ.get("COORD_EVERY_BIT"))
"""Whether to flip every bit and cut at every byte, which takes minutes, instead of a sample."""


@pytest.fixture(params=["with receipts", "as the second release wrote it"])
def either(kept, request):
    if request.param != "with receipts":
        kept.without_receipts()
    return kept


def some(places, count):
    return places if IS_EXHAUSTIVE else random.Random(1).sample(places, min(count, len(places)))


def test_no_flipped_bit_silently_shortens_a_restore(either):
    whole = either.check().stdout
    for path in sorted(either.folder.iterdir()):
        data = path.read_bytes()
        for bit in some(range(8 * len(data)), 6):
            path.write_bytes(flipped(data, bit))
            checked = either.check()
            assert path.name in checked.stderr, (path.name, bit)
            assert checked.exit_code == 1 or checked.stdout == whole, (path.name, bit)
            value, said = either.restore(*[(), ("--at", either.time)][bit % 2])
            assert value == 9 or (value is None and path.name in said), (path.name, bit)
        path.write_bytes(data)


def test_a_damaged_length_or_last_record_is_not_taken_for_a_torn_end(either):
    log, last = either.logs[-1], either.ends[8]
    data = log.read_bytes()
    for byte in (last, last + 1, last + 3, last + 4, last + 38, len(data) - 1):
        log.write_bytes(flipped(data, 8 * byte))
        checked = either.check()
        assert checked.exit_code == 1
        assert f"{log} is damaged at byte {last}. The last good moment" in checked.stderr
    value, said = either.restore("--at", either.time)
    assert value is None
    assert f"--zxid 0x{either.zxid - 1:x}" in said
    assert either.restore("--zxid", str(either.zxid - 1))[0] == 8


def test_a_torn_end_is_accepted_wherever_it_is(either):
    log = either.logs[-1]
    data = log.read_bytes()
    for size in some(range(len(MAGIC), len(data)), 12):
        log.write_bytes(data[:size])
        assert either.check().exit_code == 0
        value, said = either.restore("--at", either.time)
        assert value == max([5, *(each for each in range(6, 10) if either.ends[each] <= size)])
        assert "later writes are not restored" in said


@pytest.mark.parametrize("middle", [0, 1])
def test_a_log_in_the_middle_is_missed_when_it_is_cut_off_emptied_or_gone(either, middle):
    log = either.logs[middle]
    data = log.read_bytes()
    for size in [*some(range(len(data)), 4), 0, len(MAGIC), either.ends[1], None]:
        log.unlink() if size is None else log.write_bytes(data[:size])
        checked = either.check()
        assert checked.exit_code == 1, size
        assert "The last good moment" in checked.stderr
    assert either.restore()[0] == (None if middle else 9)


@pytest.mark.parametrize("is_gone", [True, False])
def test_the_newest_log_is_missed_when_it_is_gone_or_emptied(kept, is_gone):
    log = kept.logs[-1]
    log.unlink() if is_gone else log.write_bytes(b"")
    assert kept.check().exit_code == 1
    value, said = kept.restore()
    assert value is None
    assert f"{log} is {'missing' if is_gone else 'cut off'}" in said


def test_the_log_of_the_newest_backup_is_missed_without_a_receipt(kept):
    kept.without_receipts()
    for log in kept.logs[1:]:
        log.unlink()
    assert (kept.check().exit_code, kept.restore()[0]) == (1, None)


def test_zeroed_sectors_are_damage_even_at_the_end_and_where_a_record_begins(tmp_path):
    followed = Followed(tmp_path)
    followed.replica.run("create /a 0")
    followed.back_up()
    followed.writer.go_on_after_newest()
    followed.replica.run("set /a x")
    followed.add_log()
    log = max(followed.writer.folder.glob("*.log"))
    size = log.stat().st_size
    for length in (SECTOR_BYTES - 2 * size + len(MAGIC) + 1, 700):
        followed.replica.run(f"set /a {'x' * length}")
        followed.add_log()
        assert log.stat().st_size == SECTOR_BYTES or length == 700
    followed.writer.close()
    followed.replica.storage.close()
    data = log.read_bytes()
    for start in range(0, len(data), SECTOR_BYTES):
        for end in (min(start + SECTOR_BYTES, len(data)), len(data)):
            log.write_bytes(data[:start] + bytes(end - start) + data[end:])
            assert CliRunner().invoke(backup, ["check", str(log.parent)]).exit_code == 1


def test_the_backup_before_a_damaged_one_takes_its_place(either):
    flip(either.backups[1], either.backups[1].stat().st_size - 50)
    value, said = either.restore()
    assert value == 9
    assert f"{either.backups[1]} is not an intact backup" in said
    assert either.check().exit_code == 1


@pytest.mark.parametrize("byte", [30, -50, None])
def test_no_older_backup_takes_the_place_of_one_that_has_more_than_the_logs(kept, byte):
    newest = kept.backups[1]
    for log in kept.logs:
        log.write_bytes(MAGIC)
    for receipt in kept.folder.glob("*.log.*"):
        receipt.unlink()
    newest.unlink() if byte is None else flip(newest, byte % newest.stat().st_size)
    value, said = kept.restore()
    assert (value, kept.check().exit_code) == (None, 1)
    assert str(newest) in said


def states_while(work, folder):
    """Call `work`; return the states that `folder` goes through, each as {file name: bytes}.

    The folder is read each time that a built-in function, such as `os.unlink`, returns.
    """
    states = [{}]

    def look(*_event):
        now = {path.name: path.read_bytes() for path in folder.iterdir()}
        states.extend([now] * (now != states[-1]))

    sys.setprofile(lambda _frame, event, _function: event == "c_return" and look())
    try:
        work()
    finally:
        sys.setprofile(None)
    return states[1:]


@pytest.mark.parametrize("removal", ["the oldest backups", "what lies between two gaps"])
def test_a_follower_that_is_killed_while_it_removes_files_leaves_a_whole_folder(tmp_path, removal):
    followed = Followed(tmp_path)
    backup_writer = followed.writer
    for name in "abc":
        followed.replica.run(f"create /{name} 0")
        followed.back_up()
        backup_writer.go_on_after_newest()
        for value in (1, 2):
            followed.replica.run(f"set /{name} {value}")
            followed.add_log()
            backup_writer.go_on_at(backup_writer.position)
    keep, drop = (
        partial(backup_writer.keep, 1),
        partial(backup_writer.drop, backups_in(backup_writer.folder)[1].number),
    )
    states = states_while(keep if "oldest" in removal else drop, backup_writer.folder)
    backup_writer.close()
    followed.replica.storage.close()
    assert len(states) > 8
    for number, state in enumerate(states):
        (left := tmp_path / str(number)).mkdir()
        for name, data in state.items():
            (left / name).write_bytes(data)
        checked = CliRunner().invoke(backup, ["check", str(left)])
        assert (checked.exit_code, checked.stderr) == (0, ""), sorted(state)
