"""The state that a restore carries over into a new ensemble."""

from coord.consensus.configuration import Configuration
from coord.operations.refounding import ZXIDS_APART, refound
from coord.state.tree import DataTree
from tests.operations.server import TIME_MS, configuration
from tests.operations.slicing import LIMITS, QUOTA, STATS, owning
from tests.state.trees import check


def test_a_restore_finishes_pending_sweeps_and_counts():
    shell = owning(25)
    shell.entry(f"create /a/p{n}" for n in range(25))
    shell.run(f"create {QUOTA}; create {LIMITS}; create {STATS}; close")
    refound(shell.store, Configuration.decode(configuration()), TIME_MS)
    shell.restart()
    assert shell.run(f"get {STATS}") == "count=26,bytes=26"
    assert not shell.machine.ending
    assert shell.machine.counting() is None
    check(DataTree(shell.store))


def test_origins_count_from_1_again_after_a_restore():
    shell = owning(3)
    refound(shell.store, Configuration.decode(configuration()), TIME_MS)
    shell.restart()
    shell.server.n = 0
    assert shell.run("2: create /b") == "/b"


def test_each_restore_makes_the_zxid_jump():
    store, founding = owning(0).store, Configuration.decode(configuration())
    assert [refound(store, founding, TIME_MS) // ZXIDS_APART for _ in range(2)] == [1, 2]
