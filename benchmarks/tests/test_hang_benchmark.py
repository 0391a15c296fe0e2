"""The benchmark of a hung leader reports the longest write at the leader and at a follower."""

import pytest

from tests.support.commands import run_python

pytestmark = pytest.mark.release


def test_the_writer_at_the_hung_leader_waits_until_it_has_left_that_server():
    output = run_python("-m", "benchmarks", "hang", "--servers", "coord", "--rounds", "1")
    at_leader, at_follower, longest = map(float, output.split()[-3:])
    assert at_leader > 2
    assert at_follower > 0.5
    assert longest == max(at_leader, at_follower)
