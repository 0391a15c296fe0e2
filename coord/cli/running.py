"""What stays connected and runs another command: the ground of `coord lock`, `elect` and `watch`.

Signals are taken from the first moment on: they reach the command while one runs, and end all else,
but for a SIGHUP that comes from no terminal (`hangups`).
What goes wrong with the servers is said in one line, and in the exit status.

The command that is run has its own process group, so that a signal reaches all it has started, and,
where this one was started from a terminal, the terminal: then Ctrl-C reaches the child, and only
it, and it may read what is typed. Ctrl-Z stops the child, and then this command, as the shell
expects. In a pipeline, and behind a script, others may want the terminal, as a pager does: there
the child gets it when it asks for it.
"""

import abc
import errno
import os
import shutil
import signal
import subprocess
import sys
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from typing import IO, Final, NoReturn, Self

import click
import trio

from coord.cli.console import INTERRUPTED, REFUSED, UNAVAILABLE, WRONG
from coord.cli.hangups import Hangups
from coord.cli.servers import CONNECTED_WITHIN_S, client_config, shown
from coord.client import Client, ClientConfig, ZooKeeperError, connect
from coord.client.servers import await_names

FORWARDED: Final = (
    signal.SIGHUP,
    signal.SIGINT,
    signal.SIGQUIT,
    signal.SIGTERM,
    signal.SIGUSR1,
    signal.SIGUSR2,
)
"""Signals to this process that are meant for the child."""

NOT_FOUND: Final = 127
"""Exit status for a command that does not exist, as a shell's."""

NOT_EXECUTABLE: Final = 126
"""Exit status for a command that cannot be started, as a shell's."""


class Running(abc.ABC):
    """One run of such a command."""

    def __init__(self, hosts: str, path: str, command: Sequence[str]) -> None:
        self.hosts: Final = hosts
        """The servers."""
        self.path: Final = path
        """The znode that it is about."""
        self.command: Final = command
        """What runs; empty: nothing."""
        self._child: Child | None = None
        """What runs now."""
        self._status = 0
        self._has_hung_up: Callable[[], bool] = lambda: True
        """Takes a SIGHUP, and tells whether it comes from the terminal; `main` knows better."""

    def main(self) -> NoReturn:
        """Run it, and end this process with the exit status."""
        if self.command:
            refuse_missing(self.command)
        if context := click.get_current_context(silent=True):
            hangups: Hangups = context.obj
            self._has_hung_up = hangups.take
            if self.command:
                hangups.keep_nohup()
        try:
            sys.exit(trio.run(self.run))
        except KeyboardInterrupt:
            sys.exit(INTERRUPTED)

    async def run(self) -> int:
        """Return the exit status."""
        async with trio.open_nursery() as nursery:
            await nursery.start(self._take_signals, nursery.cancel_scope)
            try:
                await self._connect()
            except trio.TooSlowError:
                self._give_up(f"no server of {shown(self.hosts)} answers", UNAVAILABLE)
            except ZooKeeperError as error:
                path = self.path if self.path.isprintable() else repr(self.path)
                sentence = f"{type(error).__name__}: {path}"
                self._give_up("; ".join([sentence, *getattr(error, "__notes__", ())]), REFUSED)
            except ValueError as error:
                self._give_up(str(error), WRONG)
            nursery.cancel_scope.cancel()
        return self._status

    def _settings(self) -> ClientConfig:
        """Return how to connect."""
        return client_config(self.hosts)

    @abc.abstractmethod
    async def _work(self, zk: Client) -> None:
        """Do what it is for."""

    def _take(self, number: int) -> bool:
        """Take a signal; return whether everything shall end at once."""
        if self._child is not None:
            self._child.signal(number)
            return False
        self._status = 128 + number
        return True

    def _pass_on_reload(self) -> None:
        """Let the child have a SIGHUP that comes from no terminal: it may be a service, too."""
        if self._child is not None:
            self._child.signal(signal.SIGHUP)

    def _give_up(self, sentence: str, status: int) -> None:
        print(f"coord: {sentence}", file=sys.stderr)
        self._status = status

    async def _take_signals(
        self,
        everything: trio.CancelScope,
        task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED,
    ) -> None:
        with trio.open_signal_receiver(*taken_signals()) as arriving:
            task_status.started()
            async for number in arriving:
                if number == signal.SIGHUP and not self._has_hung_up():
                    self._pass_on_reload()
                elif self._take(number):
                    everything.cancel()

    async def _connect(self) -> None:
        config = self._settings()
        await await_names(config.hosts.addresses)
        with trio.fail_after(CONNECTED_WITHIN_S) as scope:
            async with connect(config) as zk:
                scope.deadline = float("inf")
                await self._work(zk)


def taken_signals() -> list[signal.Signals]:
    """Return what is to be forwarded, less what whoever started us wants ignored, as `nohup`."""
    return [each for each in FORWARDED if signal.getsignal(each) != signal.SIG_IGN]


def refuse_missing(command: Sequence[str]) -> None:
    """End this process, before anything is asked of servers, when there is no such program."""
    if shutil.which(command[0]) is None:
        number = errno.EACCES if os.path.exists(command[0]) else errno.ENOENT
        sys.exit(start_failure(command, OSError(number, os.strerror(number))))


class Terminal:
    """The terminal that this process was started from, while the child has it."""

    def __init__(self) -> None:
        self._fd = -1
        with suppress(OSError):
            self._fd = os.open("/dev/tty", os.O_RDWR | os.O_CLOEXEC)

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


class Child:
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


def start_failure(command: Sequence[str], error: OSError) -> int:
    """Say why a command could not be started; return the exit status for it."""
    print(f"coord: {command[0]}: {error.strerror}", file=sys.stderr)
    return NOT_FOUND if isinstance(error, FileNotFoundError) else NOT_EXECUTABLE
