"""A log with a damaged entry: what a start shows, and how appends, truncations and trims act."""

from contextlib import closing

import pytest

from coord.core.consensus.log import HardState, LogPosition, position_after
from coord.server.backups.catch_up import write_checkpoint
from coord.server.storage.errors import DamagedEntry
from coord.server.storage.log_file import LogFile
from coord.server.storage.storage import Storage
from tests.storage.samples import history, persist, plant, spoil

ENTRIES = history(10)


@pytest.fixture
def path(tmp_path):
    """A data folder with ten entries, eight of them committed, and a checkpoint at entry 4."""
    storage = Storage.open(tmp_path / "data", 1)
    plant(storage.tree)
    storage.log.write([persist(*ENTRIES, hard=HardState(1, 1, 8, 0, position_after(ENTRIES[9])))])
    write_checkpoint(storage.tree, position_after(ENTRIES[3]), b"members")
    storage.close()
    return tmp_path / "data"


def test_the_log_is_shown_up_to_the_damage_and_says_where_it_ended(path, start):
    spoil(path, 7)
    for _ in range(2):
        storage = start(may_lack_tree=True)
        assert storage.log.last_index == 6
        assert storage.log.hard.reach == position_after(ENTRIES[9])
        assert len(storage.warnings) == 1
        assert "entry 7 of the log is damaged" in storage.warnings[0]
    with pytest.raises(DamagedEntry, match="entry 7"):
        start()  # as the only voter, which no peer can repair


def test_entries_behind_the_damage_stay_until_others_replace_them(path, start):
    spoil(path, 7)
    storage = start(may_lack_tree=True)
    storage.log.write([persist(hard=HardState(2, 1, 8, 0, position_after(ENTRIES[9])))])
    storage.close()
    spoil(path, 7)  # flips the bit back
    assert start(may_lack_tree=True).log.read(5, 10, 1 << 20) == ENTRIES[4:]


def test_entries_that_arrive_again_replace_all_behind_them(path, start):
    spoil(path, 7)
    storage = start(may_lack_tree=True)
    storage.log.write([persist(*ENTRIES[6:9])])
    storage = start(may_lack_tree=True)
    assert (storage.log.last_index, storage.log.read(1, 9, 1 << 20)) == (9, ENTRIES[:9])
    assert storage.log.hard.reach.index == 10, "the last one is still missing"
    assert storage.damaged_index == 10


def test_a_truncation_removes_damaged_entries_too(path, start):
    """Truncating the log also removes a damaged entry after the cut, even if nothing is appended.

    Such a truncation happens, for example, when fast-path votes are dropped.
    """
    spoil(path, 10)
    hard = HardState(1, 1, 8, 0, position_after(ENTRIES[7]))
    start(may_lack_tree=True).log.write([persist(hard=hard, truncate_after=8)])
    storage = start(may_lack_tree=True)
    assert storage.log.last_index == 8
    assert storage.warnings == []


def test_damage_that_the_tree_covers_is_dropped_with_all_before_it(path, start):
    spoil(path, 2)
    storage = start(may_lack_tree=True)
    assert storage.log.base.index == 0, "what is below the tree is not read at a start"
    storage = start(may_lack_tree=True, suspects_log=True)
    assert storage.log.base == position_after(ENTRIES[3])
    assert storage.log.configuration == b"members"
    assert storage.log.read(5, 10, 1 << 20) == ENTRIES[4:]
    assert "restarts after entry 4" in storage.warnings[0]


def test_a_log_is_trimmed_past_damage_that_the_tree_covers(path, start, monkeypatch):
    monkeypatch.setattr("coord.server.storage.log.TRIM_MAX", 2)
    spoil(path, 2)
    log = start(may_lack_tree=True).log
    log.write([], trim_to=3)
    assert log.base == position_after(ENTRIES[2])


def test_the_entry_at_the_trees_index_is_always_read(path, start):
    spoil(path, 4)
    assert start(may_lack_tree=True).log.base == position_after(ENTRIES[3])


def test_another_end_of_the_same_length_is_not_taken_for_the_one_that_was_stored(path, start):
    other = history(10, epoch=2)
    storage = start(may_lack_tree=True)
    storage.log.write([persist(hard=HardState(2, 2, 4, 0, position_after(other[9])))])
    assert start(may_lack_tree=True).log.last_index == 4


@pytest.mark.parametrize(("flipped", "intact"), [(0, 3), (1, 2)])
def test_a_last_entry_that_is_not_the_recorded_one_is_damaged(open_log, tmp_path, flipped, intact):
    entries = history(3)
    reach = LogPosition(3, entries[2].epoch, entries[2].chain ^ flipped)
    open_log().write([persist(*entries, hard=HardState(1, 1, 0, 0, reach))])
    with closing(LogFile(tmp_path / "log" / "data.mdb")) as file:
        assert file.extent(file.states()[1]) == (intact, 3)


def test_without_a_tree_a_trimmed_log_is_checked_from_its_base(path, start):
    storage = start()
    storage.log.write([], trim_to=3, configuration=b"members")
    storage.distrust_tree("it is wrong")
    storage = start(may_lack_tree=True)
    assert (storage.damaged_index, storage.log.last_index) == (None, 10)


def test_a_log_that_ends_before_its_commit_index_lacks_entries(start):
    start().log.write([persist(*ENTRIES[:2], hard=HardState(1, 1, 3))])
    assert start(may_lack_entries=True).damaged_index == 3


def test_a_trim_never_makes_a_damaged_entry_the_base_of_the_log(path, start):
    spoil(path, 2)
    log = start(may_lack_tree=True).log
    log.write([], trim_to=2)
    assert log.base.index == 0
    assert start(may_lack_tree=True).log.read(3, 10, 1 << 20) == ENTRIES[2:]
