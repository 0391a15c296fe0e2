"""Shares unpacked earlier releases within a run, because compiling their bytecode takes seconds."""

from collections.abc import Callable
from pathlib import Path

import pytest


@pytest.fixture(scope="session")
def unpacked(tmp_path_factory: pytest.TempPathFactory, worker_id: str) -> Callable[[str], Path]:
    """Return a function that gives the folder with a revision's unpacked sources.

    All pytest workers share that folder, so change nothing there.
    """
    from tests.ensemble.upgrade import has, unpack  # it imports the server, which needs Unix

    own = tmp_path_factory.getbasetemp()
    shared = own if worker_id == "master" else own.parent

    def folder_of(revision: str) -> Path:
        if not has(revision):
            pytest.skip(f"this clone has no history: {revision} is not in it")
        folder = shared / f"release-{revision}"
        if not folder.exists():
            try:
                unpack(revision, tmp_path_factory.mktemp("release")).rename(folder)
            except OSError:
                if not folder.exists():  # otherwise another worker was first
                    raise
        return folder

    return folder_of
