"""A network that delays what the servers send, and can hold it back to deliver it in one piece."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

import trio

from coord import client


class SlowLine(trio.abc.Stream):
    """The connection of one client. Requests arrive at once, replies and events after `delay`."""

    def __init__(self, servers) -> None:
        self.delay = 0.0
        self.is_open = trio.Event()
        """While it is not set, nothing arrives."""
        self.is_open.set()
        self._servers = servers
        self._stream: trio.abc.Stream | None = None

    async def dial(self, host: str, port: int) -> trio.abc.Stream:
        self._stream = await self._servers.open_stream(host, port)
        return self

    @asynccontextmanager
    async def connect(self, **options) -> AsyncIterator[client.Client]:
        here = {"open_stream": self.dial, "clock": trio.current_time, "session_timeout": 30}
        async with client.connect(self._servers.hosts, **here | options) as zk:
            yield zk

    async def receive_some(self, max_bytes: int | None = None) -> bytes:
        data = bytes(await self._stream.receive_some(max_bytes))
        await trio.sleep(self.delay)
        if not self.is_open.is_set():
            await self.is_open.wait()
            with trio.move_on_after(0.001):
                while more := await self._stream.receive_some():
                    data += more
        return data

    async def send_all(self, data: bytes) -> None:
        await self._stream.send_all(data)

    async def wait_send_all_might_not_block(self) -> None:
        await self._stream.wait_send_all_might_not_block()

    async def aclose(self) -> None:
        await self._stream.aclose()
