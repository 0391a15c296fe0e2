"""What all commands share: exit statuses, error lines, progress bars, tables and options.

Rich is imported only to draw something, so that `coord lock` starts quickly.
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
WRONG: Final = 2
"""Wrong usage, or an argument that cannot be used."""
UNAVAILABLE: Final = 69
"""EX_UNAVAILABLE: no server answers, or a hold was lost."""
NOT_YET: Final = 75
"""EX_TEMPFAIL: a retry may succeed, as when another client holds the lock."""
INTERRUPTED: Final = 130
TABLE_WIDTH: Final = 110
"""The columns that tables need. A narrower terminal wraps them and cuts nothing."""
SECONDS_MAX: Final = 1e12
Advance = Callable[[int, int], None]
"""Takes the progress so far: done, total."""
Ends = Mapping[type[Exception] | tuple[type[Exception], ...], tuple[int, Callable[[Any], str]]]
"""Maps errors to an exit status and a message. The first match counts."""


def with_reasons(sentence: str, error: BaseException) -> str:
    """Append the error's reason and notes to a sentence."""
    told = (getattr(error, "reason", ""), *getattr(error, "__notes__", ()))
    return "; ".join(filter(None, (sentence, *told)))


def warn(sentence: str) -> None:
    """Write one line to standard error."""
    print(f"coord: {sentence}", file=sys.stderr, flush=True)


def give_up(sentence: str, status: int) -> NoReturn:
    """Exit with one line on standard error."""
    warn(sentence)
    sys.exit(status)


@contextmanager
def explained(ends: Ends) -> Iterator[None]:
    """Exit with one line after an expected error, and silently after Ctrl-C."""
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
    """Show a progress bar while the block runs, if standard error is a terminal."""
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
    """Return a console for tables, which never takes text for markup."""
    from rich.console import Console

    console = Console(highlight=False, markup=False, emoji=False)
    console.width = max(console.width, TABLE_WIDTH)
    return console


def shown_time(time_ms: int) -> str:
    """Format a time in UTC."""
    return f"{datetime.fromtimestamp(time_ms // 1000, UTC):%Y-%m-%d %H:%M:%S} UTC"


def in_epoch_ms(_context: click.Context, _option: click.Parameter, text: str | None) -> int | None:
    """Parse an option's time, in UTC unless it names a zone. The time must be in the past."""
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
    """Return a callback that parses an option's duration. A bare number has this unit."""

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
