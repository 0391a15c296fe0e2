"""Shows in a refusal how to write a list, dict or class, for data such as `17,42`.

The examples follow from the declared type alone. They never quote the data, which may be secret.
"""

import re
from enum import Enum
from numbers import Number
from typing import Any, Literal, get_args, get_origin

import attrs

from coord.client._settings.conversion.field_types import (
    alternatives,
    has_fields,
    is_container,
    is_many,
    is_mapping,
    item_types,
)
from coord.client._settings.conversion.problems import Problem

_WRONG_TYPE = (
    r".*: expected (a list|an object), not "
    r"|Input should be (an array|an object|a valid (array|list|tuple|set|frozenset|dictionary))"
)
"""How the strict converter and pydantic refuse a single value for a container."""


def how_to_write(cls: Any, *, is_toml: bool = False, is_in_model: bool = False) -> str:
    """Return advice with an example, by default in JSON, which is YAML too; "" for no container.

    is_in_model: whether a validator of pydantic's may want a text instead, to split it.
    """
    kinds = [e for e in alternatives(cls) if is_many(e) or is_mapping(e) or has_fields(e)]
    if not kinds or not is_container(cls):
        return ""
    if is_toml:  # such a document cannot be a list
        return "" if is_many(kinds[0]) else "write lines such as key = 1"
    quote = " (or put the text in double quotes, if a validator splits it)" if is_in_model else ""
    if is_many(kinds[0]):
        first, second = (_examples(*item_types(kinds[0], at, 2))[at] for at in (0, 1))
        return f"write a list such as [{first}, {second}]{quote}"
    value_types = get_args(kinds[0])[1:] if is_mapping(kinds[0]) else ()
    return f'write an object such as {{"key": {_examples(*value_types)[0]}}}{quote}'


def _examples(*types: Any) -> tuple[str, str]:
    """Return two values in JSON that have the form of the first of these types."""
    kind = alternatives(*types, Any)[0]
    if get_origin(kind) is Literal:
        kind = type(get_args(kind)[0])
    elif isinstance(kind, type) and issubclass(kind, Enum):
        kind = next((type(each.value) for each in kind), str)
    if is_many(kind):
        return "[1, 2]", "[3, 4]"
    if is_mapping(kind) or has_fields(kind):
        return '{"key": 1}', '{"key": 2}'
    if kind is bool:
        return "true", "false"
    if kind is Any or (isinstance(kind, type) and issubclass(kind, Number)):
        return "1", "2"
    return '"a"', '"b"'  # also paths, URLs, dates and secrets


def with_example(problem: Problem, cls: Any) -> Problem:
    """Add an example of `cls` to a problem, if the problem is that a container was expected."""
    if re.match(_WRONG_TYPE, problem.text) and (advice := how_to_write(cls)):
        return attrs.evolve(problem, text=f"{problem.text}: {advice}")
    return problem
