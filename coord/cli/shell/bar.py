"""The shell's progress bar: one line on standard error, erased for results and events."""

import os
import sys
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from typing import Final

import trio

REDRAW_S: Final = 0.1
"""The pause before each drawing, including the first: a quick command shows no bar."""
WIDTH: Final = 30
ERASE: Final = "\r\x1b[K"


class ProgressBar:
    """Shows how many znodes of how many are done, if all output goes to a terminal."""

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
            _write(ERASE)

    def _draw(self, doing: str, done: int, total: int) -> None:
        line = f"{doing} {done:,}/{total:,} [{'#' * (WIDTH * done // total):{WIDTH}}]"
        with suppress(OSError):
            columns = os.get_terminal_size(sys.stderr.fileno()).columns or 80
            line = line[: columns - 3]  # a line that wraps, even by a ^C, cannot be erased
        self._is_drawn = True
        _write(ERASE + line)


def _write(text: str) -> None:
    with suppress(OSError):  # a closed terminal is no reason to stop halfway
        print(text, end="", file=sys.stderr, flush=True)
