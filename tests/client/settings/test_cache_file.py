"""With `cache_file`, `zk.config` lets a program start on its last settings during an outage."""

import json
import os
import stat
from contextlib import asynccontextmanager

import pytest
import trio

from coord import client
from coord.base.wire.numbers import OpCode
from coord.client._settings.config_watch import START_SECONDS
from tests.client.support.acls import ANN, MINE
from tests.client.support.sample_settings import Limits
from tests.client.support.waiting import cut_off, leave, says_nothing, until_quiet


@pytest.fixture
def file(tmp_path):
    return tmp_path / "state" / "app.json"


@pytest.fixture
def started(fake, file):
    @asynccontextmanager
    async def started(path="/app"):
        async with fake.connect(wait=False) as zk, zk.config(path, Limits, cache_file=file) as it:
            yield it

    return started


@pytest.fixture(params=["znode", "subtree"])
async def kept(request, zk, started):
    path, data = ("/app", b'{"rate": %d}') if request.param == "znode" else ("/app/rate", b"%d")
    await zk.put(path, data % 1)
    async with started() as config:
        await config.ready()
    return lambda fake, rate: fake.tree.put(path, data % rate)


async def test_a_program_starts_from_its_private_file_and_catches_up(fake, kept, started, file):
    assert os.listdir(file.parent) == [file.name]
    assert stat.S_IMODE(file.stat().st_mode) == 0o600
    leave(fake, 20)
    kept(fake, 2)
    async with started() as config:
        with trio.fail_after(1):
            assert await config.ready() == await anext(config) == Limits(1)
        assert config.is_stale
        assert await anext(config) == Limits(2)
        assert not config.is_stale


async def test_silent_servers_have_some_seconds_and_answering_ones_come_first(fake, kept, started):
    kept(fake, 2)
    fake.mute = {OpCode.GET_DATA}
    async with started() as config:
        began = trio.current_time()
        assert await config.ready() == Limits(1)
        assert trio.current_time() - began == START_SECONDS
    fake.mute = set()
    async with started() as config:
        assert await config.ready() == Limits(2)


async def test_a_restart_during_a_bad_release_has_the_last_valid_one(fake, kept, started):
    kept(fake, 0)
    for _ in range(2):
        async with started() as config:
            assert await config.ready() == Limits(1) == config.refused.last_good
            assert config.is_stale


async def test_the_file_does_not_hide_a_missing_permission(fake, kept, started):
    async with fake.connect(auth=ANN) as ann:
        await ann.set_acls("/app", MINE)
    async with started() as config:
        await trio.sleep(2 * START_SECONDS)
        with pytest.raises(client.NoAuth):
            await config.ready()
    leave(fake, 5)
    async with started() as config:
        assert await config.ready() == Limits(1)
        await trio.sleep(20)
        with pytest.raises(client.NoAuth):
            config.current  # noqa: B018


@pytest.mark.parametrize("damage", [b"", b"[]", b'{"files": 1}', "another path"])
async def test_a_damaged_or_foreign_file_is_ignored(fake, kept, started, file, damage, caplog):
    if isinstance(damage, bytes):
        file.write_bytes(damage)
    async with cut_off(fake), started("/app" if isinstance(damage, bytes) else "/b") as config:
        assert await says_nothing(config)
    assert "ignoring the cache file" in caplog.text


async def test_a_file_that_cannot_be_written_is_only_logged(zk, started, file, caplog):
    file.parent.write_text("no folder")
    await zk.put("/app", b'{"rate": 1}')
    async with started() as config:
        assert await config.ready() == Limits(1)
    assert "cannot write" in caplog.text


async def test_an_empty_toml_znode_does_not_replace_the_settings_in_the_file(zk, file):
    async def start_on(data):
        await zk.put("/app", data)
        async with zk.config("/app", dict[str, int], codec=client.TOML, cache_file=file) as config:
            await config.ready()
            await until_quiet()
            return config.current, config.refused is not None

    assert await start_on(b"") == await start_on(b"") == ({}, False)
    assert await start_on(b"rate = 500") == ({"rate": 500}, False)
    assert await start_on(b"") == await start_on(b"") == ({"rate": 500}, True)


@pytest.mark.parametrize(
    ("hosts", "serves"), [("a:1,b:1", True), ("c:1,B:1", True), ("a:2", False), ("c:1", False)]
)
async def test_a_file_serves_only_a_program_that_names_one_of_its_writers_servers(
    fake, file, caplog, hosts, serves
):
    async def start(hosts):
        async with fake.connect(hosts) as zk, zk.config("/app", Limits, cache_file=file) as config:
            with trio.move_on_after(2 * START_SECONDS):
                return await config.ready()

    fake.tree.put("/app", b'{"rate": 1}')
    assert await start("a:1,b:1") == Limits(1)
    fake.tree.put("/app", b"invalid")
    assert await start(hosts) == (Limits(1) if serves else None)
    assert ("it is from the servers a:1,b:1" in caplog.text) != serves


async def test_a_file_that_names_no_servers_still_serves(fake, started, file):
    release = {"digest": "0" * 64, "zxid": 3, "is_subtree": False, "unreadable": []}
    file.parent.mkdir()
    file.write_text(json.dumps(release | {"path": "/app", "files": {"/": '{"rate": 1}'}}))
    leave(fake, 20)
    async with started() as config:
        assert await config.ready() == Limits(1)
