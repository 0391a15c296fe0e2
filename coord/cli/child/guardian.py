"""The guardian: a process that kills the command of `coord lock` before the lock can be lost.

It is a separate process so that it works even if `coord lock` is stopped, hangs or is killed: then
no new deadline comes, or the pipe closes. It imports only the standard library, and starts in a few
milliseconds. `coord.cli.child.linux_guardian` runs it on Linux, `coord.cli.child.windows_jobs` on
Windows, `main` elsewhere.

It reads lines from standard input: first the process group, then deadlines by `clock`. Each
deadline replaces the previous one. `end DEADLINE` asks it to end the group; `done` dismisses it.

1. The group gets SIGTERM one grace period before the deadline, and SIGKILL when `KILL_SHARE` of
   that period is left. So nothing of the group runs at the deadline.
2. After SIGTERM, the deadline can only move nearer.
3. If the input ends without `done`, the group is killed at once.

The exit status is 1 if the guardian had to end the group without being asked to, else 0.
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
"""This share of the grace period is left for the kernel to carry out SIGKILL."""
LOOK_S = 1.0
"""The longest wait between readings of the clock, which runs on while the machine sleeps."""
_BOOTTIME = 7
"""The value of Linux's CLOCK_BOOTTIME. A Python built on an old system lacks that constant."""
BLOCKED = tuple(
    getattr(signal, f"SIG{name}")
    for name in ("HUP", "INT", "QUIT", "TERM", "USR1", "USR2", "BREAK")
    if hasattr(signal, f"SIG{name}")
)
"""`coord lock` forwards these signals to the command. The guardian starts with them blocked,
because systemd and logrotate signal every process of a service."""


def clock() -> float:
    """Return the seconds since boot, including sleep. All processes share this clock."""
    # `time.monotonic` counts sleep on Windows, but not on macOS, where CLOCK_MONOTONIC does.
    which = _BOOTTIME if sys.platform == "linux" else getattr(time, "CLOCK_MONOTONIC", None)
    if which is not None and hasattr(time, "clock_gettime"):
        return float(time.clock_gettime(which))
    return time.monotonic()


class Guardian:
    """Decides when to signal the group."""

    def __init__(self, grace_s: float, send: Callable[[int, int], None]) -> None:
        self.grace_s = grace_s
        self._send = send
        self.group = 0
        self.deadline = float("inf")
        self.has_signalled = False
        """Whether SIGTERM was sent."""
        self.was_requested = False
        """Whether `coord lock` had sent `end` before SIGTERM."""
        self.is_over = False

    def watch(self, take: Callable[[float], bytes | None]) -> int:
        """Run until the group is killed or `done` arrives. Return the exit status.

        `take(seconds)` waits for input, and returns None if none came in that time.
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
        return 1 if self.has_signalled and not self.was_requested else 0

    def read(self, line: bytes) -> None:
        """Handle one line of input."""
        if line == b"done":
            self.is_over = True
        elif not self.group:
            self.group = int(line)
        else:
            word, _space, number = line.rpartition(b" ")
            self.was_requested |= word == b"end" and not self.has_signalled
            deadline = float(number)
            self.deadline = min(self.deadline, deadline) if self.has_signalled else deadline

    def act(self, now: float) -> float:
        """Send the signal that is due. Return the seconds until the next one."""
        kill_at = self.deadline - self.grace_s * KILL_SHARE
        if now >= kill_at:
            self.kill()
        elif now >= self.deadline - self.grace_s and not self.has_signalled:
            self.has_signalled = True
            self._signal(signal.SIGTERM)
            if hasattr(signal, "SIGCONT"):
                self._signal(signal.SIGCONT)  # a stopped process cannot exit
        return max(0.0, (kill_at if self.has_signalled else self.deadline - self.grace_s) - now)

    def kill(self) -> None:
        """Kill the group."""
        self.has_signalled = self.is_over = True
        self._signal(KILL)

    def _signal(self, number: int) -> None:
        if self.group:
            with suppress(ProcessLookupError, PermissionError):
                self._send(self.group, number)


def _take(seconds: float) -> bytes | None:
    return os.read(0, 4096) if select.select([0], [], [], seconds)[0] else None


def main() -> None:
    """Run the guardian of a process group. The program's argument is the grace period."""
    if sys.platform != "win32":
        sys.exit(Guardian(float(sys.argv[1]), os.killpg).watch(_take))
