"""`benchmarks outages` counts the locks that a long outage costs coord, ZooKeeper and etcd."""

from concurrent.futures import ThreadPoolExecutor

import pytest

from benchmarks import outages
from tests.support.commands import run_python

pytestmark = pytest.mark.release

BEYOND_THE_TIMEOUT = """
import sys
from benchmarks import outages
outages.ROWS["drop"] = outages.ROWS["drop"]._replace(seconds=16)
outages.SPREAD_S = outages.SETTLE_S = outages.AFTERMATH_S = 0
print(outages.main(["--rows", "drop", "--holders", "1", "--systems", sys.argv[1]]))
"""


@pytest.mark.zookeeper
def test_a_long_outage_costs_each_system_its_lock_and_only_coords_loss_gives_status_1():
    systems = ["ping", "zookeeper", "etcd"]
    if reason := outages.missing(systems):
        pytest.skip(reason)
    with ThreadPoolExecutor() as threads:
        outputs = threads.map(lambda each: run_python("-c", BEYOND_THE_TIMEOUT, each), systems)
    assert [each.split()[-5:] for each in outputs] == [
        # the system, holders, lost locks, suspended holders, the status
        ["ping", "1", "1", "0", "1"],
        ["zookeeper", "1", "1", "1", "0"],
        ["etcd", "1", "1", "0", "0"],
    ]
