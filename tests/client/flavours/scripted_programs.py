"""Runs a program of another library or release, which answers each line of input with one line."""

import subprocess
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path


@contextmanager
def scripted_program(
    command: Sequence[str], folder: Path | None = None
) -> Iterator[Callable[[str], str]]:
    """Run `command`, and yield a function that sends it a line and returns its one-line answer."""
    with subprocess.Popen(
        command, cwd=folder, text=True, stdin=subprocess.PIPE, stdout=subprocess.PIPE
    ) as program:

        def tell(line: str) -> str:
            print(line, file=program.stdin, flush=True)
            return program.stdout.readline().strip()

        yield tell
        program.stdin.close()
