"""Keeps the memory use of a command low while it reads a whole tree.

Each page that LMDB has read counts as memory of the process until the kernel reclaims it.
"""

import ctypes
import mmap
import os
from collections.abc import Iterable, Iterator
from contextlib import suppress
from pathlib import Path

from coord.server.storage.lmdb_environment import DATA
from coord.server.storage.tree import TreeStore


def unmap_pages(tree: TreeStore) -> None:
    """Unmap the pages read from a tree, which stays readable. No other thread may close it now."""
    if not hasattr(mmap, "MADV_DONTNEED"):
        return
    file = b" " + os.fsencode((tree.file.environment.path / DATA).resolve())
    with suppress(OSError):  # without /proc, the kernel reclaims the pages when it needs them
        for line in Path("/proc/self/maps").read_bytes().splitlines():
            if line.endswith(file):
                start, end = (int(address, 16) for address in line.split()[0].split(b"-"))
                size = ctypes.c_size_t(end - start)
                ctypes.CDLL(None).madvise(ctypes.c_void_p(start), size, mmap.MADV_DONTNEED)


def unmapping[Item](tree: TreeStore, items: Iterable[Item], every: int) -> Iterator[Item]:
    """Yield items that are read from a tree, and release its pages once in `every` items."""
    for count, item in enumerate(items):
        if count % every == 0:
            unmap_pages(tree)
        yield item
