"""The option --digest-algorithm, which `coord settings` and `coord import` share."""

from collections.abc import Callable
from typing import Any

import click

from coord.state.passwords import Algorithms, algorithms_in


def algorithm_option(meaning: str) -> Callable[[Callable[..., Any]], Callable[..., Any]]:
    """Give a command the option; it gets no algorithms where the option is left out."""
    return click.option("--digest-algorithm", metavar="NAME", callback=_read, help=meaning)


def _read(_context: click.Context, _option: click.Parameter, text: str | None) -> Algorithms:
    try:
        return () if text is None else algorithms_in(text)
    except ValueError as error:
        raise click.BadParameter(str(error)) from None
