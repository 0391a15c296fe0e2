"""When a replica's periodic jobs (chores) run, while it is busy and while it is idle."""

import pytest

from coord.server.driver.chores import Chores, OneAtATime
from tests.driver.disk.checkpoints import HeldJobs


def times_done(wait_s, is_idle):
    """Return the times, in ms, at which a periodic job runs during 5 s of rounds 100 ms apart."""
    done = []
    chores = Chores(lambda: done.append(now_ms) or wait_s, lambda: 0.1)
    for now_ms in range(0, 5000, 100):
        chores.do(now_ms, is_idle=is_idle(now_ms))
    return done


@pytest.mark.parametrize(
    ("wait_s", "busy_ms", "idle_ms"), [(0.05, 100, 800), (1.0, 1000, 4000), (4.5, 4500, 4500)]
)
def test_an_idle_replica_stretches_short_waits_up_to_four_seconds(wait_s, busy_ms, idle_ms):
    assert times_done(wait_s, lambda _now_ms: False) == list(range(0, 5000, busy_ms))
    assert times_done(wait_s, lambda _now_ms: True) == list(range(0, 5000, idle_ms))


def test_a_chore_that_was_put_off_is_done_in_the_first_round_with_work():
    assert times_done(0.25, lambda now_ms: now_ms != 700)[:2] == [0, 700]


def test_the_jobs_of_a_chore_do_not_pile_up_behind_a_stalled_disk():
    thread, results = HeldJobs(), []
    jobs = OneAtATime(thread.submit)
    for _ in range(2):
        jobs.submit(lambda: "first", results.append)
        jobs.submit(lambda: "second", results.append)
        thread.run()
    assert results == ["first", "first"]
