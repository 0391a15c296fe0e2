"""The shell's output: text for people, or one JSON value per line for programs."""

import os
import sys
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, suppress
from typing import Any, Final
lazy import json

import click
import trio
lazy from prompt_toolkit.patch_stdout import StdoutProxy

from coord.cli.shell.syntax import Arguments
from coord.cli.znode_format import for_terminal, print_line, stat_record, stat_text
from coord.client import Stat

REDRAW_S: Final = 0.1
"""The pause before each drawing of the bar, including the first: a quick command shows none."""
WIDTH: Final = 30
ERASE: Final = "\r\x1b[K"


class ProgressBar:
    """One line on standard error, if all output goes to a terminal. Other output erases it."""

    def __init__(self, *, is_wanted: bool) -> None:
        is_terminal = all(file is not None and file.isatty() for file in (sys.stdout, sys.stderr))
        self.is_shown = is_wanted and is_terminal and os.environ.get("TERM") != "dumb"
        self._is_drawn = False

    @contextmanager
    def counting(self, doing: str, total: int) -> Iterator[Callable[[int], None]]:
        """Show the bar during the block, which reports how many more znodes are done."""
        began = drawn_at = trio.current_time()
        done = 0

        def advance(count: int) -> None:
            nonlocal done, drawn_at
            done += count
            now = trio.current_time()
            if self.is_shown and now - (drawn_at if self._is_drawn else began) >= REDRAW_S:
                self._draw(doing, done, max(done, total, 1))
                drawn_at = now

        try:
            yield advance
        finally:
            self.erase()

    def erase(self) -> None:
        """Clear the line for other output; the next advance draws the bar again."""
        if self._is_drawn:
            self._is_drawn = False
            _write_bar(ERASE)

    def _draw(self, doing: str, done: int, total: int) -> None:
        line = f"{doing} {done:,}/{total:,} [{'#' * (WIDTH * done // total):{WIDTH}}]"
        with suppress(OSError):
            columns = os.get_terminal_size(sys.stderr.fileno()).columns or 80
            line = line[: columns - 3]  # a line that wraps, even by a ^C, cannot be erased
        self._is_drawn = True
        _write_bar(ERASE + line)


def _write_bar(text: str) -> None:
    with suppress(OSError):  # a closed terminal is no reason to stop halfway
        print(text, end="", file=sys.stderr, flush=True)


class Output:
    """Writes results and events to standard output, and errors to standard error.

    As JSON, everything goes to standard output. Events have the key "event", errors the key
    "error".
    """

    def __init__(self, *, as_json: bool, colours: bool) -> None:
        self.as_json = as_json
        self.colours = colours
        self.aside: StdoutProxy | None = None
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

    def show_with_stat(
        self, value: dict[str, Any], text: Sequence[str | bytes], stat: Stat, given: Arguments
    ) -> None:
        """Write a result with a Stat, which the text includes only with the option -s."""
        lines = [*text, *(stat_text(stat) if "s" in given.flags else ())]
        self.show({**value, "stat": stat_record(stat)}, lines)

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
        print_line(line)
