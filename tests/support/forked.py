"""Starts replicas quickly, by forking them from a process that has already imported coord.

In a test, a replica spends most of its processor time on imports. Python's forkserver does them
only once. Only a plain `python -m coord serve` under pytest is forked. Any other command line, such
as one with strace, starts in the ordinary way.
"""

import ctypes
import gc
import os
import signal
import subprocess
import sys
from collections.abc import Mapping, Sequence
from multiprocessing import get_context
from pathlib import Path

from tests.support.systems.stubs import python_path

FORKS = get_context("forkserver")
FORKS.set_forkserver_preload(
    [
        "coord.cli.main",
        "coord.cli.serve.serve",
        "coord.cli.serve.joining",
        "coord.cli.serve.serving",
        "encodings.idna",
    ]
)
COMMAND = [sys.executable, "-m", "coord", "serve"]
IS_USED = "PYTEST_VERSION" in os.environ
"""Whether this process runs under pytest, where replicas may be started by a quick fork."""


def may_fork(command: Sequence[str], environment: Mapping[str, str]) -> bool:
    """Return whether a command is `coord serve` from this checkout, with no preloaded library."""
    is_present = environment.get("PYTHONPATH") == python_path()
    return command[: len(COMMAND)] == COMMAND and is_present and "LD_PRELOAD" not in environment


def serve(folder: Path, environment: Mapping[str, str], arguments: Sequence[str]) -> None:
    gc.freeze()  # a collection would touch, and so copy, the pages shared with the parent
    # Die with the forkserver. That exits once no other process holds its descriptors, so close the
    # inherited ones.
    ctypes.CDLL(None).prctl(1, signal.SIGKILL)
    os.closerange(3, 256)
    signal.signal(signal.SIGHUP, signal.SIG_DFL)
    os.chdir(folder)
    os.environ.update(environment)
    output = os.open("output", os.O_WRONLY | os.O_APPEND | os.O_CREAT, 0o644)
    for descriptor in (1, 2):
        os.dup2(output, descriptor)
    from coord.cli.main import main

    main(["serve", *arguments], prog_name="coord")


class Forked:
    """A forked replica process, with the methods of `subprocess.Popen` that tests use."""

    def __init__(self, folder: Path, environment: Mapping[str, str], arguments: Sequence[str]):
        values = (folder, dict(environment), tuple(arguments))
        self._process = FORKS.Process(target=serve, args=values, daemon=True)
        self._process.start()
        assert self._process.pid is not None
        self.pid = self._process.pid

    def poll(self) -> int | None:
        return self._process.exitcode

    def wait(self, seconds: float) -> int:
        self._process.join(seconds)
        if self._process.exitcode is None:
            raise subprocess.TimeoutExpired("coord serve", seconds)
        return self._process.exitcode

    def send_signal(self, number: int) -> None:
        if self.poll() is None:
            os.kill(self.pid, number)
