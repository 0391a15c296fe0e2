"""Runs a child command on Unix, in its own process group.

A signal to the group reaches everything that the child has started. If this process runs in a
terminal, the child gets the foreground: it can read input, and Ctrl-C reaches only the child.
Ctrl-Z stops the child and then this process, as the shell expects. In a pipeline or a script, a
pager may need the terminal, so there the child gets the foreground only once it tries to use it.
"""

import os
import signal
import subprocess
import sys
from collections.abc import Callable, Mapping, Sequence
from contextlib import AbstractContextManager, suppress
from typing import IO

import trio

assert sys.platform != "win32"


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
        self._may_read = stdin is None
        self._wants_terminal = self._may_read and os.isatty(0) and os.isatty(1)
        self._has_terminal = self._wants_terminal and _foreground() == os.getpgrp()
        variables = {**os.environ, **environment}
        self._process = subprocess.Popen(
            command, env=variables, stdin=stdin, process_group=0, preexec_fn=prepare
        )
        self.group: int = self._process.pid
        if self._has_terminal:
            _give_terminal(self.group)
            self.signal(signal.SIGCONT)  # it may have been stopped for using the terminal too early

    def __exit__(self, *_exception: object) -> None:
        if self._has_terminal:
            _give_terminal(os.getpgrp())

    @property
    def status(self) -> int | None:
        """The exit status, or 128 + n after signal n; None while the child runs."""
        code = self._process.poll()
        return code if code is None or code >= 0 else 128 - code

    @property
    def has_left_some(self) -> bool:
        """Whether any process of the group still runs."""
        if self.status is None:
            return True
        try:
            os.killpg(self.group, 0)
        except ProcessLookupError:
            return False
        except PermissionError:
            pass  # it runs as another user, as under sudo
        return True

    def signal(self, number: int) -> None:
        """Send a signal to the group, if any of it is left."""
        with suppress(ProcessLookupError, PermissionError):
            os.killpg(self.group, number)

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
