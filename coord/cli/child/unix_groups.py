"""Runs a child command on Unix, in its own process group.

A signal to the group reaches everything that the child has started. If this process runs in a
terminal, the child gets the foreground: it can read input, and Ctrl-C reaches only the child.
Ctrl-Z stops the child and then this process, as the shell expects. In a pipeline or a script, a
pager may need the terminal, so there the child gets the foreground only once it tries to use it.
"""

import errno
import os
import select
import signal
import subprocess
import sys
from collections.abc import AsyncIterator, Callable, Mapping, Sequence
from contextlib import AbstractContextManager, suppress
from typing import IO, Final

import trio

from coord.cli.child import descendants, sleeps
from coord.cli.child.job_environment import job_environment

assert sys.platform != "win32"

RESUME_MS: Final = 100
"""If the guardian process has not reported the command's start after this long, send it SIGCONT. It
may have been stopped while the command is already running."""
_ENDING: Final = (signal.SIGINT, signal.SIGQUIT, signal.SIGTERM, signal.SIGKILL)


def _foreground() -> int:
    """Return the foreground process group of this process's terminal, or 0 without a terminal."""
    with suppress(OSError), open("/dev/tty", "r+b", buffering=0) as terminal:
        return os.tcgetpgrp(terminal.fileno())
    return 0


def _give_terminal(group: int) -> None:
    # From the background, this call would be stopped by SIGTTOU.
    before = signal.signal(signal.SIGTTOU, signal.SIG_IGN)
    with suppress(OSError), open("/dev/tty", "r+b", buffering=0) as terminal:
        os.tcsetpgrp(terminal.fileno(), group)
    signal.signal(signal.SIGTTOU, before)


class GroupChild(AbstractContextManager["GroupChild"]):
    """A running child. As a context manager, it takes the terminal back at the end."""

    def __init__(
        self,
        command: Sequence[str],
        environment: Mapping[str, str],
        stdin: IO[bytes] | None = None,
        prepare: Callable[[], object] | None = None,
    ) -> None:
        """Start the child. Raises OSError.

        `environment` is added to this process's own. A child that is given `stdin` does not get the
        terminal. `prepare` runs in the child before the command.
        """
        variables = job_environment(environment)
        # Python opens its own descriptors close-on-exec, so only the inherited ones stay open.
        self._process = subprocess.Popen(
            command,
            env=variables,
            stdin=stdin,
            close_fds=False,
            process_group=0,
            preexec_fn=prepare,
        )
        self._begin(self._process.pid, may_read=stdin is None)

    def _begin(self, group: int, *, may_read: bool) -> None:
        self.group: int = group
        self._may_read = may_read
        self._wants_terminal = may_read and os.isatty(0) and os.isatty(1)
        self._has_terminal = self._wants_terminal and _foreground() == os.getpgrp()
        if self._has_terminal:
            _give_terminal(self.group)
            self.signal(signal.SIGCONT)  # it may have been stopped for using the terminal too early

    def __exit__(self, *_exception: object) -> None:
        self.return_terminal()

    def return_terminal(self) -> None:
        """Give the terminal back to this process, which then gets Ctrl-C again."""
        if self._has_terminal:
            self._has_terminal = False
            _give_terminal(os.getpgrp())

    @property
    def status(self) -> int | None:
        """The exit status, or 128 + n after signal n; None while the child runs."""
        code = self._poll()
        return code if code is None or code >= 0 else 128 - code

    @property
    def has_left_some(self) -> bool:
        """Whether any process of the group still runs."""
        return self.status is None or descendants.has_members(self.group)

    @property
    def has_left_only_sleeps(self) -> bool:
        """Whether all that has outlived the child in its group are `sleep` commands."""
        return sleeps.are_all_of(self.group)

    def describe_leftovers(self) -> str:
        """Describe the group's processes that have outlived the child; "" if there are none."""
        if self.status is None or not descendants.has_members(self.group):
            return ""
        if descendants.can_be_found() and (members := [*descendants.members(self.group)]):
            return descendants.describe(members)
        return f"process group {self.group}" if descendants.has_members(self.group) else ""

    def describe_unkillable(self) -> str:
        """Describe the group's processes that this user may not signal; "" if there are none."""
        if descendants.can_be_found() and (members := [*descendants.members(self.group)]):
            return descendants.describe_unkillable(members)
        return f"process group {self.group}" if descendants.is_forbidden(-self.group) else ""

    def signal(self, number: int) -> None:
        """Send a signal to the group, if any of it is left."""
        with suppress(ProcessLookupError, PermissionError):
            os.killpg(self.group, number)

    def spare_daemons(self) -> None:
        """Do nothing: processes that have left the group are out of reach anyway."""

    def _poll(self) -> int | None:
        return self._process.poll()

    async def wait(self) -> int:
        """Wait for the child, and return its exit status."""
        with trio.open_signal_receiver(signal.SIGCHLD, signal.SIGCONT) as arriving:
            while (status := self.status) is None:
                if number := self._stopped_by():
                    self._stop(number)
                elif await anext(arriving) == signal.SIGCONT:
                    self._go_on()
        return status

    def _stopped_by(self) -> int:
        """Return the signal that has stopped the child since the last call, or 0."""
        with suppress(ChildProcessError):
            pid, status = os.waitpid(self.group, os.WUNTRACED | os.WNOHANG)  # macOS has no waitid
            if pid and os.WIFSTOPPED(status):
                return os.WSTOPSIG(status)
            if pid:  # the child has just exited, and only this call gets its status
                self._process.returncode = os.waitstatus_to_exitcode(status)
        return 0

    def _stop(self, number: int) -> None:
        """Stop together with the child, as if the terminal had signalled both."""
        if self._has_terminal:
            _give_terminal(os.getpgrp())
            os.killpg(os.getpgrp(), signal.SIGTSTP)
            self._go_on()
        elif self._may_read and number in (signal.SIGTTIN, signal.SIGTTOU):
            self._wants_terminal = True
            if _foreground() == os.getpgrp():
                self._go_on()
            else:  # in the background: the shell reports the stop, and `fg` resumes both
                os.killpg(os.getpgrp(), number)

    def _go_on(self) -> None:
        self._has_terminal = self._wants_terminal and _foreground() in (os.getpgrp(), self.group)
        if self._has_terminal:
            _give_terminal(self.group)
        self.signal(signal.SIGCONT)


class GuardiansChild(GroupChild):
    """A child of the guardian (`linux_guardian`). What ends it reaches all its descendants."""

    def __init__(
        self,
        guardian: subprocess.Popen[bytes],
        reports: int,
        tell: Callable[[str], object],
        *,
        adopts: bool,
    ) -> None:
        """Wait until the guardian has started the child. Raises OSError.

        `adopts` says that the guardian's orphans come to this process, which has no other children.
        The error is ChildProcessError if the guardian has ended without starting it.
        """
        self._guardian = guardian
        self._reports = reports
        self._tell = tell
        self._adopts = adopts
        self._reported: dict[bytes, int] = {}
        self._spares = False
        os.set_blocking(reports, False)
        (watched := select.poll()).register(reports, select.POLLIN)
        while self._reported.keys().isdisjoint((b"started", b"failed", b"exited")):
            if not watched.poll(RESUME_MS):
                guardian.send_signal(signal.SIGCONT)
            self._read()
        if (number := self._reported.get(b"failed")) is not None:
            raise OSError(number, os.strerror(number))
        if b"forked" not in self._reported:
            raise ChildProcessError(
                errno.ECHILD,
                "the guardian process, which supervises the command, ended before it could start"
                " the command; try again",
            )
        self._begin(self._reported[b"forked"], may_read=True)

    def _read(self) -> None:
        """Take in the guardian's reports. A pipe never cuts such short lines."""
        with suppress(BlockingIOError):
            words = os.read(self._reports, 1 << 16).split()
            self._reported.update(zip(words[::2], map(int, words[1::2]), strict=True))
            if not words:
                self._guardian.wait()
                self._reported.setdefault(b"exited", -signal.SIGKILL)  # it dies with its parent

    def _poll(self) -> int | None:
        self._read()
        return self._reported.get(b"exited")

    @property
    def has_left_some(self) -> bool:
        """Whether any descendant still runs, other than daemons that are spared."""
        if self.status is None:
            return True
        if b"empty" in self._reported:
            return False
        has_guardian = self._guardian.returncode is None
        if self._adopts and not has_guardian:
            descendants.reap()
        if self._spares or not (has_guardian or self._adopts):
            return descendants.has_members(self.group)
        return has_guardian or descendants.has_children()

    @property
    def _root(self) -> int | None:
        """The pid whose descendants are the command's processes: the guardian's, or else our own.

        None means that only the command's process group is to be signalled.
        """
        if self._spares:
            return None
        if self._guardian.poll() is None:
            return self._guardian.pid
        return os.getpid() if self._adopts else None

    def describe_unkillable(self) -> str:
        """Describe the command's descendants that this user may not signal; "" if there are none.

        After `spare_daemons`, processes that have left the process group are ignored.
        """
        if (root := self._root) is None:
            return super().describe_unkillable()
        return descendants.describe_unkillable(descendants.below(root))

    def spare_daemons(self) -> None:
        """From now on, leave alone the processes that have left the group."""
        if b"ending" not in self._reported:  # else the child has only obeyed the guardian
            self._spares = True
            self._tell("spare")

    def signal(self, number: int) -> None:
        """Send a signal to the group. One that asks it to end goes to all other descendants too."""
        if b"empty" in self._reported:
            return
        if number not in _ENDING or (root := self._root) is None:
            super().signal(number)
            return
        descendants.signal_all(root, self.group, number)
        if number != signal.SIGKILL:  # a stopped process cannot exit
            descendants.signal_all(root, self.group, signal.SIGCONT)

    async def wait(self) -> int:
        """Wait for the child, and return its exit status."""
        with trio.open_signal_receiver(signal.SIGCONT) as arriving:
            async with trio.open_nursery() as nursery:
                nursery.start_soon(self._resume_with, arriving)
                while (status := self.status) is None:
                    if number := self._reported.pop(b"stopped", 0):
                        self._stop(number)
                    else:
                        await trio.lowlevel.wait_readable(self._reports)
                nursery.cancel_scope.cancel()
        return status

    async def _resume_with(self, arriving: AsyncIterator[int]) -> None:
        async for _number in arriving:
            self._go_on()

    def _stop(self, number: int) -> None:
        if number in (signal.SIGTTIN, signal.SIGTTOU) and _foreground() == self.group:
            self.signal(signal.SIGCONT)  # the report dates from before it got the terminal
        else:
            super()._stop(number)
