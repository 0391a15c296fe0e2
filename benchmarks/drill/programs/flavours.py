"""Lets one `async` application run on coord's client for Trio, for asyncio and for threads.

With threads every call blocks, so a coroutine never suspends and needs no event loop.
"""

import asyncio  # noqa: TID251 - one of the flavours
import inspect
import threading
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Coroutine
from contextlib import AbstractAsyncContextManager, asynccontextmanager, suppress
from functools import partial
from typing import Any, NamedTuple

import trio

from coord import client

Job = Callable[..., Coroutine[Any, Any, None]]


class Flavour(NamedTuple):
    connect: Callable[..., Any]
    sleep: Callable[[float], Awaitable[None]]
    spawn: Callable[[Job], object]
    callback: Callable[[Job], Callable[..., object]] = lambda job: job
    """Turns a job into a function that this flavour of the client can call."""


async def result(call: Any) -> Any:
    """Return the result of a client call, awaiting it unless the client is the blocking one."""
    return await call if inspect.isawaitable(call) else call


@asynccontextmanager
async def entered(block: Any) -> AsyncIterator[Any]:
    """Enter a context manager, whether it is synchronous or asynchronous."""
    if isinstance(block, AbstractAsyncContextManager):
        async with block as value:
            yield value
    else:
        with block as value:
            yield value


def _run_blocking(job: Job, *arguments: object) -> None:
    with suppress(StopIteration):
        job(*arguments).send(None)


async def _with_trio(main: Job) -> None:
    async with trio.open_nursery() as nursery:
        await main(Flavour(client.connect, trio.sleep, nursery.start_soon))


async def _with_asyncio(main: Job) -> None:
    async with asyncio.TaskGroup() as group:
        connect = client.asyncio.connect
        await main(Flavour(connect, asyncio.sleep, lambda job: group.create_task(job())))


async def _with_threads(main: Job) -> None:
    async def sleep(seconds: float) -> None:
        time.sleep(seconds)  # noqa: ASYNC251 - the job has its own thread

    def spawn(job: Job) -> None:
        threading.Thread(target=_run_blocking, args=[job], daemon=True).start()

    connect = client.blocking.connect
    await main(Flavour(connect, sleep, spawn, lambda job: partial(_run_blocking, job)))


def run(name: str, main: Job) -> None:
    """Run `main` with the client that `name` selects: "trio", "asyncio" or "threads"."""
    if name == "trio":
        trio.run(_with_trio, main)
    elif name == "asyncio":
        asyncio.run(_with_asyncio(main))
    else:
        _run_blocking(_with_threads, main)
