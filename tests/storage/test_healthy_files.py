"""coord's checks of LMDB pages accept files that LMDB itself has written, and find their items.

The random loads imitate what coord does to a file: large values, overwrites within a transaction,
mass deletes, drops, aborts, and readers that keep old pages from being reused.
"""

import mmap
from contextlib import closing
from pathlib import Path
from random import Random

import pytest

from coord.server.storage.errors import DamagedTree
from coord.server.storage.lmdb_environment import DATA, Environment, Transaction
from coord.server.storage.lmdb_pages import HEAD_BYTES, OVERFLOWS, RUN, PageChecker, meta_pages

DATABASES = {b"one": False, b"two": False}


class LoadedFile:
    """An LMDB file, and the sizes of the values that it should hold."""

    def __init__(self, path: Path, *, locked: bool = True) -> None:
        self.lmdb = Environment(
            path, map_bytes=1 << 32, locked=locked, durable=False, damage=DamagedTree
        )
        self.databases = {name: self.lmdb.database(name) for name in DATABASES}
        self.sizes: dict[bytes, dict[bytes, int]] = {name: {} for name in DATABASES}
        self.longer_runs: set[bytes] = set()
        """The databases in which a value has ever had more overflow pages than it needs.

        b"" stands for LMDB's list of free pages.
        """

    def close(self) -> None:
        self.lmdb.close()

    def put(self, transaction: Transaction, name: bytes, key: bytes, size: int) -> None:
        transaction.put(key, bytes(size), db=self.databases[name])
        self.sizes[name][key] = size

    def delete(self, transaction: Transaction, name: bytes, key: bytes) -> None:
        assert transaction.delete(key, db=self.databases[name])
        del self.sizes[name][key]

    def commit_and_check(self, transaction: Transaction) -> None:
        self.lmdb.commit(transaction)
        with (self.lmdb.path / DATA).open("rb") as file:
            data = mmap.mmap(file.fileno(), 0, access=mmap.ACCESS_READ)
        with data:
            state = meta_pages(data)[1]
            PageChecker(data, state).check(DATABASES)
            pages = PageChecker(data, state)
            for name, tree in {b"": state.free, **pages.trees(DATABASES)}.items():
                items = list(pages.items(tree))
                assert not name or {item.key: item.size for item in items} == self.sizes[name]
                for item in items:
                    if item.flags & OVERFLOWS:
                        spare = RUN.unpack_from(data, item.start - RUN.size)[0] - 1
                        if spare * self.lmdb.page_bytes >= HEAD_BYTES + item.size:
                            self.longer_runs.add(name)


def some_size(chance: Random, page_bytes: int) -> int:
    near_an_edge = chance.choice([page_bytes // 2, page_bytes, 3 * page_bytes])
    near_an_edge += chance.randint(-40, 8)
    sizes = [
        chance.randrange(200),
        near_an_edge,
        chance.randrange(50_000),
        chance.randrange(1 << 20),
    ]
    return chance.choices(sizes, [20, 10, 4, 1])[0]


def change(file: LoadedFile, transaction: Transaction, chance: Random) -> None:
    name = chance.choice(list(DATABASES))
    keys, kind = sorted(file.sizes[name]), chance.random()
    if kind < 0.55:
        key_bytes = chance.choice([1, 8, 60, 511])
        for _ in range(chance.choice([1, 5, 100])):
            key = chance.randbytes(chance.randint(1, key_bytes))
            for _ in range(chance.choice([1, 1, 1, 2])):
                file.put(transaction, name, key, some_size(chance, file.lmdb.page_bytes))
    elif kind < 0.7:
        for key in chance.sample(keys, min(len(keys), 10)):
            file.put(transaction, name, key, some_size(chance, file.lmdb.page_bytes))
    elif kind < 0.96:
        count = int(len(keys) * chance.choice([0.05, 0.5, 0.95, 1]))
        for key in chance.choice([keys[:count], keys[::-1][:count], chance.sample(keys, count)]):
            file.delete(transaction, name, key)
    else:
        transaction.drop(file.databases[name], delete=False)
        file.sizes[name].clear()


def load(path: Path, seed: int, commits: int) -> set[bytes]:
    """Write a random load to a new LMDB file, and check its pages after each commit.

    Returns the names of the databases in which a value had more overflow pages than it needs.
    """
    chance, is_locked = Random(seed), seed % 3 > 0  # the log's file has no locks
    with closing(LoadedFile(path, locked=is_locked)) as file:
        readers: list[Transaction] = []
        for _ in range(commits):
            if is_locked and chance.random() < 0.15:
                readers.append(file.lmdb.read())
            if readers and chance.random() < 0.3:
                readers.pop(0).abort()
            before = {name: dict(sizes) for name, sizes in file.sizes.items()}
            transaction = file.lmdb.write()
            for _ in range(chance.choice([1, 1, 4])):
                change(file, transaction, chance)
            if chance.random() < 0.05:
                transaction.abort()
                file.sizes = before
            else:
                file.commit_and_check(transaction)
        return file.longer_runs


@pytest.mark.parametrize("seed", range(6))
def test_a_file_passes_after_each_commit_of_a_random_load(tmp_path, seed):
    longer_runs = load(tmp_path, seed, commits=40)
    assert longer_runs & DATABASES.keys(), "the load is too tame"


@pytest.mark.skipif(mmap.PAGESIZE != 4096, reason="the sizes are for pages of 4 KiB")
def test_the_free_list_of_a_young_file_may_lie_in_a_longer_run(tmp_path):
    """LMDB's list of free pages may take more overflow pages than it needs; that is no damage.

    After a large delete, small writes shrink the list until it needs a page less.
    """
    with closing(LoadedFile(tmp_path)) as file:
        transaction = file.lmdb.write()
        file.put(transaction, b"one", b"large", 3100 * 4096)
        file.delete(transaction, b"one", b"large")
        file.commit_and_check(transaction)
        for number in range(20):
            transaction = file.lmdb.write()
            file.put(transaction, b"one", b"%d" % number, 4000)
            file.commit_and_check(transaction)
        assert b"" in file.longer_runs
