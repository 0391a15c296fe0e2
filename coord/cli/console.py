"""What commands say and how they end: progress, tables, times, exit statuses.

Rich is imported only where something is to be drawn: `coord lock` must not wait for it.
"""

import sys
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from datetime import UTC, datetime
from typing import TYPE_CHECKING, Any, Final, NoReturn

import click

from coord.duration import seconds_of

if TYPE_CHECKING:
    from rich.console import Console

REFUSED: Final = 1
"""Exit status when the servers refuse, as with NoAuth."""
WRONG: Final = 2
"""Exit status for what cannot be asked for, as a path without a slash."""
UNAVAILABLE: Final = 69
"""Exit status when no server answers, or what was held was lost (EX_UNAVAILABLE)."""
NOT_YET: Final = 75
"""Exit status for what may be done later, as while another holds the lock (EX_TEMPFAIL)."""
INTERRUPTED: Final = 130
"""Exit status after a Ctrl-C that came before signals were taken."""

TABLE_WIDTH: Final = 110
"""Columns that tables need; a narrower terminal wraps them, nothing is cut."""
SECONDS_MAX: Final = 1e12
"""No longer time is of use to anybody."""

Advance = Callable[[int, int], None]
"""Is told how many of how many are done."""
Ends = Mapping[type[Exception] | tuple[type[Exception], ...], tuple[int, Callable[[Any], str]]]
"""What may go wrong -> the exit status and what is said of it. The first that fits counts."""


def with_reasons(sentence: str, error: BaseException) -> str:
    """Return a sentence about a refusal, and behind it what the client can tell of its cause."""
    told = (getattr(error, "reason", ""), *getattr(error, "__notes__", ()))
    return "; ".join(filter(None, (sentence, *told)))


def warn(sentence: str) -> None:
    """Write one line to standard error."""
    print(f"coord: {sentence}", file=sys.stderr, flush=True)


def give_up(sentence: str, status: int) -> NoReturn:
    """End with one line on standard error."""
    warn(sentence)
    sys.exit(status)


@contextmanager
def explained(ends: Ends) -> Iterator[None]:
    """End with one line where something foreseen goes wrong, and in silence after a Ctrl-C."""
    try:
        yield
    except KeyboardInterrupt:
        sys.exit(INTERRUPTED)
    except Exception as error:
        for kinds, (status, said_of) in ends.items():
            if isinstance(error, kinds):
                give_up(said_of(error), status)
        raise


@contextmanager
def progress(doing: str) -> Iterator[Advance]:
    """Show a bar on standard error while something lasts, if that is a terminal."""
    from rich.console import Console
    from rich.progress import (
        BarColumn,
        MofNCompleteColumn,
        Progress,
        TextColumn,
        TimeElapsedColumn,
    )

    console = Console(stderr=True)
    columns = (TextColumn(doing), BarColumn(), MofNCompleteColumn(), TimeElapsedColumn())
    bar = Progress(*columns, console=console, transient=True, disable=not console.is_terminal)
    task = bar.add_task(doing, total=None)
    with bar:
        yield lambda done, total: bar.update(task, completed=done, total=total)


def table_console() -> "Console":
    """Return standard output for tables: what is printed there is text, and never markup."""
    from rich.console import Console

    console = Console(highlight=False, markup=False, emoji=False)
    console.width = max(console.width, TABLE_WIDTH)
    return console


def shown_time(time_ms: int) -> str:
    """Return a time of day as people read it."""
    return f"{datetime.fromtimestamp(time_ms // 1000, UTC):%Y-%m-%d %H:%M:%S} UTC"


def in_epoch_ms(_context: click.Context, _option: click.Parameter, text: str | None) -> int | None:
    """Read an option's past time, in UTC unless it names a zone; return ms since 1970."""
    if text is None:
        return None
    try:
        time = datetime.fromisoformat(text)
    except ValueError:
        raise click.BadParameter(f"{text} is no time: write 2026-12-20T10:30") from None
    if time.tzinfo is None:
        time = time.replace(tzinfo=UTC)
    if time > datetime.now(UTC):
        raise click.BadParameter(f"{text} is still to come: it is read as UTC; write 10:30+02:00")
    return int(time.timestamp() * 1000)


def in_seconds(
    unit: str,
) -> Callable[[click.Context, click.Parameter, str | None], float | None]:
    """Return an option's callback that reads a time; a number alone is one of this unit."""

    def read(_context: click.Context, _option: click.Parameter, text: str | None) -> float | None:
        if text is None:
            return None
        try:
            seconds = seconds_of(text, unit)
        except ValueError as error:
            raise click.BadParameter(str(error)) from None
        if not 0 < seconds < SECONDS_MAX:
            raise click.BadParameter(f"{text} is no time that can pass")
        return seconds

    return read
