"""The base of `coord lock`, `elect` and `watch`, which stay connected and run a child command.

While a child runs, signals are forwarded to it. At any other time they end this process. The
exception is a SIGHUP from logrotate rather than from a closed terminal (see `hangups`).
"""

import abc
import errno
import os
import shutil
import signal
import sys
from collections.abc import Mapping, Sequence
from typing import IO, TYPE_CHECKING, Final, NoReturn

import attrs
import click
import trio

from coord import unix
from coord.cli.console import REFUSED, UNAVAILABLE, WRONG, explained, warn, with_reasons
from coord.cli.hangups import Hangups
from coord.cli.servers import client_config, connected, shown
from coord.client import Client, ClientConfig, ZooKeeperError
from coord.client.config import for_any_client
from coord.frozen import define

if sys.platform != "win32" and (TYPE_CHECKING or unix.IS_HERE):
    from coord.cli.groups import GroupChild as Child
else:
    from coord.cli.jobs import JobChild as Child

__all__ = ["Child", "Running", "start_failure", "taken_signals"]

FORWARDED: Final = tuple(
    getattr(signal, f"SIG{name}")
    for name in ("HUP", "INT", "QUIT", "TERM", "USR1", "USR2", "BREAK")
    if hasattr(signal, f"SIG{name}")
)
NOT_FOUND: Final = 127
NOT_EXECUTABLE: Final = 126
"""These two are a shell's exit statuses for a command that cannot be started."""


@define(eq=False)
class Running(abc.ABC):
    """One run of `coord lock`, `elect` or `watch`."""

    hosts: str
    path: str
    command: Sequence[str]
    _child: Child | None = attrs.field(default=None, init=False)
    _status: int = attrs.field(default=0, init=False)
    _hangups: Hangups | None = attrs.field(default=None, init=False)
    """Tells the two kinds of SIGHUP apart. If None, each counts as a closed terminal."""

    def main(self) -> NoReturn:
        """Run, and exit with the status."""
        if self.command:
            refuse_missing(self.command)
        if context := click.get_current_context(silent=True):
            self._hangups = context.obj
        if self._hangups and self.command:
            self._hangups.keep_nohup()
        with explained({}):
            sys.exit(trio.run(self.run))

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
                self._give_up(with_reasons(f"{type(error).__name__}: {path}", error), REFUSED)
            except ValueError as error:
                self._give_up(str(error), WRONG)
            nursery.cancel_scope.cancel()
        return self._status

    def _settings(self) -> ClientConfig:
        return client_config(self.hosts)

    @abc.abstractmethod
    async def _work(self, zk: Client) -> None:
        """Do the command's own work."""

    def _start(self, variables: Mapping[str, str], stdin: IO[bytes] | None = None) -> Child | None:
        environment = {"COORD_HOSTS": for_any_client(self.hosts), **variables}
        try:
            self._child = Child(self.command, environment, stdin)
        except OSError as error:
            self._status = start_failure(self.command, error)
        return self._child

    def _take(self, number: int) -> bool:
        """Handle a signal. Return whether to exit at once."""
        if self._child is not None:
            self._child.signal(number)
            return False
        self._status = 128 + number
        return True

    def _pass_on_reload(self) -> None:
        """Forward logrotate's SIGHUP: the child may be a service too."""
        if self._child is not None:
            self._child.signal(unix.SIGHUP)

    def _give_up(self, sentence: str, status: int) -> None:
        warn(sentence)
        self._status = status

    async def _take_signals(
        self, everything: trio.CancelScope, *, task_status: trio.TaskStatus[None]
    ) -> None:
        with trio.open_signal_receiver(*taken_signals()) as arriving:
            task_status.started()
            async for number in arriving:
                if self._hangups and number == unix.SIGHUP and not self._hangups.take():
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


def start_failure(command: Sequence[str], error: OSError) -> int:
    """Say why a command could not be started; return the exit status for it."""
    warn(f"{command[0]}: {error.strerror}")
    return NOT_FOUND if isinstance(error, FileNotFoundError) else NOT_EXECUTABLE
