"""A process that holds a lock with `release_on_crash`, for tests that kill or disturb it.

    python -m tests.ensemble.support.scripted_holder URL LOCK [threads|daemon|asyncio|trio]

It prints its log, and "holds" once it has the lock. With `threads`, the default, it carries out
commands from its standard input, and prints "done" after each. With `daemon`, any input makes it
begin to exit. With `asyncio` or `trio`, it reads no input.
"""

import asyncio  # noqa: TID251 - one of the flavours
import gc
import logging
import os
import signal
import socket
import sys
import threading
import time
import warnings

import trio

from coord import client
from coord.client._base.runtime.poller import POLLER
from coord.client._flavours import bridge


def say(*words):
    os.write(1, " ".join(map(str, words)).encode() + b"\n")


def in_background(work):
    threading.Thread(target=work, daemon=True).start()


def keep_writing(zk, lock, pause_s):
    while True:
        zk.set(lock, b"")
        time.sleep(pause_s)


def flood_beside(url, lock):
    with client.blocking.connect(url) as second:
        keep_writing(second, lock, 0)


def compute():
    while True:
        sum(range(1000))


def break_trio():
    trio._core._run.GLOBAL_RUN_CONTEXT.runner.io_manager._epoll.close()
    if (poller := POLLER.get()) is not None:  # if it exists, the loop waits in this poller
        poller._epoll.close()


def fork():
    """Fork a child that sleeps. On SIGTERM it exits normally, through its `with` blocks."""
    warnings.filterwarnings("ignore", "This process .* is multi-threaded")
    if child := os.fork():
        return child
    try:
        signal.signal(signal.SIGTERM, lambda *_: sys.exit())
        say("child", os.getpid())
        time.sleep(600)
    finally:
        sys.exit()


def obey(zk, url, lock):
    orders = {
        "settle": lambda: [zk.sync() for _ in range(10)],  # lets the library's own requests finish
        "ask": lambda: in_background(zk.sync),
        "watch": lambda: zk.add_watch("/poked", recursive=True),
        "export": zk.export_session,
        "fork": fork,
        "fail in a task": lambda: setattr(zk._target._calls.loop, "tidy", None),
        "fail in Trio": lambda: bridge.trio_thread().soon(break_trio),
        "collect": gc.collect,
        "compute": lambda: in_background(compute),
        "write": lambda: in_background(lambda: keep_writing(zk, lock, 0.01)),
        "flood": lambda: in_background(lambda: keep_writing(zk, lock, 0)),
        "flood beside": lambda: in_background(lambda: flood_beside(url, lock)),
    }
    while order := os.read(0, 100).decode().strip():
        orders[order]()
        say("done")


def in_threads(url, lock):
    with client.blocking.connect(url, release_on_crash=True) as zk, zk.lock(lock):
        say("holds")
        obey(zk, url, lock)


class Lingering:
    """An object that finalizes all sockets at interpreter shutdown, as Python itself may do.

    It then sleeps, so that the process stays alive with its sockets finalized.
    """

    def __del__(self, write=os.write, sleep=time.sleep):
        for each in self.objects():
            if isinstance(each, self.socket):
                each.__del__()
        write(1, b"finalizes\n")
        sleep(600)

    objects = staticmethod(gc.get_objects)
    socket = socket.socket


def in_a_daemon(url, lock):
    """Exit while a daemon thread holds the lock.

    The client gets `open_stream`, so that the interpreter's exit does not close its session.
    """

    def hold():
        options = {"release_on_crash": True, "open_stream": trio.open_tcp_stream}
        with client.blocking.connect(url, **options) as zk, zk.lock(lock):
            say("holds")
            time.sleep(600)

    warnings.simplefilter("ignore", ResourceWarning)
    in_background(hold)
    os.read(0, 100)
    say("done")
    sys.lingering = Lingering()


async def in_tasks(connect, sleep, url, lock):
    async with connect(url, release_on_crash=True) as zk, zk.lock(lock):
        say("holds")
        await sleep(600)


def main(url, lock, flavour="threads"):
    logging.basicConfig(stream=sys.stdout, level=logging.INFO, format="%(message)s")
    if flavour == "trio":
        trio.run(in_tasks, client.connect, trio.sleep, url, lock)
    elif flavour == "asyncio":
        asyncio.run(in_tasks(client.asyncio.connect, asyncio.sleep, url, lock))
    elif flavour == "daemon":
        in_a_daemon(url, lock)
    else:
        in_threads(url, lock)


if __name__ == "__main__":
    main(*sys.argv[1:])
