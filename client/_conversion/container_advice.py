"""Shows in a refusal how to write a list, dict or class, for data such as `17,42`.

The examples follow from the declared type alone. They never quote the data, which may be secret.
"""

import re
from typing import Any

from coord.client._conversion.field_types import (
    alternatives,
    has_fields,
    is_container,
    is_many,
    is_mapping,
    item_types,
)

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
    for_validator = " (for a validator that splits, a text in double quotes)" if is_in_model else ""
    if is_many(kinds[0]):
        return f"write a list such as {_list_like(kinds[0])}{for_validator}"
    return f'write an object such as {{"key": 1}}{for_validator}'


def _list_like(kind: Any) -> str:
    items = alternatives(*item_types(kind, 0, 2))
    if any(is_mapping(each) or has_fields(each) for each in items):
        return '[{"key": 1}, {"key": 2}]'
    return '["a", "b"]' if str in items else "[1, 2]"


def with_example(problem: str, cls: Any) -> str:
    """Add an example of `cls` to a problem, if the problem is that a container was expected."""
    text, at, location = problem.partition(" @ $")
    if re.match(_WRONG_TYPE, text) and (advice := how_to_write(cls)):
        return f"{text}: {advice}{at}{location}"
    return problem
