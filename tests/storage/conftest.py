"""Fixtures that open, and reopen, a replica's storage, its log or its tree."""

from functools import partial

import pytest

from coord.server.storage.storage import Storage
from coord.server.storage.tree import TreeStore
from tests.storage.samples import opened_log


def one_at_a_time(opened):
    """Yield a function that calls `opened`, after closing what its previous call returned.

    The last object is closed when the fixture ends.
    """
    running = []

    def end():
        while running:
            running.pop().close()

    def open_again(**more):
        end()
        running.append(opened(**more))
        return running[-1]

    yield open_again
    end()


@pytest.fixture
def start(tmp_path):
    """A function that opens replica 1's storage in `tmp_path / "data"`. Each call restarts it."""
    yield from one_at_a_time(partial(Storage.open, tmp_path / "data", 1))


@pytest.fixture
def open_log(tmp_path):
    yield from one_at_a_time(partial(opened_log, tmp_path))


@pytest.fixture
def open_tree(tmp_path):
    """A function that opens, or reopens, the tree in `tree.1`. The first call creates it."""
    path = tmp_path / "tree.1"
    yield from one_at_a_time(
        lambda **more: (TreeStore.open if path.exists() else TreeStore.create)(path, **more)
    )
