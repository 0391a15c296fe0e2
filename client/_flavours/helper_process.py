"""The helper's side of `out_of_process_lock`: a process that holds an ordinary lock for a program.

The *program* is the helper's parent. They share a file in memory, which holds a `Board` and then
the pickled `Request`. Over a socket, the *link*, the helper sends a `Grant` once it holds the lock.
Its last message is its error, or None.

1. Every 50 ms the helper writes its hold's deadline on the board, and counts up its pulse.
2. The helper deletes the znode only when the program has left its block, even after a loss. It
   starts with all signals blocked, and never unblocks them.
3. The helper never asks the servers for `release_on_crash`, or its own death would free the lock
   of a program that still works.
4. The helper ends with its program, also after `exec`. If the block is still open, it releases the
   lock only after a regular exit, or with the program's `release_on_crash`. Otherwise the session
   expires, as after any holder's death.
5. The helper reports the program's pid, because operators end that process before they unlock.
"""

import ctypes
import logging.handlers
import mmap
import os
import pickle
import queue
import sys
from contextlib import suppress
from enum import Enum, auto
from multiprocessing.connection import Connection
from typing import Any, ClassVar, Final, NamedTuple, NoReturn

import trio

from coord.base.host.clock import boottime
from coord.client._base.client_config import ClientConfig
from coord.client._locks.locks import Held
from coord.client._session import introduction
from coord.client._znodes.transactions import Guard
from coord.client.client import Client, connect

TICK_SECONDS: Final = 0.05
LAST_RELEASE_SECONDS: Final = 1.0
"""How long the helper tries to release the lock of a program that has ended."""
REASON_BYTES: Final = 400
LOG_LINES_MAX: Final = 1000


class Board(ctypes.Structure):
    """The memory that a program and its helper share. Neither waits to read or write it."""

    _fields_: ClassVar[Any] = (
        # The helper writes these:
        ("deadline", ctypes.c_double),  # by `boottime`; 0 before and after the hold
        ("pulse", ctypes.c_uint64),  # 0 until the helper is about to connect
        ("reason", ctypes.c_char * REASON_BYTES),  # why the hold is lost
        # The program writes these:
        ("is_left", ctypes.c_bool),
        ("releases_at_death", ctypes.c_bool),
    )


class Request(NamedTuple):
    """The lock that the program wants."""

    program: int
    config: ClientConfig
    path: str
    data: bytes
    timeout: float


class Grant(NamedTuple):
    """The message that lets the program enter its block."""

    token: int
    guard: Guard


class _State(Enum):
    WAITING = auto()
    GRANTED = auto()
    """The program may be inside its block."""


class _Holder:
    """Takes the lock, and keeps it for as long as the program needs it."""

    def __init__(self, request: Request, board: Board, link: Connection[Any, Any]) -> None:
        self._request = request
        self._board = board
        self._link = link
        self._state = _State.WAITING
        self._waiting = trio.CancelScope()

    async def run(self) -> Exception | None:
        """Return the error that the program must raise, if any."""
        self._board.pulse += 1
        trio.lowlevel.spawn_system_task(self._follow_program)
        try:
            with self._waiting:
                async with connect(self._request.config, wait=False, release_on_crash=False) as zk:
                    await self._hold(zk)
        except Exception as error:  # noqa: BLE001  (the program raises it)
            return error
        return None

    async def _hold(self, zk: Client) -> None:
        request = self._request
        trio.lowlevel.spawn_system_task(_limit_connecting, zk, connecting := trio.CancelScope())
        try:
            async with zk.lock(request.path, request.data, timeout=request.timeout) as held:
                await self._publish(held)
        finally:
            connecting.cancel()  # the client's close would wait for that task

    async def _publish(self, held: Held) -> None:
        board = self._board
        try:
            while not board.is_left:
                board.deadline = boottime() + held.seconds_left()  # clock first: never too late
                if self._state is _State.WAITING:
                    self._state = _State.GRANTED
                    self.send(Grant(held.token, held.guard()))
                await trio.sleep(TICK_SECONDS)
        finally:
            board.reason = (held.lost or "").encode(errors="replace")[:REASON_BYTES]
            board.deadline = 0
            with trio.CancelScope(shield=True):  # rule 2
                while not board.is_left:  # noqa: ASYNC110
                    await trio.sleep(TICK_SECONDS)

    def send(self, message: Grant | Exception | None) -> None:
        """Send the program a message."""
        with suppress(OSError):  # the program has ended, as `_follow_program` will notice
            self._link.send(message)

    async def _follow_program(self) -> NoReturn:
        board = self._board
        while await self._has_program():
            board.pulse += 1
            self._withdraw_if_left()
        if board.is_left or board.releases_at_death or self._state is _State.WAITING:  # rule 4
            board.is_left = True
            self._withdraw_if_left()
            await trio.sleep(LAST_RELEASE_SECONDS)
        os._exit(0)

    async def _has_program(self) -> bool:
        """Wait for a tick, and return whether the program still runs."""
        with trio.move_on_after(TICK_SECONDS):
            await trio.lowlevel.wait_readable(self._link.fileno())
            return False  # the program sends nothing, so it has died or called `exec`
        return os.getppid() == self._request.program  # a fork may keep the link open

    def _withdraw_if_left(self) -> None:
        if self._board.is_left and self._state is _State.WAITING:
            self._waiting.cancel()


async def _limit_connecting(zk: Client, scope: trio.CancelScope) -> None:
    """Apply `connect_timeout` beside the lock's own timeout. The lock raises the error."""
    with scope, suppress(Exception):
        await zk._calls.loop.connected()  # noqa: SLF001


def _close_inherited(*kept: int) -> None:
    """Close the program's other inheritable files, such as a server's listening socket."""
    with suppress(OSError):  # this system does not list them
        for descriptor in {*map(int, os.listdir("/dev/fd"))} - {0, 1, 2, *kept}:
            with suppress(OSError):  # that of the listing
                if os.get_inheritable(descriptor):
                    os.close(descriptor)


def _log_in_a_thread() -> None:
    """Keep warnings from stopping the client: stderr may be a pipe that nobody reads."""
    lines: queue.Queue[logging.LogRecord] = queue.Queue(LOG_LINES_MAX)
    logging.raiseExceptions = False  # or a full queue would be reported on stderr
    logging.root.handlers = [logging.handlers.QueueHandler(lines)]
    logging.handlers.QueueListener(lines, logging.StreamHandler()).start()


def serve() -> NoReturn:
    """Be the helper. The command line has the descriptors of the link and of the shared file."""
    link, file = map(int, sys.argv[1:])
    _close_inherited(link, file)
    _log_in_a_thread()
    memory = mmap.mmap(file, 0)
    request: Request = pickle.loads(memory[ctypes.sizeof(Board) :])
    introduction.reported_pid = request.program
    holder = _Holder(request, Board.from_buffer(memory), Connection(link))
    holder.send(trio.run(holder.run))
    os._exit(0)
