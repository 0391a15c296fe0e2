"""Corrupts single fields of an LMDB file's pages, and checks what the scrub then reports."""

from contextlib import closing

import pytest

from coord.server.storage.errors import DamagedTree
from coord.server.storage.lmdb_pages import NUMBER_AT, Scrub
from coord.server.storage.tree import TreeStore
from coord.server.storage.tree_file import DATABASES
from tests.storage.samples import fill, flush_all

KIND, LOWER, UPPER, POINTERS = 10, 12, 14, 16
"""The offsets of fields in the header of an LMDB page."""
FLAGS, KEY_SIZE, KEY = 4, 6, 8
"""The offsets of fields in an item (a node) of an LMDB page."""
DEPTH, BRANCHES, LEAVES, OVERFLOW, ITEMS, ROOT = 6, 8, 16, 24, 32, 40
"""The offsets of fields in LMDB's record of a B-tree."""


class TreeBytes:
    """The bytes of a tree's file, and the offsets of its parts."""

    def __init__(self, data: bytes) -> None:
        self.data = bytearray(data)
        self.page_bytes = self.number(40, 4)
        self.meta = max((0, self.page_bytes), key=lambda at: self.number(at + NUMBER_AT))
        self.free, self.main = self.meta + 40, self.meta + 88
        self.databases = self.items(self.root(self.main))
        self.journal, self.nodes, self.rows, _state = map(self.value, self.databases)
        self.branch = self.root(self.rows)
        self.children = self.items(self.branch)
        self.leaf, self.next_leaf = (self.page(self.number(at, 4)) for at in self.children[:2])
        self.first, self.second, *_, self.last = self.items(self.leaf)
        self.free_list = self.value(self.items(self.root(self.free))[0])
        [self.large] = (at for at in self.items(self.root(self.nodes)) if self.data[at + FLAGS])
        self.run = self.page(self.number(self.value(self.large)))

    def number(self, at: int, size: int = 8) -> int:
        return int.from_bytes(self.data[at : at + size], "little")

    def page(self, number: int) -> int:
        return number * self.page_bytes

    def root(self, tree: int) -> int:
        return self.page(self.number(tree + ROOT))

    def items(self, page: int) -> list[int]:
        pointers = range(page + POINTERS, page + self.number(page + LOWER, 2), 2)
        return [page + self.number(at, 2) for at in pointers]

    def value(self, item: int) -> int:
        return item + KEY + self.number(item + KEY_SIZE, 2)

    def put(self, at: int, number: int, size: int = 1) -> None:
        self.data[at : at + size] = number.to_bytes(size, "little")

    def add(self, at: int, more: int, size: int = 2) -> None:
        self.put(at, self.number(at, size) + more, size)

    def copy(self, source: int, target: int, size: int) -> None:
        self.put(target, self.number(source, size), size)

    def copy_key(self, source: int, target: int) -> None:
        self.copy(source + KEY, target + KEY, self.number(target + KEY_SIZE, 2))


@pytest.fixture(scope="module")
def whole(tmp_path_factory):
    """The bytes of an intact tree file, for the tests to corrupt.

    It has rows on several leaf pages, znodes on one, a large value, and free pages.
    """
    path = tmp_path_factory.mktemp("whole") / "tree.1"
    with closing(TreeStore.create(path)) as tree:
        fill(tree, 2000, parents=1)
        for number in range(2000):
            tree.delete(b"/parent0/node%06d" % number)
        tree.put(b"/large", bytes(40_000))
        flush_all(tree, 1)
    return (path / "data.mdb").read_bytes()


def scrub_all(data, tmp_path):
    (tmp_path / "data.mdb").write_bytes(data)
    with closing(Scrub(tmp_path / "data.mdb", DATABASES)) as scrub:
        scrub.run(float("inf"))
        return scrub.is_done


CHANGES = [
    ("is not a valid LMDB meta page", lambda f: f.add(f.meta, 2)),
    ("is not a valid LMDB meta page", lambda f: f.put(f.meta + KIND, 2)),
    ("is not a valid LMDB meta page", lambda f: f.add(f.meta + 16, 1)),  # magic
    ("is not a valid LMDB meta page", lambda f: f.add(f.meta + 20, 1)),  # version
    ("is not a valid LMDB meta page", lambda f: f.add(f.meta + 24, 1)),  # address
    ("is not a valid LMDB meta page", lambda f: f.put(f.free + FLAGS, 0)),
    ("is not a valid LMDB meta page", lambda f: f.put(f.main + FLAGS, 8)),
    ("page 0 is not a valid LMDB meta page", lambda f: f.put(40, 2048, 4)),  # the page size
    ("page 0 is not a valid LMDB meta page", lambda f: f.add(40, 512, 4)),
    ("page 1 is not a valid LMDB meta page", lambda f: f.add(f.page(1) + 40, f.page_bytes, 4)),
    ("meta pages are swapped", lambda f: f.add(f.meta + NUMBER_AT, 1)),
    ("too many for the file's size", lambda f: f.put(f.meta + NUMBER_AT - 8, len(f.data), 8)),
    ("an item that is not a database", lambda f: f.put(f.databases[0] + FLAGS, 0)),
    ("unknown LMDB database b'iournal'", lambda f: f.add(f.databases[0] + KEY, -1)),
    ("has no root page", lambda f: f.put(f.journal + DEPTH, 1)),
    ("has no root page", lambda f: f.put(f.journal + ITEMS, 1)),
    ("impossible depth", lambda f: f.put(f.rows + DEPTH, 0)),
    ("impossible depth", lambda f: f.put(f.rows + DEPTH, 33)),
    ("other numbers of pages and items", lambda f: f.add(f.rows + BRANCHES, 1)),
    ("other numbers of pages and items", lambda f: f.add(f.rows + LEAVES, 1)),
    ("other numbers of pages and items", lambda f: f.add(f.nodes + OVERFLOW, 1)),
    ("other numbers of pages and items", lambda f: f.add(f.rows + ITEMS, 1)),
    (
        "branch page is damaged: its keys are out",
        lambda f: f.copy_key(f.children[1], f.children[2]),
    ),
    ("database is damaged: its keys are out", lambda f: f.copy_key(f.first, f.second)),
    ("belongs in another page", lambda f: f.copy_key(f.children[1], f.last)),
    ("belongs in another page", lambda f: f.copy_key(f.last, f.items(f.next_leaf)[0])),
    ("referenced twice", lambda f: f.copy(f.children[0], f.children[1], 4)),
    ("referenced, but is beyond", lambda f: f.put(f.children[0], 60_000, 4)),
    ("has a wrong header", lambda f: f.add(f.leaf, 1)),
    ("has a wrong header", lambda f: f.put(f.leaf + KIND, 1)),
    ("has a wrong header", lambda f: f.add(f.leaf + LOWER, 1)),
    ("has a wrong header", lambda f: f.put(f.leaf + LOWER, POINTERS, 2)),
    ("impossible bounds", lambda f: f.put(f.leaf + UPPER, f.page_bytes + 2, 2)),
    ("impossible bounds", lambda f: f.put(f.leaf + LOWER, f.page_bytes, 2)),
    ("do not take the space", lambda f: f.add(f.leaf + LOWER, -2)),
    ("an item (begins|reaches)", lambda f: f.put(f.leaf + POINTERS, POINTERS, 2)),
    ("an item (begins|reaches)", lambda f: f.put(f.leaf + POINTERS, f.page_bytes - 6, 2)),
    ("an item (begins|reaches)", lambda f: f.put(f.first, f.page_bytes, 4)),
    ("unknown flags", lambda f: f.put(f.first + FLAGS, 4)),
    ("holds another database", lambda f: f.put(f.first + FLAGS, 2)),
    ("has a wrong checksum", lambda f: f.add(f.value(f.first), 1)),
    ("its large value reaches beyond", lambda f: f.put(f.large, len(f.data), 4)),
    ("has a wrong header", lambda f: f.add(f.run, 1)),
    ("has a wrong header", lambda f: f.put(f.run + KIND, 2)),
    ("has a wrong header", lambda f: f.add(f.run + LOWER, -1)),  # the number of overflow pages
    ("has a wrong header", lambda f: f.add(f.run + LOWER, 60_000)),
    ("twice|other numbers|wrong header", lambda f: f.add(f.run + LOWER, 1)),
    ("list of free pages is damaged", lambda f: f.add(f.free_list, 1)),
    ("neither in use nor listed as free", lambda f: f.add(f.free_list, -1)),
    ("which is beyond the last page", lambda f: f.put(f.free_list + 8, 60_000, 8)),
    ("referenced twice", lambda f: f.copy(f.rows + ROOT, f.free_list + 8, 8)),
]


def test_an_unchanged_file_passes(whole, tmp_path):
    assert scrub_all(whole, tmp_path)


@pytest.mark.parametrize(("finding", "change"), CHANGES)
def test_a_changed_field_is_found(whole, tmp_path, finding, change):
    file = TreeBytes(whole)
    change(file)
    with pytest.raises(DamagedTree, match=finding):
        scrub_all(file.data, tmp_path)
