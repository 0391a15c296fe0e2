"""Decides whether a model's validator gets a file such as `17` as a number or as text.

The file is for a list, dict or class. One validator splits a text at commas, and another puts a
number into a list. A validator may need the other fields, and its error need not name its own. So
only a trial with the whole class tells which form a validator takes.

1. A field gets the number, unless the class is valid only if that field gets the text.
2. All files of one field get the same form, so a folder with many files needs no more trials.
"""

from collections.abc import Callable, Hashable, Iterator, Sequence
from copy import deepcopy
from functools import cache
from itertools import combinations, islice
from typing import Any, NamedTuple

from coord.client._settings.conversion.codec import BadData

TRIALS_MAX = 256
"""Enough for every mixture of eight fields. It limits the time that an invalid release takes."""

Fields = frozenset[Hashable]


class AmbiguousFile(NamedTuple):
    """Stands for a file's value until its form is chosen."""

    field: Hashable
    text: str
    number: object
    """The number, truth or date that the text spells."""


def with_chosen_forms(
    raw: Any, files: Sequence[AmbiguousFile], validate: Callable[[Any], object]
) -> Any:
    """Return `raw` with a value for each of the `files` in it. `validate` raises BadData."""

    def content(as_text: Fields) -> Any:
        values = {id(each): each.text if each.field in as_text else each.number for each in files}
        return deepcopy(raw, values)  # validators may change what they get

    @cache
    def count_problems(as_text: Fields) -> float:
        try:
            validate(content(as_text))
        except BadData as error:
            # A crash ends the validation, and hides the problems that the user must hear of.
            return float("inf") if has_crashed(error.__cause__) else len(error.problems)
        return 0

    fields = list(dict.fromkeys(each.field for each in files))
    best: Fields = frozenset()
    for choice in islice(_choices(fields), TRIALS_MAX):
        best = min(best, choice, key=count_problems)
        if count_problems(best) == 0:
            break
    for field in fields:  # rule 1
        best = min(best - {field}, best, key=count_problems)
    return content(best)


def _choices(fields: list[Hashable]) -> Iterator[Fields]:
    """Yield each subset of the fields: none, all, and then ever more mixed ones."""
    for size in sorted(range(len(fields) + 1), key=lambda size: min(size, len(fields) - size)):
        yield from map(frozenset, combinations(fields, size))


def has_crashed(error: BaseException | None) -> bool:
    """Whether a validator has raised an error that pydantic does not collect."""
    if isinstance(error, BaseExceptionGroup):
        return any(map(has_crashed, error.exceptions))
    return isinstance(error, AttributeError | TypeError)
