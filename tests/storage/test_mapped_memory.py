"""`unmapping` releases the mapped pages of a tree's file while a command reads that tree."""

from pathlib import Path

import pytest

from coord.server.storage.mapped_memory import unmapping
from tests.storage.samples import fill, flush_all

SMAPS = Path("/proc/self/smaps")


def resident_kib(tree):
    maps = SMAPS.read_text().split(f"{tree.file.environment.path.resolve()}/data.mdb\n")[1:]
    return sum(int(each.partition("Rss:")[2].split()[0]) for each in maps)


@pytest.mark.skipif(not SMAPS.exists(), reason="needs /proc")
def test_pages_are_released_again_and_again(open_tree):
    tree, released = open_tree(), []
    fill(tree, 10)
    flush_all(tree, 1)
    for number in unmapping(tree, range(5), every=2):
        released.append(resident_kib(tree) == 0)
        tree.get(b"/not cached %d" % number)
    assert released == [True, False, True, False, True]
