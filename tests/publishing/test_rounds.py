"""A few rounds of `tests.publishing.rounds`, and a broken variant for each of their checks."""

import pytest
import trio

from coord.programs.publishing import edits
from coord.programs.publishing.following import FolderFollower
from coord.programs.publishing.reverts import subtree_revert
from tests.publishing.rounds import WrongError, play


@pytest.mark.parametrize("seed", [1, 2, 3, 4])
def test_releases_arrive_whole_and_statuses_are_true_under_random_faults(tmp_path, seed):
    assert len(play(seed, tmp_path, steps=4).steps) == 4


def failed_check(seed, folder, words=()):
    with pytest.raises(WrongError) as wrong:
        play(seed, folder, words=words)
    return wrong.value.args[0]


def test_the_rounds_notice_the_mixture_of_a_release_in_parts(tmp_path):
    assert failed_check(7, tmp_path, ["--in-parts"]) == "mixture"


def test_the_rounds_notice_a_command_that_takes_a_lost_reply_for_a_failure(tmp_path, monkeypatch):
    async def never(*_arguments):
        return False

    monkeypatch.setattr(edits, "_was_applied", never)
    assert failed_check(0, tmp_path) == "status"


def test_the_rounds_notice_a_revert_that_undoes_a_revert(tmp_path, monkeypatch):
    monkeypatch.setattr(subtree_revert, "require_no_revert", lambda *_: None)
    assert failed_check(8, tmp_path) == "repeat"


def test_the_rounds_notice_a_reader_that_stays_behind(tmp_path, monkeypatch):
    async def never(*_arguments):
        await trio.sleep_forever()

    monkeypatch.setattr(FolderFollower, "_next_to_take", never)
    assert failed_check(0, tmp_path) == "stale"
