"""Adapts the clients for threads and asyncio, so that tests for Trio's client can run on them.

The test and its servers are Trio tasks. A call that the test awaits takes a detour: another thread,
or an asyncio loop in another thread, makes the call on the client under test. That client forwards
its calls to a Trio client, as always, which here runs in the test's own Trio loop.
"""

import asyncio
import concurrent.futures
import inspect
import threading
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator
from contextlib import asynccontextmanager, contextmanager, suppress
from contextvars import Context
from functools import partial
from typing import Any

import attrs
import trio

from coord import client
from coord.client._flavours.asyncio_tasks import ASYNCIO
from coord.client._flavours.bridge import HOME, Body, BridgedCall, TrioThread, Visit
from coord.client._flavours.mailbox import Mailbox
from coord.client._flavours.proxies import Flavour, Remote
from coord.client._flavours.threads import THREADS


class ThisThread(TrioThread):
    """Makes the test's own Trio loop act as the client's background thread for other threads."""

    def __init__(self, mailbox: Mailbox, nursery: trio.Nursery) -> None:
        super().__init__(mailbox, nursery)
        self.bridged_calls: list[trio.lowlevel.Task] = []
        self.blocks: list[BridgedCall] = []  # lock blocks that begin without a task

    def soon(self, function: Callable[..., object], *arguments: object) -> None:
        owners = [getattr(each, "__self__", None) for each in arguments[:1]]
        self.blocks.extend(each for each in owners if getattr(each, "block", None))
        super().soon(function, *arguments)

    def spawn(self, function: Callable[[], Awaitable[None]], context: Context) -> None:
        async def run() -> None:
            self.bridged_calls.append(trio.lowlevel.current_task())
            await function()

        super().spawn(run, context)


@attrs.frozen
class Way:
    flavour: Flavour

    async def go(self, call: Callable[[], Any]) -> Any:
        return self.wrap(call())

    def wrap(self, value: Any) -> Any:
        is_block = hasattr(type(value), self.flavour.names.get("__aenter__", "__aenter__"))
        return TrioAdapter(value, self) if isinstance(value, Remote) or is_block else value


@attrs.frozen
class Detour(Way):
    """Runs the client calls of a Trio test in another thread or in an asyncio loop."""

    thread: ThisThread
    interruption: type[BaseException]  # the exception that interrupts a waiting caller
    run: Callable[[Callable[[], Any]], Any]

    async def go(self, call: Callable[[], Any]) -> Any:
        # A cancelled test must still leave its blocks, or it would hang.
        with trio.CancelScope(shield=True):
            return self.wrap(await trio.to_thread.run_sync(self.run, call))


class TrioAdapter:
    """Gives an object of the blocking or asyncio client the async interface of the Trio client."""

    def __init__(self, there: Any, way: Way) -> None:
        self._there = there
        self._way = way

    def __getattr__(self, name: str) -> Any:
        member = getattr(self._there, name)
        if inspect.iscoroutinefunction(inspect.unwrap(member)):
            return lambda *given, **options: self._way.go(partial(member, *given, **options))
        if callable(member):
            return lambda *given, **options: self._way.wrap(member(*given, **options))
        return self._way.wrap(member)

    async def __aenter__(self) -> Any:
        return await self._way.go(
            getattr(self._there, self._way.flavour.names.get("__aenter__", "__aenter__"))
        )

    async def __aexit__(self, *raised: Any) -> Any:
        leave = getattr(self._there, self._way.flavour.names.get("__aexit__", "__aexit__"))
        return await self._way.go(partial(leave, *raised))


@asynccontextmanager
async def way(kind: str) -> AsyncIterator[Detour]:
    """Yield a `Detour` that makes a Trio test's calls from "threads" or from "asyncio".

    The test must use the fixture `beside_threads`, or otherwise make its clock wait for threads.
    """
    async with trio.open_nursery() as nursery:
        thread = ThisThread(Mailbox(trio.lowlevel.current_trio_token().run_sync_soon), nursery)
        if kind == "threads":
            yield Detour(THREADS, thread, KeyboardInterrupt, lambda call: call())
        else:
            loop = asyncio.new_event_loop()
            runner = threading.Thread(target=loop.run_forever)
            runner.start()

            async def awaited(call: Callable[[], Awaitable[Any]]) -> Any:
                return await call()

            def run(call: Callable[[], Awaitable[Any]]) -> Any:
                try:
                    return asyncio.run_coroutine_threadsafe(awaited(call), loop).result()
                except concurrent.futures.CancelledError:
                    raise asyncio.CancelledError from None

            try:
                yield Detour(ASYNCIO, thread, asyncio.CancelledError, run)
            finally:
                loop.call_soon_threadsafe(loop.stop)
                runner.join()
                loop.close()


class InterruptAt(trio.abc.Instrument):
    """Interrupts a blocking or asyncio caller after the n-th Trio step that works on its call.

    Entering a lock may have no Trio task of its own. Then the steps of all tasks count, because any
    of them may advance the lock's requests.
    """

    def __init__(self, way: Detour, number: int) -> None:
        self._way = way
        self.left = number
        way.thread.bridged_calls.clear()
        way.thread.blocks.clear()

    def after_task_step(self, task: trio.lowlevel.Task) -> None:
        thread = self._way.thread
        if task in thread.bridged_calls[:1]:
            self._count(task.context[HOME])
        elif thread.blocks and thread.blocks[0].block and not thread.blocks[0].block._is_entered:
            self._count(thread.blocks[0]._ask)

    def _count(self, tell: Callable[[Visit], object]) -> None:
        self.left -= 1
        if not self.left:
            tell(Visit(self._interrupt, Body(self._way.thread, lambda: None)))

    def _interrupt(self) -> None:
        raise self._way.interruption


@contextmanager
def interrupting(way: Detour, number: int) -> Iterator[InterruptAt]:
    instrument = InterruptAt(way, number)
    trio.lowlevel.add_instrument(instrument)
    try:
        yield instrument
    finally:
        trio.lowlevel.remove_instrument(instrument)


async def interrupted_at(way: Detour, number: int, attempt: TrioAdapter) -> bool:
    """Enter and leave a recipe's `with` block, and interrupt the caller at Trio step `number`.

    Return whether that step was reached.
    """
    with interrupting(way, number) as instrument, suppress(way.interruption):
        async with attempt:
            pass
    return instrument.left <= 0


def through(way: Detour, zk: client.Client) -> Any:
    return TrioAdapter(way.flavour.wrap(zk, way.thread), way)
