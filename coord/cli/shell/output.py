"""The shell's output: text for people, or one JSON value per line for programs."""

import json
import sys
from collections.abc import Sequence
from typing import Any, Protocol

import click

from coord.cli.shell.bar import ProgressBar
from coord.cli.znode import for_terminal


class Aside(Protocol):
    """Somewhere to write, as a text file."""

    def write(self, text: str, /) -> int:
        """Take a text."""

    def flush(self) -> None:
        """Write what was taken."""


class Output:
    """Writes results and events to standard output, and errors to standard error.

    As JSON, everything goes to standard output. Events have the key "event", errors the key
    "error".
    """

    def __init__(self, *, as_json: bool, colours: bool) -> None:
        self.as_json = as_json
        self.colours = colours
        self.aside: Aside | None = None
        """Where events go while a prompt is shown."""
        self.bar = ProgressBar(is_wanted=not as_json)

    def show(self, value: Any, text: Sequence[str | bytes]) -> None:
        """Write a result: the value as JSON, or the lines. JSON's null is not written."""
        if not self.as_json and text:
            lines = (
                line if isinstance(line, bytes) else line.encode(errors="replace") for line in text
            )
            self._write(for_terminal(b"\n".join(lines)))
        elif self.as_json and value is not None:
            self._write(json.dumps(value).encode())

    def event(self, kind: str, path: str, **more: Any) -> None:
        """Write an event of a watch."""
        if self.as_json:
            line = json.dumps({"event": kind, "path": path, **more})
        else:
            words = [f"{name} {value}" for name, value in more.items()]
            line = self._styled(f"event: {' '.join([kind, path, *words])}", "yellow")
        if self.aside is None:
            self._write(line.encode())
        else:
            self.bar.erase()
            self.aside.write(line + "\n")
            self.aside.flush()

    def fault(self, name: str, sentence: str) -> None:
        """Write why a command failed."""
        if self.as_json:
            self._write(json.dumps({"error": name, "message": sentence}).encode())
        else:
            self.bar.erase()
            sys.stdout.flush()
            print(self._styled(f"coord: {sentence}", "red"), file=sys.stderr, flush=True)

    def _styled(self, line: str, colour: str) -> str:
        return click.style(line, fg=colour) if self.colours else line

    def _write(self, line: bytes) -> None:
        self.bar.erase()
        sys.stdout.flush()
        sys.stdout.buffer.write(line + b"\n")
        sys.stdout.buffer.flush()
