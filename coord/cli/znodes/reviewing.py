"""Shows a diff, asks, and writes: the steps that `coord history` and `coord config` share."""

import os
import sys
from collections.abc import Awaitable, Callable, Iterable
from typing import Final

import click
import trio

from coord.cli.connecting import Result, no_answer, run_connected
from coord.cli.options import combined, flag
from coord.cli.output import REFUSED, UNAVAILABLE, WRONG, Ends, explained, give_up, with_reasons
from coord.cli.server_errors import refusal_text
from coord.client import Client, ClientConfig, ConnectionLoss, NoAuth, QuotaExceeded, ZooKeeperError
from coord.publishing.edits import ChangedMeanwhile, PublishError
from coord.text.difference import visible

HIDDEN: Final = "@ values hidden"
"""Stands for the diff of a znode that not everybody may read."""
_COLOURS: Final = {"-": "red", "+": "green", "@": "cyan"}

review_options = combined(
    flag("--dry-run", help="Show the diff, and write nothing."),
    flag("--yes", "-y", help="Write without asking."),
)


def show(heading: str, lines: Iterable[str] = ()) -> None:
    """Print a heading with the lines of a diff below it."""
    told = [(visible(heading), None), *((f"    {each}", _COLOURS.get(each[0])) for each in lines)]
    has_colours = sys.stdout.isatty() and not os.environ.get("NO_COLOR")
    text = "\n".join(click.style(t, fg=c) if c and has_colours else t for t, c in told)
    encoding = sys.stdout.encoding
    print(text.encode(encoding, "backslashreplace").decode(encoding))


def error_text(error: Exception) -> str:
    """Describe an error whose file name or path may hold control characters."""
    sentence = str(error)
    if isinstance(error, NoAuth | QuotaExceeded):
        return refusal_text(error, "")
    if isinstance(error, ZooKeeperError):
        sentence = f"{type(error).__name__}: {Exception.__str__(error)}"
    elif isinstance(error, OSError) and error.filename:
        sentence = f"{error.filename}: {error.strerror}"
    return visible(with_reasons(sentence, error))


def confirm(question: str) -> None:
    """Exit unless the user agrees."""
    sys.stdout.flush()
    print(f"{question} [y/N] ", end="", file=sys.stderr, flush=True)
    with explained({}):
        answer = sys.stdin.readline() if sys.stdin else ""  # None after `<&-`
    if not answer.endswith("\n") or not sys.stdin.isatty():
        print(file=sys.stderr)
    if answer.strip().lower() not in ("y", "yes"):
        give_up(
            "nothing was written"
            + ("" if answer else ": nobody answered the question. In a script, add --yes"),
            REFUSED,
        )


def in_session(
    hosts: str,
    config: ClientConfig,
    work: Callable[[Client], Awaitable[Result]],
    refused: int = REFUSED,
) -> Result:
    """Run `work` in its own session, so that no session is open while the user decides.

    An error exits with one line. `refused` is the exit status if the servers refuse.
    """
    ends: Ends = {
        trio.TooSlowError: (UNAVAILABLE, no_answer(hosts)),
        ConnectionLoss: (UNAVAILABLE, error_text),
        (ZooKeeperError, ChangedMeanwhile): (refused, error_text),
        (PublishError, ValueError): (WRONG, error_text),
    }
    with explained(ends):
        return run_connected(config, work)
