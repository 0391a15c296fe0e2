"""`coord config fetch` replaces all files or none, and removes the drafts of a killed run."""

import errno
import os
from pathlib import Path

import pytest

from coord.programs.publishing import drafts
from coord.programs.publishing.drafts import discard_abandoned, drafted
from coord.programs.publishing.fetching import plan_fetch
from coord.programs.publishing.folder import read_folder
from coord.programs.publishing.subtree import read_subtree
from tests.client.conftest import autojump_clock, fake
from tests.publishing.folders import carry_out, files_in, write

__all__ = ["autojump_clock", "fake"]

OLD = {"a": b"old", "gone": b"old", "grows": b"old", "sub/b": b"old"}
NEW = {"a": b"1", "added": b"2", "deep/er/c": b"3", "grows/d": b"4", "sub/b": b"5"}


@pytest.fixture
async def plan(fake, tmp_path):
    """The plan that leads from the files `OLD` to `NEW`."""
    write(tmp_path, OLD)
    async with fake.connect() as zk:
        await zk.put_many({f"/app/{name}": data for name, data in NEW.items()})
        live = await read_subtree(zk, "/app")
    return plan_fetch(tmp_path, read_folder(tmp_path, "/app"), live, deletes=True)


def fill_disk_at(monkeypatch, owner, name, count):
    """Let a function fail for want of room, once it has succeeded `count` times."""
    usual, left = getattr(owner, name), iter(range(count))

    def limited(*arguments, **options):
        if next(left, None) is None:
            raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))
        return usual(*arguments, **options)

    monkeypatch.setattr(owner, name, limited)


@pytest.mark.parametrize(
    ("owner", "name", "count"),
    [
        (drafts, "create_like", 0),
        (drafts, "create_like", 5),
        (Path, "mkdir", 2),
        (Path, "rename", 1),
    ],
)
async def test_a_full_disk_leaves_all_old_files(plan, tmp_path, monkeypatch, owner, name, count):
    before = {*tmp_path.rglob("*")}
    with monkeypatch.context() as patch:
        fill_disk_at(patch, owner, name, count)
        with pytest.raises(OSError, match="No space"):
            carry_out(plan)
    assert (files_in(tmp_path), {*tmp_path.rglob("*")}) == (OLD, before)
    carry_out(plan)
    assert files_in(tmp_path) == NEW | {"grows/@data": b""}


async def test_the_drafts_of_a_running_fetch_stay_and_those_of_a_killed_one_go(plan, tmp_path):
    directories = [tmp_path, tmp_path / "sub"]
    with drafted(plan, {}):
        left = files_in(tmp_path)
        discard_abandoned(directories)
        assert files_in(tmp_path) == left != OLD
    write(tmp_path, left | {".coord-draft-mine": b""})
    discard_abandoned(directories)
    assert files_in(tmp_path) == OLD | {".coord-draft-mine": b""}
