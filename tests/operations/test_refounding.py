"""The state that a restore carries over into a new ensemble."""

import pytest

from coord.core.consensus.configuration import Configuration
from coord.core.operations.machine import StateMachine
from coord.core.operations.refounding import STAYS_AHEAD, ZXIDS_APART, refound
from coord.core.state.dict_store import DictStore
from coord.core.state.tree import DataTree
from tests.operations.server import TIME_MS, configuration
from tests.operations.slicing import LIMITS, QUOTA, STATS, owning
from tests.state.trees import check

TIME_US = TIME_MS * 1000


def test_a_restore_finishes_pending_sweeps_and_counts():
    shell = owning(25)
    shell.entry(f"create /a/p{n}" for n in range(25))
    shell.run(f"create {QUOTA}; create {LIMITS}; create {STATS}; close")
    refound(shell.store, Configuration.decode(configuration()), TIME_US, print)
    shell.restart()
    assert shell.run(f"get {STATS}") == "count=26,bytes=26"
    assert not shell.machine.ending
    assert shell.machine.counting() is None
    check(DataTree(shell.store))


def test_origins_count_from_1_again_after_a_restore():
    shell = owning(3)
    refound(shell.store, Configuration.decode(configuration()), TIME_US, print)
    shell.restart()
    shell.server.n = 0
    assert shell.run("2: create /b") == "/b"


@pytest.mark.parametrize("time_us", [5, 2**53 + 1])
def test_each_restore_makes_the_zxid_jump_though_the_clock_is_unusable(time_us):
    store, founding = owning(9).store, Configuration.decode(configuration())
    warnings = []
    zxids = [refound(store, founding, time_us, warnings.append) for _ in range(2)]
    assert [zxid // ZXIDS_APART for zxid in zxids] == [1, 2]
    assert ["zxids jump from" in each for each in warnings] == [True, True]


@pytest.mark.parametrize(
    ("time_us", "said"),
    [
        (TIME_US + 60_000_123, []),
        (TIME_US - 60_000_000, ["is 60.000 s before the last write of this state"]),
    ],
)
def test_zxids_go_on_from_the_time_of_day_with_a_warning_if_that_seems_early(time_us, said):
    store, founding = DictStore(), Configuration.decode(configuration())
    StateMachine(store).configure(configuration(), TIME_MS)
    warnings = []
    assert refound(store, founding, time_us, warnings.append) == time_us + 1
    assert len(warnings) == len(said)
    assert all(words in warnings[0] for words in said)


DAY_US = 86_400_000_000


@pytest.mark.parametrize("lead_us", [DAY_US // 24, 2 * DAY_US, 30 * DAY_US, 5000 * DAY_US])
def test_each_restore_of_a_state_that_is_ahead_of_the_clock_gives_higher_tokens(lead_us):
    """ZooKeeper's zxids are ahead after an export, or after very many elections."""
    zxids = [TIME_US + lead_us]
    for later_us in (-(10**6), 10**6, 60 * 10**6, 3 * DAY_US, 40 * DAY_US):
        store, warnings = DictStore(), []
        StateMachine(store).configure(configuration(), TIME_MS)
        tree = DataTree(store)
        tree.zxid = zxids[0]
        tree.save()
        founding = Configuration.decode(configuration())
        zxid = refound(store, founding, TIME_US + later_us, warnings.append)
        assert (zxid > zxids[-1] + 10**6, warnings[0]) == (True, STAYS_AHEAD)
        zxids.append(zxid)
