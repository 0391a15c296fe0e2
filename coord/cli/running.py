"""The base of `coord lock`, `elect` and `watch`, which stay connected and run a child command.

While a child runs, signals are forwarded to it. At any other time they end this process, except a
SIGHUP that is not a hang-up (see `hangups`).
"""

import abc
import errno
import os
import shutil
import signal
import sys
from collections.abc import Callable, Mapping, Sequence
from typing import IO, Final, NoReturn, Protocol, Self

import click
import trio

from coord import unix
from coord.cli.console import INTERRUPTED, REFUSED, UNAVAILABLE, WRONG, warn, with_reasons
from coord.cli.hangups import Hangups
from coord.cli.servers import client_config, connected, shown
from coord.client import Client, ClientConfig, ZooKeeperError

FORWARDED: Final = tuple(
    getattr(signal, f"SIG{name}")
    for name in ("HUP", "INT", "QUIT", "TERM", "USR1", "USR2", "BREAK")
    if hasattr(signal, f"SIG{name}")
)
NOT_FOUND: Final = 127
NOT_EXECUTABLE: Final = 126
"""These two are a shell's exit statuses for a command that cannot be started."""


class Running(abc.ABC):
    """One run of `coord lock`, `elect` or `watch`."""

    def __init__(self, hosts: str, path: str, command: Sequence[str]) -> None:
        self.hosts: Final = hosts
        self.path: Final = path
        self.command: Final = command
        self._child: Child | None = None
        self._status = 0
        self._has_hung_up: Callable[[], bool] = lambda: True
        """Handles a SIGHUP, and returns whether it was a hang-up. `main` replaces it."""

    def main(self) -> NoReturn:
        """Run, and exit with the status."""
        if self.command:
            refuse_missing(self.command)
        if (context := click.get_current_context(silent=True)) and unix.IS_HERE:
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
                async with connected(self._settings()) as zk:
                    await self._work(zk)
            except trio.TooSlowError:
                self._give_up(f"no server of {shown(self.hosts)} answers", UNAVAILABLE)
            except ZooKeeperError as error:
                path = self.path if self.path.isprintable() else repr(self.path)
                sentence = f"{type(error).__name__}: {path}"
                self._give_up(with_reasons(sentence, error), REFUSED)
            except ValueError as error:
                self._give_up(str(error), WRONG)
            nursery.cancel_scope.cancel()
        return self._status

    def _settings(self) -> ClientConfig:
        return client_config(self.hosts)

    @abc.abstractmethod
    async def _work(self, zk: Client) -> None:
        """Do the command's own work."""

    def _take(self, number: int) -> bool:
        """Handle a signal. Return whether to exit at once."""
        if self._child is not None:
            self._child.signal(number)
            return False
        self._status = 128 + number
        return True

    def _pass_on_reload(self) -> None:
        """Forward a SIGHUP that is not a hang-up: the child may be a service too."""
        if self._child is not None:
            self._child.signal(unix.SIGHUP)

    def _give_up(self, sentence: str, status: int) -> None:
        warn(sentence)
        self._status = status

    async def _take_signals(
        self,
        everything: trio.CancelScope,
        task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED,
    ) -> None:
        with trio.open_signal_receiver(*taken_signals()) as arriving:
            task_status.started()
            async for number in arriving:
                if unix.IS_HERE and number == unix.SIGHUP and not self._has_hung_up():
                    self._pass_on_reload()
                elif self._take(number):
                    everything.cancel()


def taken_signals() -> list[signal.Signals]:
    """Return the signals to forward. Those that were ignored at the start (`nohup`) stay so."""
    return [each for each in FORWARDED if signal.getsignal(each) != signal.SIG_IGN]


def refuse_missing(command: Sequence[str]) -> None:
    """Exit if the program does not exist, before any server is asked."""
    if shutil.which(command[0]) is None:
        number = errno.EACCES if os.path.exists(command[0]) else errno.ENOENT
        sys.exit(start_failure(command, OSError(number, os.strerror(number))))


class Child(Protocol):
    """A running command with all its processes: see `groups` and, for Windows, `jobs`."""

    group: int
    """The number by which the guardian signals it."""

    def __enter__(self) -> Self: ...

    def __exit__(self, *_exception: object) -> None: ...

    @property
    def status(self) -> int | None:
        """The exit status, or 128 + n after signal n; None while the child runs."""

    @property
    def has_left_some(self) -> bool:
        """Whether any of its processes still runs."""

    def signal(self, number: int) -> None:
        """Send a signal to all its processes."""

    async def wait(self) -> int:
        """Wait for the child, and return its exit status."""


def start_child(
    command: Sequence[str],
    environment: Mapping[str, str],
    stdin: IO[bytes] | None = None,
    prepare: Callable[[], object] | None = None,
) -> Child:
    """Start a command, with the arguments of `GroupChild`. Raises OSError."""
    if sys.platform != "win32" and unix.IS_HERE:
        from coord.cli.groups import GroupChild

        return GroupChild(command, environment, stdin, prepare)
    from coord.cli.jobs import JobChild

    assert prepare is None, "only a fork can call it"
    return JobChild(command, environment, stdin)


def start_failure(command: Sequence[str], error: OSError) -> int:
    """Say why a command could not be started; return the exit status for it."""
    warn(f"{command[0]}: {error.strerror}")
    return NOT_FOUND if isinstance(error, FileNotFoundError) else NOT_EXECUTABLE
