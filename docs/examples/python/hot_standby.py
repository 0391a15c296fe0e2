"""A hot standby: only the leader listens, and it publishes its port.

Output:
    b'hello from the leader'
"""

import asyncio
import signal
from contextlib import closing, suppress

from coord import client


async def serve(term: client.asyncio.Term) -> None:
    async def answer(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with closing(writer):
            term.check()  # asyncio does not cancel this handler when the term ends
            writer.write(b"hello from the leader")

    async with await asyncio.start_server(answer, "127.0.0.1", 0) as server:  # your address
        port = server.sockets[0].getsockname()[1]
        await term.update(b"%d" % port)
        # For this example: one caller. Yours goes on with `await server.serve_forever()`.
        reader, writer = await asyncio.open_connection("127.0.0.1", port)
        print(await reader.read())
        writer.close()


async def main() -> None:
    if task := asyncio.current_task():  # at SIGTERM, close the port and hand over at once
        asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, task.cancel)
    async with client.asyncio.connect(wait=False) as zk:  # it also starts during an outage
        await zk.run_leader("/services/greeter", serve, restart=client.Backoff(longest=60))


with suppress(asyncio.CancelledError):
    asyncio.run(main())
