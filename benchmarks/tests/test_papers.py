"""`benchmarks papers`: the message delays of colliding writes, and tolerated slow followers."""

import pytest

from benchmarks.papers import main
from benchmarks.papers.fast_path import meet


def test_the_leader_decides_a_collision_and_tells_the_voters() -> None:
    """A write takes 2 message delays on the fast path, and 4 if the votes are split.

    The leader sees the collision after two delays. It sends both writes to the voters in the third,
    and the voters report that they have stored them in the fourth.
    """
    assert set(meet(5, "simple L=3 R=3 F=4", races=10)) == {(2, 2), (4, 4)}


def test_as_many_followers_may_be_slow_as_the_replication_quorum_leaves(
    capsys: pytest.CaptureFixture[str],
) -> None:
    """With N voters and replication quorum R, the paper and coord tolerate N - R slow followers."""
    assert main(["B4"]) == 0
    _, _, *rows, _, _ = capsys.readouterr().out.splitlines()
    assert [row.split()[-2:] for row in rows] == [["4", "4"], ["5", "5"], ["8", "8"]]
