"""The guardian of a held command: a process that ends it in time whatever becomes of the holder.

It is a process of its own so that the promise of `coord lock` stands even where `coord lock` itself
is stopped, hangs, or is killed: then no new deadline comes, or the pipe closes. It imports the
standard library only and starts in a few milliseconds (`python -I -S guardian.py SECONDS`).

On standard input it reads lines: first the process group, then deadlines, in seconds of the clock
below, each of which replaces the one before; `end` and a deadline when the holder wants the group
to end; `done` when it has. The rules:

1. SIGTERM goes to the group SECONDS before the deadline, SIGKILL `KILL_SHARE` of that before it:
   nothing of the group runs at the deadline.
2. Once SIGTERM was sent nothing takes it back; a deadline that comes later can only be nearer.
3. The end of its input, without `done`, is a deadline that has passed.

Its exit status is 1 when it had to end the group without being asked to, else 0.
On Windows `coord.cli.jobs` runs it.
"""

import os
import select
import signal
import sys
import time
from collections.abc import Callable
from contextlib import suppress

KILL = 9
"""SIGKILL, which has no name on Windows."""

KILL_SHARE = 0.2
"""Share of the grace that is left at SIGKILL, for the kernel to carry it out."""

LOOK_S = 1.0
"""How often to look at the clock, in seconds: it runs on while the machine sleeps."""


def clock() -> float:
    """Return the seconds since boot, those asleep included; all processes have the same."""
    # On macOS CLOCK_MONOTONIC runs on in sleep, and `time.monotonic` does not. On Windows it does.
    which = getattr(time, "CLOCK_BOOTTIME", getattr(time, "CLOCK_MONOTONIC", None))
    if which is not None and hasattr(time, "clock_gettime"):
        return float(time.clock_gettime(which))
    return time.monotonic()


class Guardian:
    """What it knows: whom it ends, and when."""

    def __init__(self, grace_s: float, send: Callable[[int, int], None]) -> None:
        self.grace_s = grace_s
        """Seconds between SIGTERM and the deadline."""
        self._send = send
        self.group = 0
        """The process group; 0 before it was told."""
        self.deadline = float("inf")
        """When nothing of the group may run any longer."""
        self.has_asked = False
        """Whether SIGTERM was sent."""
        self.was_told = False
        """Whether the holder wanted that."""
        self.is_over = False
        """Whether there is nothing more to do."""

    def watch(self, take: Callable[[float], bytes | None]) -> int:
        """Watch until the group has ended or had to be ended; return the exit status.

        `take` waits for input, so many seconds at most; None: nothing has come.
        """
        rest = b""
        while not self.is_over:
            wait_s = self.act(clock())
            if self.is_over or (piece := take(min(wait_s, LOOK_S))) is None:
                continue
            *lines, rest = (rest + piece).split(b"\n")
            for line in lines:
                self.read(line)
            if not piece and not self.is_over:
                self.kill()
        return 1 if self.has_asked and not self.was_told else 0

    def read(self, line: bytes) -> None:
        """Take what the holder says."""
        if line == b"done":
            self.is_over = True
        elif not self.group:
            self.group = int(line)
        else:
            word, _space, number = line.rpartition(b" ")
            self.was_told |= word == b"end" and not self.has_asked
            deadline = float(number)
            self.deadline = min(self.deadline, deadline) if self.has_asked else deadline

    def act(self, now: float) -> float:
        """Do what is due; return the seconds until the next thing is."""
        kill_at = self.deadline - self.grace_s * KILL_SHARE
        if now >= kill_at:
            self.kill()
        elif now >= self.deadline - self.grace_s:
            self._ask()
        return max(0.0, (kill_at if self.has_asked else self.deadline - self.grace_s) - now)

    def kill(self) -> None:
        """End the group at once."""
        self.has_asked = self.is_over = True
        self._signal(KILL)

    def _ask(self) -> None:
        if not self.has_asked:
            self.has_asked = True
            self._signal(signal.SIGTERM)
            if hasattr(signal, "SIGCONT"):
                self._signal(signal.SIGCONT)  # what stands still cannot end

    def _signal(self, number: int) -> None:
        if self.group:
            with suppress(ProcessLookupError, PermissionError):
                self._send(self.group, number)


def _take(seconds: float) -> bytes | None:
    return os.read(0, 4096) if select.select([0], [], [], seconds)[0] else None


if sys.platform != "win32" and __name__ == "__main__":
    signal.signal(signal.SIGHUP, signal.SIG_IGN)  # logrotate's, to every process of a service
    sys.exit(Guardian(float(sys.argv[1]), os.killpg).watch(_take))
