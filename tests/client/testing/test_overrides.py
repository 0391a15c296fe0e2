"""`testing.override` replaces the settings that a program reads from a `zk.config` object.

Iteration, `on_change` and the cache file still follow the servers.
"""

import asyncio  # noqa: TID251
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, suppress
from queue import SimpleQueue

import pytest

from coord import client
from coord.client import blocking
from coord.client.testing import override
from tests.client.flavours import clients
from tests.client.flavours.clients import in_asyncio, intercepting
from tests.support.processes import PATIENCE_S

no_servers = clients.no_servers


@pytest.fixture
def config(no_servers):
    return blocking.shared().config("/rate", int, lazy=True)


@pytest.mark.parametrize("value", [7, None, lambda: None])
def test_all_threads_get_the_value_without_servers(config, value):
    with override(config, value) as given, config as entered, ThreadPoolExecutor(1) as threads:
        assert given is entered.ready(timeout=0) is value
        assert threads.submit(lambda: config.current).result() is value
        assert not config.is_stale
        assert config.release is config.refused is config.stale_since is None
        config.close()
    with pytest.raises(client.Away):
        config.ready()


def test_asyncio_gets_the_value_without_servers(no_servers):
    async def lifespan():
        async with config:
            await config.aclose()
            return await config.ready(), config.current

    config = client.asyncio.shared().config("/rate", int, lazy=True)
    with override(config, 7):
        assert asyncio.run(lifespan()) == (7, 7)


async def override_and_follow_again(zk):
    await zk.put("/rate", b"5")
    config, bystander = zk.config("/rate", int), zk.config("/rate", int)
    with override(config, 7):
        async with config:
            assert (await config.ready(), config.current, await anext(config)) == (7, 7, 5)
            assert await bystander.ready() == 5
    await zk.put("/rate", b"6")
    assert (await anext(config), config.current) == (6, 6)


async def test_trio_follows_the_servers_again_after_the_block(zk):
    await override_and_follow_again(zk)


def test_asyncio_follows_the_servers_again_after_the_block():
    in_asyncio(override_and_follow_again)


def test_blocks_nest_and_may_end_in_any_order(config):
    with override(config, 1), ExitStack() as earlier:
        earlier.enter_context(override(config, 2))
        with suppress(KeyError), override(config, 3):
            earlier.close()
            assert config.current == 3
            raise KeyError
        assert config.current == 1


def test_on_change_and_the_cache_file_follow_only_the_servers(no_servers, tmp_path):
    rates, zk, file = SimpleQueue(), blocking.shared(), tmp_path / "cache"
    with intercepting(rate=b"5"):
        config = zk.config("/rate", int, on_change=rates.put, cache_file=file)
        assert rates.get(timeout=PATIENCE_S) == 5
        with override(config, 7):
            zk.put("/rate", b"6")
            assert (rates.get(timeout=PATIENCE_S), config.current) == (6, 7)
            assert '"6"' in file.read_text()
        assert config.current == 6


def test_a_program_can_still_end_its_loop_over_the_configuration(config):
    with intercepting(rate=b"5"), override(config, 7):
        config.stop()
        assert (next(config, "ended"), config.current) == ("ended", 7)


def test_it_is_no_decorator(config):
    with pytest.raises(TypeError):
        override(config, 7)(type("Tests", (), {}))


def test_wrong_arguments_are_refused(config):
    for odd in (7, blocking.shared(), blocking.shared().typed("/rate", int)):
        with pytest.raises(TypeError, match=r"the result of zk\.config"):
            override(odd, config)
    with override(config, 7), pytest.raises(ValueError, match="timeout must be"):
        config.ready(timeout=True)
