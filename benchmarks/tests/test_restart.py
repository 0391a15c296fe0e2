"""A restarted replica with many znodes serves before it has read them all, in little memory.

This is a small, untimed version of `python -m benchmarks restart`, which uses a million znodes.
"""

from mmap import PROT_READ, mmap

from benchmarks.bulk_znodes import write_znodes
from benchmarks.restart import looked_at, restart, tree_file
from coord.server.storage.lmdb_pages import meta_pages
from coord.server.storage.tree import CHECKED_BYTES_MAX
from tests.support.processes import wait_for
from tests.support.servers import CoordEnsemble

ZNODES = 40_000
SHARE_MAX = 0.5
"""The largest share of the tree's file that may be resident at the first read.

An idle machine shows up to a fifth, because the background scan of the rest has begun.
"""
ATTEMPTS = 5
"""The restarts to try, because a stall of the machine can delay the first read too much."""
ANONYMOUS_MB_MAX = 100


def flushed_bytes(file):
    """Return how many bytes of a tree's LMDB file its latest committed state spans."""
    with file.open("rb") as opened, mmap(opened.fileno(), 0, prot=PROT_READ) as data:
        newest = meta_pages(data)[1]
    return (newest.last_page + 1) * newest.free.page_bytes


def test_a_restart_serves_without_reading_the_tree(tmp_path):
    with CoordEnsemble(tmp_path, 1) as ensemble:
        write_znodes(ensemble, 1, ZNODES)
        wait_for(
            lambda: flushed_bytes(tree_file(ensemble, 1)) > CHECKED_BYTES_MAX,
            "a tree that is too large to be looked through at the start",
        )
        shares = []
        for _ in range(ATTEMPTS):
            result = restart(ensemble, ZNODES, reading_s=0.5)
            assert max(result.fresh_mb, result.used_mb) < ANONYMOUS_MB_MAX
            assert looked_at(ensemble) > 0  # else the measurement shows nothing
            shares.append(result.looked_at)
            if result.looked_at < SHARE_MAX:
                break
    assert min(shares) < SHARE_MAX, shares
