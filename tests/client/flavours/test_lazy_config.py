"""`zk.config(lazy=True)`, with which a shared client's configuration connects at its first use."""

import asyncio
import threading
from concurrent.futures import ThreadPoolExecutor
from functools import partial

import pytest

from coord import client
from coord.client import blocking
from tests.client.flavours import clients
from tests.client.flavours.clients import intercepting
from tests.support.processes import PATIENCE_S

no_servers, zk = clients.no_servers, clients.zk
pytestmark = pytest.mark.usefixtures("no_servers")
each_shared = pytest.mark.parametrize(
    "shared",
    [blocking.shared, partial(blocking.shared, wait=False), client.asyncio.shared],
    ids=["threads", "early", "asyncio"],
)


def ready(config):
    async def wait():
        return await config.ready(timeout=PATIENCE_S)

    return asyncio.run(wait()) if hasattr(config, "aclose") else config.ready(timeout=PATIENCE_S)


@each_shared
def test_without_the_option_the_call_raises_away_and_names_it(shared):
    with pytest.raises(client.Away, match=r"COORD_HOSTS is not set.*lazy=True"):
        shared().config("/rate", int)


@each_shared
def test_only_a_use_needs_servers(shared):
    config = shared().config("/rate", int, lazy=True)
    assert "ConfigWatch" in repr(config)
    assert "ready" in dir(config)
    assert not hasattr(config, "pytestmark")
    with pytest.raises(client.Away, match="COORD_HOSTS is not set") as caught:
        ready(config)
    assert "lazy" not in str(caught.value)
    with intercepting(rate=b"7"):
        assert ready(config) == 7


@pytest.mark.parametrize(
    "wrong",
    [
        {"path": "rate"},
        {"cls": len},
        {"codec": "yaml"},
        {"name": ""},
        {"cachefile": "x"},
        {"cache_file": 7},
        {"ignore_unknown": "false"},
        {"lazy": "false"},
    ],
    ids=lambda wrong: next(iter(wrong)),
)
def test_a_wrong_argument_raises_at_the_call_as_with_any_client(zk, wrong):
    arguments = {"path": "/rate", "cls": int, "lazy": True} | wrong
    with pytest.raises((TypeError, ValueError)) as usual:
        zk.config(**arguments)
    with pytest.raises(usual.type):
        blocking.shared().config(**arguments)


def test_on_change_cannot_wait_for_a_use():
    with pytest.raises(ValueError, match="lazy=True and on_change"):
        blocking.shared().config("/rate", int, lazy=True, on_change=print)


def test_another_client_ignores_the_option(zk):
    zk.put("/rate", b"7")
    called = threading.Event()
    zk.config("/rate", int, lazy=True, on_change=lambda _: called.set())
    assert called.wait(PATIENCE_S)


def test_the_cache_file_does_not_follow_a_chdir(tmp_path, monkeypatch):
    (tmp_path / "later").mkdir()
    monkeypatch.chdir(tmp_path)
    with intercepting(rate=b"7"):
        config = blocking.shared().config("/rate", int, cache_file="cache", lazy=True)
        monkeypatch.chdir("later")
        ready(config)
    assert list(tmp_path.rglob("cache")) == [tmp_path / "cache"]


def test_one_test_leaves_nothing_to_the_next_or_in_the_cache_file(tmp_path):
    config = blocking.shared().config("/rate", int, cache_file=tmp_path / "cache", lazy=True)
    for rate in (1, 2):
        with intercepting(rate=b"%d" % rate), config as entered:
            assert entered is config
            assert ready(config) == rate
    assert list(tmp_path.iterdir()) == []


def test_threads_that_race_for_the_first_use_share_one_reader():
    def use(_):
        gate.wait(PATIENCE_S)
        return ready(config)

    config, gate = blocking.shared().config("/rate", list[int], lazy=True), threading.Barrier(8)
    with intercepting(rate=b"[7]"), ThreadPoolExecutor(8) as threads:
        first, *others = threads.map(use, range(8))
    assert all(each is first for each in others)
