"""Five kinds of client contend for one lock, while processes fail and server clocks jump.

`python -m tests.ensemble.mixed_exclusion` tries every fault with every kind of client.
"""

import pytest

from tests.ensemble.exclusion import Overlap
from tests.ensemble.mixed_exclusion import KINDS, clock_error_s, mixed_contest
from tests.ensemble.support.c_compiler import needs_compiler
from tests.support.commands import coord_after
from tests.support.other_clients import require_curator

pytestmark = needs_compiler

BROKEN_GATEWAYS = {
    "promises too much time": "reserving.MARGIN = -9",
    "jumps the queue": "async def nobody(*_): return ''\nreserving.Reservations._blocker = nobody",
}


def test_holders_of_all_kinds_exclude_each_other(tmp_path):
    require_curator()
    with mixed_contest(tmp_path, 3) as contest:
        contest.inject_fault("pause", "the holder", "http")
        contest.inject_fault("kill", "the holder", "reserve")
        contest.inject_fault("kill", "a gateway", "http")
        contest.inject_fault("pause", "a gateway", "kazoo")
        contest.inject_fault("kill", "the leader", "http")
        contest.inject_fault("pause", "the leader", "curator")
        assert set(contest.verify()) == set(KINDS)
        assert clock_error_s(contest.ensemble) > 3600


@pytest.mark.parametrize("fault", BROKEN_GATEWAYS)
def test_the_mutual_exclusion_check_detects_a_bug_planted_in_the_gateway(tmp_path, fault):
    setup = f"from coord.client._locks.queue import reserving\n{BROKEN_GATEWAYS[fault]}"
    with mixed_contest(tmp_path, 2, kinds=("http", "lock"), coord=coord_after(setup)) as contest:

        def provoke():
            # Retry: on a busy machine, the holder may release the lock before it is paused.
            for _ in range(5):
                contest.inject_fault("pause", "the holder", "http" if "time" in fault else "lock")
                contest.verify()

        with pytest.raises(Overlap):
            provoke()
