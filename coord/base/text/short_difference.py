"""Shortens the lines of a diff for display, so that a change in a long line stays visible."""

import re
from collections.abc import Iterator, Sequence
from itertools import takewhile
from operator import eq
from typing import Final

CONTEXT: Final = 60
"""This many unchanged characters stay on each side of a change."""
LONG: Final = 500
"""A line of up to this many characters is shown whole."""
_SIGN: Final = len("- ")


def shortened(lines: Sequence[str], lines_max: int, changed_max: int) -> list[str]:
    """Return up to `lines_max` lines, and say in place what is left out.

    A long line keeps up to `changed_max` characters, from the start and the end of its change.
    """
    partners = dict(_partners(lines))
    shown = [
        _short_line(line, partners.get(place, ""), changed_max)
        for place, line in enumerate(lines[:lines_max])
    ]
    return shown + [f"@ and {len(lines) - lines_max:,} more lines"] * (len(lines) > lines_max)


def _partners(lines: Sequence[str]) -> Iterator[tuple[int, str]]:
    """Yield each removed line's place with the added line that replaces it, and the reverse."""
    for run in re.finditer(r"(?<!-)(-+)@?(\++)", "".join(line[0] for line in lines)):
        for gone, come in zip(range(*run.span(1)), range(*run.span(2)), strict=False):
            yield gone, lines[come]
            yield come, lines[gone]


def _short_line(line: str, partner: str, changed_max: int) -> str:
    if max(len(line), len(partner)) <= LONG:
        return line
    sign, text, other = line[:_SIGN], line[_SIGN:], partner[_SIGN:]
    if sign[0] not in "+-":
        return sign + _ends(text, LONG, 0)
    start = _alike(text, other)
    end = len(text) - _alike(text[start:][::-1], other[start:][::-1])
    before = _ends(text[:start], CONTEXT, CONTEXT)  # the start of a line may name a key
    changed = _ends(text[start:end], changed_max // 2, changed_max // 2)
    return sign + before + changed + _ends(text[end:], CONTEXT, 0)


def _alike(one: str, other: str) -> int:
    return sum(takewhile(bool, map(eq, one, other, strict=False)))


def _ends(text: str, first: int, last: int) -> str:
    """Keep a text's first and last characters, unless that would save little."""
    left_out = len(text) - first - last
    if left_out <= CONTEXT:
        return text
    return f"{text[:first]} … {left_out:,} characters … {text[len(text) - last :]}"
