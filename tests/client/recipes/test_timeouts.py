"""The `timeout=` of the recipes that take one: giving up, single tries, and invalid values."""

import math
import pickle
from contextlib import asynccontextmanager
from datetime import timedelta
from functools import partial

import pytest
import trio

from coord import client
from coord.client._requests.waiting import TRY_SECONDS
from tests.client.support.waiting import enter, until_quiet


async def upgrade(zk, **limit):
    async with zk.read_lock("/a") as reading:
        await enter(reading.upgrade(**limit))


async def discover(zk, **limit):
    async with zk.discover("/a") as service:
        await service.wait(**limit)


async def run_leader(zk, **limit):
    await zk.run_leader("/a", lambda _term: None, restart=client.Backoff(), **limit)


@asynccontextmanager
async def until_put(zk):
    yield
    await zk.queue("/a").put(b"")


@asynccontextmanager
async def until_registered(zk):
    yield
    await zk.create("/a/one", b'{"address": "host:80"}', makepath=True)


def block(name, /, *arguments, **options):
    """Return two functions of a client for the recipe `name`, such as "lock".

    The first returns the recipe's context manager, for the client that is in the way. The second
    enters the recipe, with a time limit if one is given.
    """
    return (
        lambda zk: getattr(zk, name)(*arguments, **options),
        lambda zk, **limit: enter(getattr(zk, name)(*arguments, **options, **limit)),
    )


RECIPES = {
    "lock": block("lock", "/a"),
    "write_lock": block("write_lock", "/a"),
    "read_lock": (block("write_lock", "/a")[0], block("read_lock", "/a")[1]),
    "upgrade": (block("read_lock", "/a")[0], upgrade),
    "lock_all": (block("lock", "/b")[0], block("lock_all", ["/a", "/b"])[1]),
    "semaphore": block("semaphore", "/a", 1),
    "lease": block("lease", "/a", 60),
    "lead": block("lead", "/a"),
    "run_leader": (block("lead", "/a")[0], run_leader),
    "claim": (until_put, lambda zk, **limit: enter(zk.queue("/a").claim(**limit))),
    "barrier": (
        lambda zk: zk.barrier("/a").closed(),
        lambda zk, **limit: zk.barrier("/a").wait(**limit),
    ),
    "double_barrier": block("double_barrier", "/a", 1),
    "member": block("member", "/a", name="one"),
    "discover": (until_registered, discover),
}


@pytest.mark.parametrize("recipe", RECIPES)
async def test_a_recipe_gives_up_after_its_timeout_and_leaves_nothing(zk, other, recipe):
    obstacle, take = RECIPES[recipe]
    async with obstacle(other):
        for timeout in (1, 1.0, 2.5, 0, -1, -math.inf):
            began = trio.current_time()
            with pytest.raises(client.TimedOut, match=r"/[ab]"):
                await take(zk, timeout=timeout)
            assert trio.current_time() - began == pytest.approx(max(0, timeout), abs=0.2)
        with trio.move_on_after(20) as patience:
            await take(zk, timeout=None)
        assert patience.cancelled_caught
        assert await zk.get_ephemerals() == []
    await take(zk, timeout=0)


async def test_a_double_barrier_gives_up_if_too_few_have_come(zk):
    for timeout in (0, 1):
        with pytest.raises(client.TimedOut, match="/a"):
            await enter(zk.double_barrier("/a", 2, timeout=timeout))


def test_the_error_is_a_timeout_error_and_a_would_block_in_any_process():
    error = pickle.loads(pickle.dumps(client.TimedOut("late")))
    assert isinstance(error, TimeoutError)
    assert isinstance(error, trio.WouldBlock)
    assert str(error) == "late"


@pytest.mark.parametrize("timeout", [0, 1, "1s", timedelta(seconds=1), math.inf])
async def test_the_timeout_does_not_concern_the_body(zk, timeout):
    with pytest.raises(trio.WouldBlock) as caught:
        async with zk.lock("/a", timeout=timeout):
            await trio.sleep(2 * TRY_SECONDS)
            raise trio.WouldBlock
    assert caught.type is trio.WouldBlock


async def test_a_single_try_ends_even_if_no_server_answers(fake, zk):
    fake.down.add(-1)
    fake.cut()
    with trio.fail_after(2 * TRY_SECONDS), pytest.raises(client.TimedOut, match="no server"):
        await enter(zk.lock("/a", timeout=-0.5))


@pytest.mark.parametrize("late", [-1, -0.5, -math.inf, timedelta(seconds=-1)])
async def test_the_other_waits_take_a_negative_timeout_as_a_single_try_too(zk, other, late):
    async with (
        zk.cache("/app") as cache,
        zk.config("/app", int) as config,
        zk.member("/group", name="one") as member,
    ):
        for wait in (config.ready, partial(cache.wait_until, lambda tree: "/" in tree)):
            with trio.fail_after(1), pytest.raises(client.TimedOut):
                await wait(timeout=late)
        await other.put("/app", b"7")
        await until_quiet()
        assert await config.ready(timeout=late) == 7
        await cache.wait_until(lambda tree: "/" in tree, timeout=late)
        await member.registered(timeout=late)


@pytest.mark.parametrize("late", [-1, -math.inf, timedelta(seconds=-1)])
@pytest.mark.usefixtures("autojump_clock")
async def test_a_reservation_takes_a_negative_timeout_as_a_single_try(servers, late):
    async with servers.connect() as zk, servers.connect() as other:
        ticket = await zk.reserve("/a", 60, timeout=late)
        async with zk.reservation("/a", ticket.id, timeout=late):
            with trio.fail_after(2), pytest.raises(client.TimedOut):
                await other.reserve("/a", 60, timeout=late)
            with trio.fail_after(2), pytest.raises(client.TimedOut):
                await enter(other.reservation("/a", ticket.id, timeout=late))


@pytest.mark.parametrize("limit", [{"timeout": True}, {"timeout": math.nan}])
async def test_a_timeout_without_a_clear_meaning_is_refused(zk, limit):
    with pytest.raises(ValueError, match="timeout"):
        zk.lock("/a", **limit)
