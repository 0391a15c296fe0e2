"""The program's side of a lock that a *helper* process holds, so that it outlasts a kept GIL.

`_flavours/helper_process.py` is the other side, and describes the board and the link.

1. `check` asks nobody: it compares the clock with the deadline on the board. So a helper that is
   stopped or killed needs no special case. A loss is final.
2. The block is a Trio context manager behind `ThreadScope`. No signal handler interrupts it, and
   Ctrl-C and `fail_after` work as for any block.
3. While entering or leaving, the program kills a helper that has had no pulse for 30 s. It counts
   that time in ticks, because a clock also runs while both processes are paused.
4. Under the test kit the lock is an ordinary one. A fork has no hold.
"""

# ruff: noqa: E402  (the check must precede the imports that it guards)

from coord.client._flavours.late_loading import refuse_after_upgrade

refuse_after_upgrade()

import math
import mmap
import os
import pickle
import shutil
import signal
import sys
import tempfile
from collections.abc import AsyncIterator, Callable, Iterator
from contextlib import AbstractContextManager, asynccontextmanager, contextmanager, suppress
from datetime import timedelta
from functools import partial
from multiprocessing.connection import Pipe
from pathlib import Path
from typing import IO, Any, Final, NoReturn, Unpack

import attrs
import outcome
import trio

import coord
from coord.base.host import unix
from coord.base.host.clock import boottime
from coord.client._base.client_config import ClientConfig, Hosts, Overrides, refuse_odd_path
from coord.client._base.diagnosis.self_deadlock import ASKER, Asker
from coord.client._base.errors import BLOCK_ENDED, ClientClosed, LockLost, NothingToGuard
from coord.client._base.inputs.arguments import refuse_odd_data
from coord.client._base.public_names import publish_in
from coord.client._connection.dev_addresses import config_of
from coord.client._connection.unread_hosts import UnreadHosts
from coord.client._flavours.bridge import trio_thread
from coord.client._flavours.helper_process import TICK_SECONDS, Board, Grant, Request
from coord.client._flavours.threads import ThreadScope
from coord.client._locks.description import LockDescription
from coord.client._locks.missing_guard import unless_parent_holds
from coord.client._locks.queue.holding import HOLD_STAYS
from coord.client._process.exit_and_fork import CLOSERS, FORGETTERS, notice_fork
from coord.client._process.interception import current_interception
from coord.client._requests.waiting import seconds_to_wait
from coord.client._znodes.transactions import Guard
from coord.client.client import connect

SILENT_TICKS_MAX: Final = round(30 / TICK_SECONDS)
KILL_SECONDS: Final = 0.005
KILLS_MAX: Final = round(3 / KILL_SECONDS)
SHARED_MEMORY: Final = "/dev/shm"
SHARED_BYTES_MIN: Final = 2 << 20
"""The room that a large request needs there. Data jobs often fill a container's 64 MB."""

_START: Final = "from coord.client._flavours.helper_process import serve; serve()"
_OVERDUE: Final = (
    "its helper process has not confirmed in time that the session is still alive: that process is"
    " stopped or dead, or no server answers"
)
_FORKED: Final = "this process is a fork, and the hold belongs to its parent"


class _PlainPickler(pickle.Pickler):
    """Replaces subclasses of `str` and `bytes`: the helper cannot import the program's StrEnum."""

    def reducer_override(self, value: object) -> Any:
        if isinstance(value, str):
            return str, (str.__str__(value),)
        return (bytes, (bytes(value),)) if isinstance(value, bytes) else NotImplemented


class _Helper:
    """The helper, as its program sees it."""

    def __init__(self, request: Request) -> None:
        """Start the process."""
        self._reason = ""
        self.has_ended = False
        """Whether the block is over."""
        self._link, theirs = Pipe()
        with theirs, _nameless_file() as file:
            # A pipe would make the program wait until the helper has read a large request.
            file.write(Board(releases_at_death=request.config.release_on_crash))
            _PlainPickler(file).dump(request)
            file.flush()
            self._board = Board.from_buffer(mmap.mmap(file.fileno(), 0))
            self._pid: int | None = _spawn(theirs.fileno(), file.fileno())
        _helpers.add(self)

    def why_lost(self) -> str:
        """Return why the hold is not certain; "" if it is. Any thread may call this."""
        notice_fork()
        # The clock comes first: another thread may keep the GIL between the two readings.
        if boottime() >= self._board.deadline and not self._reason:
            reported = self._board.reason.decode(errors="replace")
            self._reason = self._reason or (_reported(reported) if reported else _OVERDUE)
        return self._reason

    async def reply(self) -> Grant | Exception | None:
        """Return the helper's next message, or None if it has ended (rule 3)."""
        silent = 0
        while not self._link.poll() and self._runs():
            pulse = self._board.pulse
            with trio.move_on_after(TICK_SECONDS):
                await trio.lowlevel.wait_readable(self._link.fileno())
            silent = silent + 1 if pulse == self._board.pulse else 0
            if silent > SILENT_TICKS_MAX:
                return None
        with suppress(EOFError, OSError):
            return self._link.recv() if self._link.poll() else None
        return None

    async def end(self) -> str:
        """Have the helper release the lock or stop waiting, and end; return why it lost a hold."""
        self._reason = self._reason or BLOCK_ENDED
        self.has_ended = self._board.is_left = True
        try:
            with trio.CancelScope(shield=True):
                # A helper without a pulse has no session yet, and now takes no lock.
                last = await self.reply() if self._board.pulse else None
                last = await self.reply() if isinstance(last, Grant) else last
                await self.kill()
        finally:
            self.let_go(BLOCK_ENDED)
        return _reported(last.reason) if isinstance(last, LockLost) else ""

    async def kill(self) -> None:
        """Kill the process, and wait up to 3 s for its end."""
        for _ in range(KILLS_MAX):
            if not self._runs():
                return
            assert self._pid is not None
            with suppress(ProcessLookupError, PermissionError):  # as after `os.setuid`
                os.kill(self._pid, unix.SIGKILL)
            await trio.sleep(KILL_SECONDS)

    def release_at_death(self) -> None:
        """Have the helper release the lock as soon as this process is gone."""
        self._board.releases_at_death = True

    def let_go(self, reason: str) -> None:
        """End the hold in this process, and close the descriptors of the link and the board."""
        self._reason = self._reason or reason
        self._board = Board()
        self._link.close()
        _helpers.discard(self)

    def _runs(self) -> bool:
        try:
            if sys.platform != "win32" and self._pid and os.waitpid(self._pid, os.WNOHANG)[0]:
                self._pid = None
        except ChildProcessError:  # the program reaps all its children, or ignores SIGCHLD
            self._pid = None
        return self._pid is not None


def _reported(reason: str) -> str:
    return f"its helper process reports: {reason}"


def _nameless_file() -> IO[bytes]:
    if hasattr(os, "memfd_create"):  # a container may have no folder to write to
        return open(os.memfd_create("coord"), "r+b")
    # conda's Python lacks that call. On a disk that stalls, the helper's writes to the board wait.
    with suppress(OSError):
        if shutil.disk_usage(SHARED_MEMORY).free >= SHARED_BYTES_MIN:
            return tempfile.TemporaryFile(dir=SHARED_MEMORY)
    return tempfile.TemporaryFile()


def _spawn(link: int, file: int) -> int:
    """Start the helper, and return its pid.

    `subprocess.Popen` waits until a pipe is closed. A fork in another thread can inherit that pipe,
    and the wait then lasts as long as the fork lives.
    """
    if sys.platform == "win32":  # for mypy: `_refuse_without_python` has raised before
        raise NotImplementedError
    free = max(link, file, 2) + 1
    return os.posix_spawn(
        sys.executable,
        [sys.executable, "-P", "-c", _START, str(free), str(free + 1)],
        {**os.environ, "PYTHONPATH": os.pathsep.join(_import_path())},
        file_actions=[
            (os.POSIX_SPAWN_DUP2, link, free),
            (os.POSIX_SPAWN_DUP2, file, free + 1),
            (os.POSIX_SPAWN_OPEN, 0, os.devnull, os.O_RDONLY, 0),
            (os.POSIX_SPAWN_OPEN, 1, os.devnull, os.O_WRONLY, 0),
        ],
        # Ctrl-Z must not reach the helper. It stays in the program's session, so that the kernel
        # wakes a stopped helper when the program dies.
        setpgroup=0,
        setsigmask=signal.valid_signals(),  # a service's signals reach all its processes
    )


def _import_path() -> list[str]:
    """Return where the helper finds this program's packages.

    The program may have changed its path or its folder since its own imports. So the folders from
    which it has loaded the standard library, coord and coord's dependencies come first.
    """
    homes = [str(Path(each.__file__ or "").parents[1]) for each in (coord, trio, attrs, outcome)]
    listed = sorted(
        map(str, sys.path), key=lambda each: (each not in homes, not os.path.isabs(each))
    )
    try:
        Path.cwd()
    except OSError:  # in a deleted folder, a relative entry keeps Python from starting
        listed = [*filter(os.path.isabs, listed)]
    return [str(Path(os.__file__).parent), *{each for each in homes if each not in listed}, *listed]


_helpers: Final[set[_Helper]] = set()
_open_blocks: Final[dict[Asker, tuple[Hosts, str]]] = {}
"""The servers and the path of each block that is open or waits, by the thread that has asked."""


def _release_at_exit() -> None:
    for each in _helpers.copy():
        each.release_at_death()


def _forget() -> None:
    _open_blocks.clear()
    for each in _helpers.copy():
        each.let_go(_FORKED)


CLOSERS.append(_release_at_exit)
FORGETTERS.append(_forget)


class HeldOutOfProcess:
    """A lock that `out_of_process_lock` holds."""

    def __init__(self, helper: _Helper, path: str, grant: Grant) -> None:
        self._helper = helper
        self._guard = attrs.evolve(grant.guard, is_over=lambda: helper.has_ended)
        self.path: str = path
        """The path, as the caller gave it."""
        self.token: int = grant.token
        """The fencing token: greater than that of every earlier holder."""

    def check(self) -> None:
        """Raise LockLost unless the hold is certain to be valid now. It sends no request."""
        if reason := self._helper.why_lost():
            raise LockLost(self.path, self.token, reason)

    def guard(self) -> Guard:
        """Return a guard: it makes any client's transaction fail with NoNode unless this is held.

            with client.blocking.out_of_process_lock("/locks/etl") as held:
                with zk.transaction() as both:
                    both.add(held.guard())
                    both.set_data("/state", b"...")

        Raises LockLost when the block has ended.
        """
        if self._helper.has_ended:
            raise NothingToGuard(self.path, self.token, self._helper.why_lost())
        return self._guard

    def __repr__(self) -> str:
        return f"HeldOutOfProcess(path={self.path!r}, token={self.token})"

    def __reduce__(self) -> NoReturn:
        raise TypeError(HOLD_STAYS)


def out_of_process_lock(
    path: str,
    data: bytes = b"",
    *,
    timeout: float | timedelta | None = None,
    hosts: str | ClientConfig | None = None,
    **overrides: Unpack[Overrides],
) -> AbstractContextManager[HeldOutOfProcess]:
    """Hold the lock at `path` through a helper process, for work that keeps the GIL.

        with client.blocking.out_of_process_lock("/locks/etl", timeout=60) as held:
            held.check()
            print(held.token)

    A program that hangs or is paused keeps this lock. A loss does not end the body's other calls of
    this library: use `held.check()`, `held.token` or `held.guard()`.

    data: as for `Client.lock`.
    timeout: as for `Client.lock`; it begins when the helper has started.
    hosts: as for `connect`.
    overrides: as for `connect`.

    Raises the errors of `Client.lock` and of `connect`, and ClientClosed if the helper dies or
    stands still for 30 s before it has the lock. Raises RuntimeError on Windows and in a frozen
    program, and ImportError after an upgrade of coord beneath the running program.
    """
    request = partial(_request, path, data, timeout, hosts, overrides)
    return ThreadScope(trio_thread(), partial(_holding, request))


def _request(
    path: str, data: bytes, timeout: object, hosts: str | ClientConfig | None, overrides: Overrides
) -> Request:
    refuse_odd_path(path)
    refuse_odd_data(data)
    config = config_of(hosts, overrides, "out_of_process_lock")
    return Request(os.getpid(), config, path, bytes(data or b""), seconds_to_wait(timeout))


@asynccontextmanager
async def _holding(make_request: Callable[[], Request]) -> AsyncIterator[object]:
    request = make_request()
    block = _through_helper if current_interception() is None else _in_this_process
    with _refusing_self_deadlock(request):
        async with block(request) as held:
            yield held


@contextmanager
def _refusing_self_deadlock(request: Request) -> Iterator[None]:
    asker, lock = ASKER.get(), (request.config.hosts, request.path)
    holders = [each for each, held in _open_blocks.items() if held == lock]
    if request.timeout == math.inf and any(map(asker.stops, holders)):
        raise RuntimeError(
            f"this thread already holds {request.path}, and would wait for itself for ever: pass"
            " the hold to the inner code, instead of taking the lock again"
        )
    _open_blocks[asker] = lock
    try:
        yield
    finally:
        del _open_blocks[asker]


@asynccontextmanager
async def _in_this_process(request: Request) -> AsyncIterator[object]:
    """Hold an ordinary lock, because no other process can reach the test kit."""
    async with (
        connect(request.config, wait=False) as zk,
        zk.lock(request.path, request.data, timeout=request.timeout) as held,
    ):
        yield held


@asynccontextmanager
async def _through_helper(request: Request) -> AsyncIterator[object]:
    _refuse_without_python()
    if isinstance(hosts := request.config.hosts, UnreadHosts):  # the file may set release_on_crash
        request = request._replace(config=hosts.read(request.config))
    helper = _Helper(request)
    try:
        wait, look = partial(_grant_of, helper, request.path), partial(_describe, request)
        until = trio.current_time() + request.timeout
        grant = await unless_parent_holds(wait, request.path, look, until)
        held = HeldOutOfProcess(helper, request.path, grant)
        held.check()
    except BaseException:
        await helper.end()
        raise
    try:
        yield held
    except Exception as error:
        await _release(helper, held, error)
        raise
    except BaseException:  # as with `zk.lock`, Ctrl-C goes before a loss
        await helper.end()
        raise
    await _release(helper, held, None)


async def _describe(request: Request) -> LockDescription:
    async with connect(request.config) as zk:
        return await zk.describe_lock(request.path)


async def _grant_of(helper: _Helper, path: str) -> Grant:
    reply = await helper.reply()
    if isinstance(reply, Grant):
        return reply
    await helper.kill()
    raise reply or ClientClosed(
        f"the helper process for {path} has died, or has stood still for 30 s, before it had the"
        " lock: see stderr for its error, and try again"
    )


async def _release(helper: _Helper, held: HeldOutOfProcess, error: Exception | None) -> None:
    """End the helper after a body that has raised `error`; raise LockLost after a loss."""
    seen_here = helper.why_lost()
    if reason := await helper.end() or seen_here:
        raise LockLost(held.path, held.token, reason) from error


def _refuse_without_python() -> None:
    refuse_after_upgrade()  # the helper would run the other release
    is_python = "python" in os.path.basename(sys.executable or "").lower()
    if not hasattr(os, "posix_spawn") or hasattr(sys, "frozen") or not is_python:
        raise RuntimeError(
            "out_of_process_lock needs Unix, and a Python in sys.executable, which is"
            f" {sys.executable!r}: use zk.lock, or start the program with `coord lock`. Under"
            " uWSGI, name your Python with --py-sys-executable"
        )


publish_in("coord.client.blocking", (HeldOutOfProcess, out_of_process_lock))
