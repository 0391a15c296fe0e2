"""A restart with many znodes serves soon, in little memory.

A part of what `python -m benchmarks restart` shows with a million, and with a clock.
"""

from mmap import PROT_READ, mmap

from benchmarks.bulk_znodes import write_znodes
from benchmarks.restart import looked_at, restart, tree_file
from coord.storage.lmdb_pages import meta_pages
from coord.storage.tree import CHECKED_BYTES_MAX
from tests.support.processes import wait_for
from tests.support.servers import CoordEnsemble

ZNODES = 40_000
SHARE_MAX = 0.5
"""Of the tree's file. Up to a fifth on an idle machine: the look at the rest has begun."""
ATTEMPTS = 5
"""A machine that stands still just then lets the first read come too late to tell anything."""
ANONYMOUS_MB_MAX = 100


def flushed_bytes(file):
    """How much of a tree's file its newest state reaches over."""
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
            assert looked_at(ensemble) > 0  # else it could not be told
            shares.append(result.looked_at)
            if result.looked_at < SHARE_MAX:
                break
    assert min(shares) < SHARE_MAX, shares
