"""Generates load on one recipe from many callers, over connections that delay every request."""

import random
from collections.abc import AsyncIterator, Callable
from contextlib import AsyncExitStack, asynccontextmanager, suppress
from itertools import count, cycle
from math import inf

import attrs
import trio

from coord import client
from coord.base.wire.numbers import OpCode
from tests.client.support.fake import Fake

READS = {OpCode.EXISTS, OpCode.GET_DATA, OpCode.GET_CHILDREN2, OpCode.PING, OpCode.REMOVE_WATCHES}


def _only_reads(frames: bytes) -> bool:
    while frames and int.from_bytes(frames[8:12]) in READS:
        frames = frames[4 + int.from_bytes(frames[:4]) :]
    return not frames


class DelayedLink(trio.abc.Stream):
    """A connection that delays requests, in order, and can limit the bandwidth of replies."""

    def __init__(self, fake: Fake, stream: trio.abc.Stream, seconds: float) -> None:
        self.read_seconds = seconds
        """The delay, in seconds, of reads and pings, which a replica answers without the leader."""
        self.bytes_a_second = inf
        """The bandwidth towards the client."""
        self.received = 0
        """The bytes that have reached the client."""
        self._free_at = -inf
        self._stream = stream
        self._seconds = seconds
        self._stall = (inf, 0.0)
        self._sent, self._under_way = trio.open_memory_channel(inf)
        fake.start_soon(self._carry)

    def stall_after(self, sends: int, seconds: float) -> None:
        """After `sends` more sends, delay the next one, and so all behind it, by `seconds`."""
        self._stall = (sends, seconds)

    async def _carry(self) -> None:
        with suppress(trio.BrokenResourceError, trio.ClosedResourceError):
            async for due, data in self._under_way:
                await trio.sleep_until(due)
                await self._stream.send_all(data)

    async def send_all(self, data: bytes) -> None:
        sends, seconds = self._stall
        self._stall = (sends - 1, seconds)
        usual = self.read_seconds if _only_reads(data) else self._seconds
        delay = seconds if sends == 0 else usual
        self._sent.send_nowait((trio.current_time() + delay, bytes(data)))

    async def receive_some(self, max_bytes: int | None = None) -> bytes:
        if self._free_at > trio.current_time():
            await trio.sleep_until(self._free_at)
        data = await self._stream.receive_some(max_bytes)
        self._free_at = trio.current_time() + len(data) / self.bytes_a_second
        self.received += len(data)
        return data

    async def wait_send_all_might_not_block(self) -> None:
        await trio.lowlevel.checkpoint()

    async def aclose(self) -> None:
        await self._stream.aclose()


@asynccontextmanager
async def distant_clients(
    fake: Fake, number: int, trip: float, links: list[DelayedLink] | None = None, **options
) -> AsyncIterator[list[client.Client]]:
    """Yield clients whose round trips take `trip` seconds. Add their connections to `links`."""

    async def dial(host: str, port: int) -> DelayedLink:
        link = DelayedLink(fake, await fake.open_stream(host, port), trip)
        if links is not None:
            links.append(link)
        return link

    async with AsyncExitStack() as stack:
        options = {"session_timeout": 40, **options}
        blocks = (fake.connect(open_stream=dial, **options) for _ in range(number))
        yield [await stack.enter_async_context(each) for each in blocks]


@attrs.define
class Crowd:
    """Many callers that contend for one recipe, spread round-robin over several clients."""

    clients: list[client.Client]
    block: Callable
    """A function of a client, the call's number and a timeout, which returns the recipe's block."""
    hold: float
    """The seconds for which each caller stays inside the recipe's `with` block."""
    entries: list[float] = attrs.Factory(list)
    inside: int = 0
    most_inside: int = 0
    most_late: float = 0.0
    """The most seconds by which a call has outlasted its timeout."""
    _numbers: count = attrs.Factory(count)

    async def call(self, zk: client.Client, timeout: float | None) -> bool:
        """Try the recipe once; return True if it was entered, and False after a timeout."""
        began = trio.current_time()
        try:
            async with self.block(zk, next(self._numbers), timeout):
                self._note_wait(began, timeout)
                self.entries.append(trio.current_time())
                self.inside += 1
                self.most_inside = max(self.most_inside, self.inside)
                await trio.sleep(self.hold)
                self.inside -= 1
        except client.TimedOut:
            self._note_wait(began, timeout)
            return False
        return True

    async def insist(self, zk: client.Client, timeout: float) -> None:
        """Call the recipe again after each timeout, until it has been entered once."""
        while not await self.call(zk, timeout):
            pass

    async def capacity(self, callers: int, entries: int) -> float:
        """Return the acquisitions per second of `callers` tasks that loop without a timeout."""

        async def keep_calling(zk: client.Client) -> None:
            while len(self.entries) <= first + entries:
                await self.call(zk, None)

        first = len(self.entries) + callers
        async with trio.open_nursery() as nursery:
            for _, zk in zip(range(callers), cycle(self.clients)):
                nursery.start_soon(keep_calling, zk)
        return entries / (self.entries[first + entries] - self.entries[first])

    async def arrive(self, caller: Callable, timeout: float, rate: float, seconds: float) -> None:
        """Start `rate` callers per second for `seconds`, then wait until all have finished."""
        clients = cycle(self.clients)
        start = trio.current_time()
        async with trio.open_nursery() as nursery:
            for number in range(round(rate * seconds)):
                await trio.sleep_until(start + (number + random.random()) / rate)
                nursery.start_soon(caller, next(clients), timeout)

    async def goodput(self, timeout: float, rate: float, seconds: float) -> float:
        """Start `rate` callers per second, and return the acquisitions per second over `seconds`.

        The measurement begins after a warm-up of 1.25 times the callers' `timeout`.
        """
        start = trio.current_time() + 1.25 * timeout
        await self.arrive(self.call, timeout, rate, 1.25 * timeout + seconds)
        return sum(start < each <= start + seconds for each in self.entries) / seconds

    def _note_wait(self, began: float, timeout: float | None) -> None:
        self.most_late = max(self.most_late, trio.current_time() - began - (timeout or inf))
