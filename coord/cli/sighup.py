"""Tells the two meanings of SIGHUP apart: the terminal has hung up, or the log was rotated.

1. SIGHUP ends the command only if the command was started from a terminal without `nohup`, and that
   terminal closes at the same moment. A shell that is left by `exit` sends no signal. Its jobs then
   run on as services, and a later SIGHUP is logrotate's.
2. After any other SIGHUP, standard output and error are reopened under the file names that they had
   at the start. A thread does that, so that a replica never waits for its log's disk.

This module imports nothing slow, so that the handler is installed early.
"""

import errno
import logging
import math
import os
import selectors
import signal
import stat
import threading
import time
from collections.abc import Callable
from contextlib import suppress
from typing import Final, Self

from coord.base.host import unix

LOG = logging.getLogger("coord.cli.hangups")
SAME_MOMENT_S: Final = 0.5
"""A shell forwards SIGHUP just before it exits, and `sudo` may do so just after."""
_STREAMS: Final = (1, 2)


class Hangups:
    """Handles SIGHUP by the module's rules. A hang-up becomes SIGTERM."""

    def __init__(self) -> None:
        self._before = signal.getsignal(unix.SIGHUP)
        self._logs = {each: name for each in _STREAMS if (name := _file_name(each))}
        self._is_bound = self._before != signal.SIG_IGN and _has_terminal()
        self._session = _session_leader() if self._is_bound else None
        """Readable once the shell exits. If the system lacks that, the thread polls the
        terminal."""
        self._came_s = -math.inf
        self._left_s = math.inf
        """When the session's leader, usually the shell, exited."""
        self._is_ending = False
        self._pass_on: Callable[[], None] = lambda: None
        self._woken, self._wake = os.pipe()
        unix.set_blocking(self._wake, False)

    def __enter__(self) -> Self:
        signal.signal(unix.SIGHUP, self._come)
        threading.Thread(target=self._wait, name="hangups", daemon=True).start()
        return self

    def __exit__(self, *_exception: object) -> None:
        signal.signal(unix.SIGHUP, self._before)
        os.close(self._wake)

    def keep_nohup(self) -> None:
        """Under `nohup`, ignore the signal again, so that child processes inherit that."""
        if self._before == signal.SIG_IGN:
            signal.signal(unix.SIGHUP, signal.SIG_IGN)

    def pass_on(self, reload: Callable[[], None]) -> None:
        """Call `reload`, in another thread, after each SIGHUP that is not a hang-up."""
        self._pass_on = reload

    def take(self) -> bool:
        """Handle a SIGHUP. Return True if the terminal has hung up; otherwise reopen the logs."""
        self._came_s = time.monotonic()
        if self._is_bound and self._came_s < self._left_s + SAME_MOMENT_S and not _has_terminal():
            return True
        with suppress(BlockingIOError):  # the pipe is full, so the thread will wake anyway
            os.write(self._wake, b".")
        return False

    def _come(self, _number: int, _frame: object) -> None:
        # Shell and kernel each send SIGHUP. A second SIGTERM would abort a leader's hand-over.
        if self.take() and not self._is_ending:
            self._is_ending = True
            signal.raise_signal(signal.SIGTERM)

    def _wait(self) -> None:
        """Reopen the logs after each signal, and note when the shell exits."""
        watched = [each for each in (self._woken, self._session) if each is not None]
        look_s = SAME_MOMENT_S / 2 if self._is_bound and self._session is None else None
        while True:
            ready = _readable(watched, look_s)
            if self._session in ready or (look_s and not _has_terminal()):
                watched, look_s = [self._woken], None
                self._left_s = time.monotonic()
                if self._left_s < self._came_s + SAME_MOMENT_S:
                    os.kill(os.getpid(), unix.SIGHUP)  # the last signal was a hang-up after all
            elif not ready:
                continue
            elif os.read(self._woken, 4096):
                self._pass_on()
                self._open_logs()
            else:
                break
        os.close(self._woken)
        if self._session is not None:
            os.close(self._session)

    def _open_logs(self) -> None:
        faults = {}
        for descriptor, name in self._logs.items():
            try:
                _reopen(descriptor, name)
            except OSError as error:
                faults[name] = error.strerror
        for name, why in faults.items():
            LOG.warning(
                "SIGHUP: cannot reopen %s: %s; lines go to the old file. Let this user write the"
                " log file, and send SIGHUP again",
                name,
                why,
            )
        if not faults:
            done = "the log is reopened" if self._logs else "there is no log file to reopen"
            LOG.info("SIGHUP: %s", done)


def _has_terminal() -> bool:
    """Whether this process has a controlling terminal. A hang-up removes it."""
    try:
        os.close(os.open("/dev/tty", os.O_RDONLY | unix.O_NONBLOCK))
    except OSError as error:
        return error.errno in (errno.EMFILE, errno.ENFILE)  # out of descriptors: cannot tell
    return True


def _readable(descriptors: list[int], seconds: float | None) -> list[int]:
    """Wait for input. `select` would fail behind a thousand inherited descriptors."""
    with selectors.PollSelector() as selector:  # type: ignore[attr-defined,unused-ignore]
        for each in descriptors:
            selector.register(each, selectors.EVENT_READ)
        return [key.fd for key, _events in selector.select(seconds)]


def _session_leader() -> int | None:
    """Return a descriptor that becomes readable when the session's leader exits (Linux 5.3)."""
    with suppress(OSError):
        if hasattr(os, "pidfd_open"):
            return int(os.pidfd_open(unix.getsid(0)))
    return None


def _file_name(descriptor: int) -> str:
    with suppress(OSError):
        found = os.fstat(descriptor)
        if stat.S_ISREG(found.st_mode) and found.st_nlink:
            if hasattr(unix.fcntl, "F_GETPATH"):  # macOS
                name = unix.fcntl.fcntl(descriptor, unix.fcntl.F_GETPATH, bytes(1024))
                return os.fsdecode(name.partition(b"\0")[0])
            return os.readlink(f"/proc/self/fd/{descriptor}")
    return ""


def _reopen(descriptor: int, name: str) -> None:
    """Make a descriptor append to the named file. A new file gets the old file's mode."""
    old = os.fstat(descriptor)
    with suppress(FileNotFoundError):
        if os.path.samestat(old, os.stat(name)):
            return  # not rotated; do not reopen it, which may not be permitted
    new = os.open(name, os.O_WRONLY | os.O_APPEND | os.O_CREAT, stat.S_IMODE(old.st_mode))
    os.dup2(new, descriptor)
    os.close(new)
