"""Starts the background thread that runs Trio for the clients of threads and asyncio."""

import threading
from collections.abc import Callable
from queue import SimpleQueue
from typing import TypeVar

import trio
from outcome import Error, Outcome, Value

from coord.client._flavours.mailbox import Bell, Mailbox
from coord.client._poller import install_poller
from coord.client._process.exit_and_fork import THREAD_NAME
from coord.host.clock import steady_trio

Made = TypeVar("Made")


def start_thread(make: Callable[[Mailbox, trio.Nursery], Made]) -> Made:
    """Start the thread, and return what `make` returns there. Raise why it cannot start."""
    begun: SimpleQueue[Outcome[Made]] = SimpleQueue()
    is_running = False

    async def live() -> None:
        nonlocal is_running
        steady_trio(as_monotonic=True)  # for `stale_since`
        bell = await install_poller() or Bell()
        async with trio.open_nursery() as nursery:
            begun.put(Value(make(Mailbox(bell.ring), nursery)))
            is_running = True
            await bell.answer()

    def run() -> None:
        try:
            trio.run(live)
        except BaseException as error:  # for example, no free file descriptor
            if is_running:
                raise
            error.add_note(
                "coord's client could not start its background thread: check the limits on"
                " threads and open files (ulimit -u, ulimit -n)"
            )
            begun.put(Error(error))

    threading.Thread(target=run, name=THREAD_NAME, daemon=True).start()
    return begun.get().unwrap()
