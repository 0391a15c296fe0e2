"""The documentation of a call names the errors that come out of it.

Whatever the library offers is called where it must fail: on znodes that are missing, that are there
or have children, below an ephemeral one, without a right; with another version; while it is held
already, after a loss, and after its end. What may come out of any call is told once, by `Client`.
"""

import inspect
import re
from collections.abc import Awaitable, Callable
from contextlib import AbstractAsyncContextManager
from functools import partial
from itertools import product
from typing import Any

import pytest
import trio
from documentation import names, paragraphs

from coord import client
from coord.client import testing
from tests.client.support.example_world import task

TEXTS = {each.name: each.text for each in names()}
[OF_ALL] = [each for each in paragraphs(TEXTS["Client"]) if each.startswith("Any call may raise")]

PLACES = ("/missing/x", "/full", "/leaf", "/ephemeral", "/ephemeral/x", "/closed", "/closed/x")


GIVEN: dict[str, tuple[object, ...]] = {
    "acl": (None, []),
    "acls": (client.OPEN_ACL, []),
    "change": (lambda old: old,),
    "cls": (int,),
    "count": (1,),
    "credential": ("bob:secret",),
    "data": (b"1",),
    "expected": (b"1",),
    "limit": (2,),
    "number": (5,),
    "scheme": ("digest", "unknown"),
    "seconds": (5.0,),
    "timeout": (None, 0),
    "token": (5,),
    "value": (b"1",),
    "version": (-1, 99),
    "work": (task,),
}
"""What is given for a parameter."""

MADE: dict[str, Callable[[client.Client, str], Any]] = {
    "Client": lambda zk, _path: zk,
    "Barrier": lambda zk, path: zk.barrier(path),
    "Counter": lambda zk, path: zk.counter(path),
    "StoredFence": lambda zk, path: zk.fence(path),
    "Typed": lambda zk, path: zk.typed(path, int),
    "Value": lambda zk, path: zk.value(path),
    "WorkQueue": lambda zk, path: zk.queue(path),
}
"""What has methods, beside what is held."""


def is_told(name, error):
    kinds = "|".join(each.__name__ for each in type(error).__mro__ if each is not Exception)
    return re.search(rf"\b({kinds})\b", TEXTS[name] + OF_ALL) is not None


def calls(target, path):
    """Yield each method of an object, with each of what may be given to it."""
    for name in dir(type(target)):
        full, method = f"{type(target).__name__}.{name}", getattr(type(target), name)
        if full not in TEXTS or not callable(method):
            continue
        parameters = inspect.signature(getattr(target, name)).parameters
        given = {"path": (path,), "paths": ([path],), "znodes": ({path: b"1"},), **GIVEN}
        wanted = [each for each in parameters if each in given]
        others = [each for name, each in parameters.items() if name not in given]
        if any(each.default is each.empty for each in others):
            continue
        for values in product(*(given[each] for each in wanted)):
            yield full, partial(getattr(target, name), **dict(zip(wanted, values, strict=True)))


class Examiner:
    """Calls, and keeps what comes out and is not told."""

    def __init__(self):
        self.untold: dict[str, set[str]] = {}
        self._ended: set[type] = set()

    async def call(self, name, function, path, *, again=True):
        """Call something; if it opens a hold, once more inside, and lose it."""
        held = None
        try:
            with trio.move_on_after(0.1):
                value = function()
                value = await value if isinstance(value, Awaitable) else value
                if hasattr(value, "__anext__"):
                    await anext(value)
                if isinstance(value, AbstractAsyncContextManager):
                    async with value as held:
                        if hasattr(held, "lose"):
                            if again:
                                await self.call(name, function, path, again=False)
                            held.lose("somebody says so")
                            await trio.sleep_forever()
        except Exception as error:  # noqa: BLE001  (whatever it is)
            if not is_told(name, error):
                self.untold.setdefault(name, set()).add(type(error).__name__)
        if held is not None and type(held) not in self._ended:
            self._ended.add(type(held))
            for each, method in calls(held, path):
                await self.call(each, method, path)


async def make_places(ann, root):
    mine = client.Acl(client.Permission.ALL, client.Id("auth", ""))
    async with ann.transaction() as world:
        world.create(root)
        for path in ("/full", "/full/a", "/leaf"):
            world.create(root + path, b"1")
        world.create(f"{root}/ephemeral", b"1", ephemeral=True)
        world.create(f"{root}/closed", b"1", [mine])


@pytest.mark.filterwarnings("ignore:a snapshot was dropped")
async def test_each_error_that_a_call_raises_is_documented(autojump_clock):
    examiner = Examiner()
    async with (
        testing.ensemble(replicas=1) as servers,
        servers.connect(auth=[("digest", "ann:secret")]) as ann,
        servers.connect() as zk,
    ):
        for number, (make, place) in enumerate(product(MADE.values(), PLACES)):
            await make_places(ann, f"/{number}")
            path = f"/{number}{place}"
            for name, function in calls(make(zk, path), path):
                await examiner.call(name, function, path)
    assert examiner.untold == {}
