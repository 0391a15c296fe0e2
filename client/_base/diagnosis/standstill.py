"""Finds the program's code that blocks Trio while a lock is held, and logs its file and line.

While a task blocks, as in `time.sleep`, the client's tasks cannot run: they send no ping, and locks
are lost. Trio cannot report that itself. So while the client holds a lock or a leadership, a thread
checks once a second that Trio is making progress.

When a lock is lost, its *body*, the code in its `async with` block, is cancelled. A body that waits
for a thread or is shielded goes on without the lock. Its line is logged too.
"""

import logging
import os
import sys
import threading
import traceback
from collections.abc import Callable, Iterable
from contextlib import suppress
from functools import cache
from itertools import takewhile
from pathlib import Path
from types import FrameType

import trio

import coord
from coord.base.host.clock import monotonic

PATIENCE_SECONDS = 1.0
"""The interval of the checks, and so how long a standstill may last without a warning."""

_STDLIB = f"{Path(threading.__file__).parent}{os.sep}"
_LOOPS = (f"{Path(trio.__file__).parent}{os.sep}", f"{_STDLIB}asyncio{os.sep}")
_INSTALLED = {"site-packages", "dist-packages"}
_CLIENT = f"{Path(__file__).parents[2]}{os.sep}"
_COMMANDS = f"{Path(coord.__file__).with_name('cli')}{os.sep}"
"""The folder of coord's own commands. Warnings skip its frames, which a user cannot change."""
_LOCKING = f"{Path(_CLIENT, '_locks', 'queue')}{os.sep}"
_RELEASES = {"__aexit__", "release", "remove", "_remove_by"}
"""The functions in that folder in which a task waits, briefly, for the release of another hold."""

_log = logging.getLogger("coord.client.standstill")


def frame_of(thread: int) -> FrameType | None:
    """Return a thread's current frame; None if the thread has ended, or Python does not tell."""
    frames: dict[int, FrameType] = getattr(sys, "_current_frames", dict)()
    return frames.get(thread)


def line_of(thread: int) -> str | None:
    """Return a thread's current line, in the program's code rather than a library's if possible.

    If the thread runs an event loop, the line is that of the running task.
    """
    frame = frame_of(thread)
    stack = reversed(traceback.extract_stack(frame)) if frame is not None else ()
    return _line_in(takewhile(lambda each: not each.filename.startswith(_LOOPS), stack))


def line_awaited(coroutine: object) -> str | None:
    """Return the line at which a coroutine waits; None where it waits for the client."""
    frames = []
    while (frame := getattr(coroutine, "cr_frame", None)) is not None:
        frames.append((frame, frame.f_lineno))
        coroutine = getattr(coroutine, "cr_await", None)
    stack = reversed(traceback.StackSummary.extract(frames))
    inner = [each for each in stack if not each.filename.startswith(_LOOPS)]
    return _line_in(inner) if inner and not inner[0].filename.startswith(_CLIENT) else None


def _line_in(stack: Iterable[traceback.FrameSummary]) -> str | None:
    installed = []
    own = []
    for each in stack:
        if each.filename.startswith((_CLIENT, _COMMANDS, *_LOOPS)):
            continue
        if _is_installed(each.filename):
            installed.append(each)
        elif not each.filename.startswith((_STDLIB, "<frozen ", "<attrs ")):
            own.append(each)
    for found in (*own[:1], *installed[:1]):
        return f"{found.filename}, line {found.lineno}, in {found.name}: {found.line}"
    return None


@cache
def _is_installed(file: str) -> bool:
    """Whether a file belongs to a library, even outside site-packages, as with pex or Bazel."""
    path = Path(file)
    return not _INSTALLED.isdisjoint(path.parts) or any(
        each.name in _installed_in(each.parent) for each in (path, *path.parents)
    )


@cache
def _installed_in(folder: Path) -> set[str]:
    names: set[str] = set()
    with suppress(OSError):
        for info in folder.glob("*.dist-info"):
            try:
                lines = (info / "RECORD").read_text("utf-8", "replace").splitlines()
            except OSError:  # reproducible builds have no RECORD
                lines = [info.name.partition("-")[0].lower()]
            names |= {line.partition(",")[0].partition("/")[0] for line in lines}
    return names


def watch_end(path: str, body: trio.lowlevel.Task, has_ended: Callable[[], bool]) -> None:
    """Log the line of a body whose lock is lost, unless the body ends within 1 s."""

    async def warn_until_ended() -> None:
        await trio.sleep(PATIENCE_SECONDS)
        while not has_ended():
            stack = traceback.StackSummary.extract(body.iter_await_frames())
            line = _line_in(reversed(stack))  # None: the body runs in another thread or loop
            releases = [each for each in stack if each.name in _RELEASES]
            if line and not any(each.filename.startswith(_LOCKING) for each in releases):
                _log.warning(
                    "%s is no longer held, but the code in its block goes on, because it waits"
                    " for a thread or is shielded from cancellation, at %s: call held.check()"
                    " before each side effect there",
                    path,
                    line,
                )
                return
            await trio.sleep(PATIENCE_SECONDS)

    trio.lowlevel.spawn_system_task(warn_until_ended)


class Lookout(trio.abc.Instrument):
    """Checks from its own thread that Trio makes progress during a hold."""

    def __init__(self) -> None:
        self._trio = threading.get_ident()
        self._thread: threading.Thread | None = None
        self._over = threading.Event()
        self.is_needed = False
        self._is_idle = False
        self._turns = 0
        self.blocked_at: str | None = None
        """The line of the program that has blocked Trio, if one has."""

    def before_io_wait(self, _timeout: float) -> None:
        """Record that Trio is idle."""
        self._is_idle = True

    def after_io_wait(self, _timeout: float) -> None:
        """Record that Trio runs tasks."""
        self._is_idle = False
        self._turns += 1

    def switch(self, *, is_needed: bool) -> None:
        """Turn the checks on or off, and forget the last finding."""
        self.blocked_at = None
        if is_needed != self.is_needed:
            change = trio.lowlevel.add_instrument if is_needed else trio.lowlevel.remove_instrument
            change(self)
            self.is_needed = is_needed
        if self._thread is None and is_needed:
            self._thread = threading.Thread(
                target=self._watch_loop, name="coord lookout", daemon=True
            )
            with suppress(RuntimeError):  # no thread can start, as at exit: do without the checks
                self._thread.start()

    def end(self) -> None:
        """Stop the thread."""
        self.switch(is_needed=False)
        self._over.set()

    def _watch_loop(self) -> None:
        looked = monotonic()
        turns = -1
        while not self._over.wait(PATIENCE_SECONDS):
            before, looked = looked, monotonic()
            has_run = looked - before < 2 * PATIENCE_SECONDS  # else the whole process was paused
            stands = self.is_needed and not self._is_idle and turns == self._turns
            turns = self._turns
            if has_run and stands and self.blocked_at is None:
                self.blocked_at = line_of(self._trio)
                if self.blocked_at is not None:
                    _log.warning(
                        "the program blocks Trio's event loop at %s, so its locks will be lost:"
                        " run blocking code with trio.to_thread.run_sync",
                        self.blocked_at,
                    )
