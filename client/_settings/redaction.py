"""Words a refusal for a reader's report, which anybody may read who may read the configuration.

A problem's text may quote any input of the reader's class, in any spelling: a restricted file, the
environment, a vault. No search can find such a quote, so a report leaves that text out. It has:

1. the kind of fault, in coord's own words;
2. the names of the fields that the class declares. The key of a dict, an index and the member of a
   union come from the data, so they are left out;
3. in place of an unknown key, the declared field that resembles it most.
"""

from collections.abc import Iterator, Sequence
from contextlib import suppress
from enum import EnumType
from types import NoneType
from typing import Any, get_args

from coord.base.lazy import difflib
from coord.client._settings.conversion.field_types import (
    Preprocessed,
    alternatives,
    declared_fields,
    has_fields,
    is_many,
    is_mapping,
    value_types,
)
from coord.client._settings.conversion.problems import Fault, Problem
from coord.client._settings.file_fields import key_of


def reasons_for(problems: Sequence[Problem], cls: Any) -> list[str]:
    """Return what a reader of this class may report of its problems."""
    # Neither the number nor the order of the problems may show, because a secret can decide them.
    return sorted({str(public) for each in problems for public in _without_data(each, cls)})


def _without_data(problem: Problem, cls: Any) -> Iterator[Problem]:
    steps = problem.file.split("/") if problem.file else problem.steps
    key, kind = "", _only_type([cls])
    for step in steps:
        if (inner := _step_into(kind, step, is_file=bool(problem.file))) is None:
            # pydantic's location ends with the unknown key.
            unknown = [step] if problem.fault == Fault.UNKNOWN_KEY else []
            break
        key, kind = key + inner[0], inner[1]
    else:
        unknown = list(problem.unknown_keys)
    for each in unknown:
        yield Problem(f"{problem.fault}{_likely_field(str(each), kind)}", key=key)
    if not unknown:
        # An Enum refuses a value with a plain ValueError, as a validator does.
        is_choice = problem.fault == Fault.REFUSED and isinstance(kind, EnumType)
        yield Problem(Fault.NO_CHOICE if is_choice else problem.fault, key=key)


def _only_type(declared: list[Any]) -> Any:
    """Return the declared type without `| None`; Any for a union."""
    kinds = [each for each in alternatives(*declared) if each not in (NoneType, Preprocessed)]
    return kinds[0] if all(each == kinds[0] for each in kinds) and kinds else Any


def _step_into(kind: Any, step: object, *, is_file: bool) -> tuple[str, Any] | None:
    """Return a step's public text and the type behind it; None if `kind` does not declare it."""
    with suppress(Exception):  # an annotation may raise anything; fewer names only hide more
        if has_fields(kind):
            fields = declared_fields(kind)
            name = key_of(str(step), fields) if is_file else str(step)
            return (f".{name}", _only_type(fields[name])) if name in fields else None
        if is_mapping(kind):
            return "[*]", _only_type(value_types(kind, ""))
        if is_many(kind):
            return "[*]", _only_type([each for each in get_args(kind) if each is not ...])
    return None


def _likely_field(unknown_key: str, kind: Any) -> str:
    with suppress(Exception):  # as above
        names = {name.lower(): name for name in declared_fields(kind)} if has_fields(kind) else {}
        for name in difflib.get_close_matches(unknown_key.lower(), names, n=1, cutoff=0.5):
            return f", which resembles the field {names[name]!r}"
    return ""
