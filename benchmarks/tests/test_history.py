"""A small run of `benchmarks history`."""

from benchmarks.history import revertible
from tests.support.servers import CoordEnsemble


def test_lock_traffic_and_a_large_tree_do_not_evict_releases_from_the_history(tmp_path):
    with CoordEnsemble(tmp_path, 1, history=True, history_bytes_max=1 << 20) as small:
        assert revertible(small, locks=3000, megabytes=4, releases=3) == 3
