"""Runs a command in a pseudo-terminal, so that a test can type into it and read its screen."""

import contextlib
import fcntl
import os
import pty
import re
import select
import signal
import struct
import subprocess
import sys
import termios
import time
from pathlib import Path
from typing import Self

from tests.support.commands import ENVIRONMENT, ROOT
from tests.support.processes import wait_for

SECONDS = 60.0
CTRL_C, CTRL_L, CTRL_Z, TAB = "\x03", "\f", "\x1a", "\t"
_ESCAPES = re.compile(r"\x1b\[[0-9;?]*[ -/]*[@-~]|\x1b[=>78]|\x1b\][^\x07]*\x07|\r")


class PseudoTerminal:
    """A command in its own terminal of 30 lines and 200 columns. Leaving `with` kills it."""

    def __init__(self, *command: str, home: Path) -> None:
        self._ours, theirs = pty.openpty()
        fcntl.ioctl(theirs, termios.TIOCSWINSZ, struct.pack("HHHH", 30, 200, 0, 0))
        self.process = subprocess.Popen(
            command,
            cwd=ROOT,
            env={**ENVIRONMENT, "TERM": "xterm", "HOME": str(home), "XDG_STATE_HOME": str(home)},
            stdin=theirs,
            stdout=theirs,
            stderr=theirs,
            start_new_session=True,
            preexec_fn=_take_terminal,
        )
        os.close(theirs)
        self.screen = ""
        """The output that `read_until` has not consumed yet, without cursor and colour escapes."""

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.process.kill()
        self.process.wait(SECONDS)
        os.close(self._ours)

    def type(self, text: str) -> None:
        os.write(self._ours, text.encode())

    def read_until(self, pattern: str) -> re.Match[str]:
        """Read until the pattern appears in the output, and consume the output up to its end."""
        deadline = time.monotonic() + SECONDS
        while (found := re.search(pattern, self.screen)) is None:
            ready, _, _ = select.select([self._ours], [], [], max(0, deadline - time.monotonic()))
            if not ready:
                raise TimeoutError(f"{pattern!r} is not in {self.screen!r}")
            try:
                data = os.read(self._ours, 65536).decode(errors="replace")
            except OSError as error:  # the command has ended
                raise EOFError(f"{pattern!r} is not in {self.screen!r}") from error
            if "\x1b[6n" in data:
                self.type("\x1b[1;1R")  # answer the query for the cursor's position
            self.screen += _ESCAPES.sub("", data)
        self.screen = self.screen[found.end() :]
        return found

    def complete(self, text: str, whole: str) -> None:
        """Type `text` and Tab, and wait until the input line contains `whole`.

        It is not enough that `whole` is on the screen, because the completion menu may show it
        first.
        """
        self.type(text + TAB)

        def is_typed() -> bool:
            self.type(CTRL_L)  # redraws the screen
            return whole in self.read_until(r"\d> ?([^\n]*)")[1]

        wait_for(is_typed, f"{text!r} becomes {whole!r}")

    def end(self) -> int:
        with contextlib.suppress(EOFError):
            self.read_until("(?!)")
        return self.process.wait(SECONDS)


def _take_terminal() -> None:
    fcntl.ioctl(0, termios.TIOCSCTTY, 0)
    for number in (signal.SIGHUP, signal.SIGINT):  # ignored under nohup, and in a script's `&`
        signal.signal(number, signal.SIG_DFL)


def coord_in_terminal(*arguments: str, home: Path) -> PseudoTerminal:
    return PseudoTerminal(sys.executable, "-m", "coord", *arguments, home=home)
