"""The pages of a tree that were read once, given back by a command that reads all of it.

LMDB maps its file, and each page that was read counts as memory of the process until the system
wants it. So a command would seem to take as much memory as the tree has bytes.
"""

import ctypes
import mmap
import os
from collections.abc import Iterable, Iterator
from contextlib import suppress
from pathlib import Path
from typing import TypeVar

from coord.storage.environment import DATA
from coord.storage.tree import TreeStore

Item = TypeVar("Item")


def release_pages(tree: TreeStore) -> None:
    """Unmap what was read of a tree, which no other thread closes meanwhile; it stays readable."""
    if not hasattr(mmap, "MADV_DONTNEED"):
        return
    file = b" " + os.fsencode((tree.file.environment.path / DATA).resolve())
    with suppress(OSError):  # without /proc the system takes the pages when it needs them
        for line in Path("/proc/self/maps").read_bytes().splitlines():
            if line.endswith(file):
                start, end = (int(address, 16) for address in line.split()[0].split(b"-"))
                size = ctypes.c_size_t(end - start)
                ctypes.CDLL(None).madvise(ctypes.c_void_p(start), size, mmap.MADV_DONTNEED)


def releasing(tree: TreeStore, items: Iterable[Item], every: int) -> Iterator[Item]:
    """Go through what is read from a tree, and release its pages after so many items."""
    for count, item in enumerate(items):
        if count % every == 0:
            release_pages(tree)
        yield item
