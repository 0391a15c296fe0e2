"""A download starts again if its replica is lost."""

import io

import pytest

from coord.base.wire.errors import BadArguments
from coord.programs.backup_service import download


@pytest.mark.parametrize(("is_seekable", "attempts"), [(True, 5), (False, 1)])
async def test_a_download_is_tried_again_only_into_a_file(monkeypatch, is_seekable, attempts):
    tried = []

    async def lose_the_server(*_):
        tried.append(1)
        raise BadArguments

    monkeypatch.setattr(download, "_copy_once", lose_the_server)
    target = io.BytesIO()
    target.seekable = lambda: is_seekable
    with pytest.raises(BadArguments):
        await download.copy(None, target, print)
    assert len(tried) == attempts


async def test_a_download_that_starts_again_replaces_the_first_attempt(monkeypatch):
    attempts = [b"a long first attempt", b"second"]

    async def copy_once(_zk, target, _advance):
        target.write(attempts.pop(0))
        if attempts:
            raise BadArguments

    monkeypatch.setattr(download, "_copy_once", copy_once)
    target = io.BytesIO()
    target.write(b"appended to: ")
    await download.copy(None, target, print)
    assert target.getvalue() == b"appended to: second"
