"""Tables of recipes that a client holds during a block, such as locks, for parametrized tests."""

from collections.abc import Callable
from contextlib import AbstractAsyncContextManager, suppress
from typing import Any

import pytest
import trio
import trio.testing

from coord import client

CONTENDING = {
    "lock": lambda zk, **how: zk.lock("/x", **how),
    "read_lock": lambda zk, **how: zk.read_lock("/x", **how),
    "write_lock": lambda zk, **how: zk.write_lock("/x", **how),
    "lock_all": lambda zk, **how: zk.lock_all(["/x"], **how),
    "semaphore": lambda zk, **how: zk.semaphore("/x", 1, **how),
    "lead": lambda zk, **how: zk.lead("/x", **how),
}


PROVED = CONTENDING | {
    "double_barrier": lambda zk, **how: zk.double_barrier("/x", 1, **how),
    "claim": lambda zk, **how: zk.queue("/jobs", **how).claim(),
}

Take = Callable[[client.Client], AbstractAsyncContextManager[Any]]

KINDS: dict[str, Take] = {
    "lock": lambda zk: zk.lock("/x"),
    "kazoo's lock": lambda zk: zk.lock("/x", layout="kazoo"),
    "read lock": lambda zk: zk.read_lock("/x"),
    "write lock": lambda zk: zk.write_lock("/x", layout="curator"),
    "semaphore": lambda zk: zk.semaphore("/x", 1),
    "kazoo's semaphore": lambda zk: zk.semaphore("/x", 1, layout="kazoo"),
    "term": lambda zk: zk.lead("/x", b"me"),
    "round": lambda zk: zk.double_barrier("/x", 1),
    "lease": lambda zk: zk.lease("/x", 10),
    "claim": lambda zk: zk.queue("/jobs").claim(),
}
"""Maps a recipe's name to a function that returns its `async with` block for a client.

The object that each block yields has `check`, `seconds_left` and `lost`.
"""


@pytest.fixture
async def zk(fake, zk):
    """A client whose ensemble has the znodes /state and /number, and one entry in the queue /jobs.

    The ensemble's timestamps follow Trio's virtual clock.
    """
    fake.tree.now_ms = lambda: round((trio.current_time() + 3600) * 1000)
    await zk.create("/state")
    await zk.create("/number", b"7")
    await zk.queue("/jobs").put(b"")
    return zk


async def held_once(zk, take, inside):
    """Enter a recipe's block, such as a lock, call `inside`, and leave by a suppressed error.

    The error makes a claimed queue entry return to its queue.
    """
    with suppress(ZeroDivisionError):
        async with take(zk) as held:
            inside(held)
            raise ZeroDivisionError
