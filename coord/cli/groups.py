"""A command that runs on Unix, in a process group.

The command that is run has its own process group, so that a signal reaches all it has started, and,
where this one was started from a terminal, the terminal: then Ctrl-C reaches the child, and only
it, and it may read what is typed. Ctrl-Z stops the child, and then this command, as the shell
expects. In a pipeline, and behind a script, others may want the terminal, as a pager does: there
the child gets it when it asks for it.
"""

import os
import signal
import subprocess
import sys
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from typing import IO, Self

import trio

assert sys.platform != "win32"


class Terminal:
    """The terminal that this process was started from, while the child has it."""

    def __init__(self) -> None:
        self._fd = -1
        with suppress(OSError):
            self._fd = os.open("/dev/tty", os.O_RDWR)

    @property
    def foreground(self) -> int:
        """The process group in the foreground there; 0 when there is no terminal."""
        with suppress(OSError):
            return os.tcgetpgrp(self._fd) if self._fd >= 0 else 0
        return 0

    @property
    def is_ours(self) -> bool:
        """Whether this process is in the foreground there."""
        return self.foreground == os.getpgrp()

    def give(self, group: int) -> None:
        """Put a process group into the foreground."""
        # Whoever does this from the background would be stopped by SIGTTOU.
        before = signal.signal(signal.SIGTTOU, signal.SIG_IGN)
        with suppress(OSError):
            os.tcsetpgrp(self._fd, group)
        signal.signal(signal.SIGTTOU, before)

    def close(self) -> None:
        """Let go of it."""
        if self._fd >= 0:
            os.close(self._fd)
            self._fd = -1


class GroupChild:
    """A command that runs; a context that gives the terminal back at its end."""

    def __init__(
        self,
        command: Sequence[str],
        environment: Mapping[str, str],
        stdin: IO[bytes] | None = None,
        prepare: Callable[[], object] | None = None,
    ) -> None:
        """Start it. Raises OSError when it cannot be started.

        `environment` is added to this process's own. `stdin` replaces its standard input; such a
        child does not get the terminal. `prepare` is called in the child before the command runs.
        """
        self._terminal = Terminal()
        self._may_read = stdin is None
        self._wants_terminal = self._may_read and os.isatty(0) and os.isatty(1)
        self._has_terminal = self._wants_terminal and self._terminal.is_ours
        try:
            self._process = subprocess.Popen(
                command,
                env={**os.environ, **environment},
                stdin=stdin,
                process_group=0,
                preexec_fn=prepare,
            )
        except OSError:
            self._terminal.close()
            raise
        self.group: int = self._process.pid
        """Its process group."""
        if self._has_terminal:
            self._terminal.give(self.group)
            self.signal(signal.SIGCONT)  # it may have looked at the terminal before it had it

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_exception: object) -> None:
        if self._has_terminal:
            self._terminal.give(os.getpgrp())
        self._terminal.close()

    @property
    def status(self) -> int | None:
        """The exit status, 128 + n when signal n ended it; None while it runs."""
        code = self._process.poll()
        return code if code is None or code >= 0 else 128 - code

    @property
    def has_left_some(self) -> bool:
        """Whether something of its group runs, the child itself or what it started."""
        if self.status is None:
            return True
        try:
            os.killpg(self.group, 0)
        except ProcessLookupError:
            return False
        except PermissionError:
            pass  # it runs as somebody else, as behind sudo
        return True

    def signal(self, number: int) -> None:
        """Send a signal to all of its group; nothing happens when all has ended."""
        with suppress(ProcessLookupError, PermissionError):
            os.killpg(self.group, number)

    async def wait(self) -> int:
        """Return the exit status once it has ended."""
        with trio.open_signal_receiver(signal.SIGCHLD, signal.SIGCONT) as arriving:
            while (status := self.status) is None:
                if number := self._stopped_by():
                    self._stop(number)
                elif await anext(arriving) == signal.SIGCONT:
                    self._go_on()
        return status

    def _stopped_by(self) -> int:
        """Return which signal has stopped it since the last call; 0: none."""
        with suppress(ChildProcessError):
            pid, status = os.waitpid(self.group, os.WUNTRACED | os.WNOHANG)  # macOS has no waitid
            if pid and os.WIFSTOPPED(status):
                return os.WSTOPSIG(status)
            if pid:  # it has ended just now, and only this call is told how
                self._process.returncode = os.waitstatus_to_exitcode(status)
        return 0

    def _stop(self, number: int) -> None:
        """Stand still with the child, as if the terminal had told both; go on when told to."""
        if self._has_terminal:
            self._terminal.give(os.getpgrp())
            os.killpg(os.getpgrp(), signal.SIGTSTP)
            self._go_on()
        elif self._may_read and number in (signal.SIGTTIN, signal.SIGTTOU):
            self._wants_terminal = True
            if self._terminal.is_ours:
                self._go_on()
            else:  # in the background: the shell says so, and lets both go on with `fg`
                os.killpg(os.getpgrp(), number)

    def _go_on(self) -> None:
        """Let the child go on, in the foreground if this process was put there."""
        here = self._terminal.foreground in (os.getpgrp(), self.group)
        self._has_terminal = self._wants_terminal and here
        if self._has_terminal:
            self._terminal.give(self.group)
        self.signal(signal.SIGCONT)
