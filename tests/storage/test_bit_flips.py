"""A short run of `tests.storage.flips`, which damages real log and tree files at random."""

from tests.storage.flips import play


def test_damaged_files_are_detected_or_read_as_written(tmp_path):
    outcomes = play(22, 6, tmp_path)
    print(outcomes)
    assert sum(outcomes.values()) == 22
    assert set(outcomes) >= {
        "ended: DamagedLog",
        "the tree is fetched",
        "entries are fetched",
        "the log begins anew at the tree",
        "nothing was read there",
    }
