"""Every recipe that waits takes `timeout=`, with one meaning."""

import math
import pickle
from contextlib import asynccontextmanager
from datetime import timedelta

import pytest
import trio

from coord import client
from coord.client._requests.waiting import TRY_SECONDS
from tests.client.waiting import enter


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
    """Return what keeps a recipe waiting, and what enters it: the same block."""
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


@pytest.mark.parametrize("wait", [-1, -0.5, timedelta(seconds=-1), False])
async def test_a_negative_wait_tries_once_and_raises_no_timeout_error(zk, other, wait):
    async with other.lock("/a"):
        with trio.fail_after(1), pytest.raises(trio.WouldBlock) as caught:
            await enter(zk.lock("/a", wait=wait))
    assert not isinstance(caught.value, TimeoutError)


@pytest.mark.parametrize(
    "limit", [{"timeout": True}, {"timeout": math.nan}, {"timeout": 1, "wait": False}]
)
async def test_a_timeout_without_a_clear_meaning_is_refused(zk, limit):
    with pytest.raises(ValueError, match="timeout"):
        zk.lock("/a", **limit)
