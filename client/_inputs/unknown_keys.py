"""Applies the reader's rule for unknown keys to pydantic models, but respects their own `extra`.

pydantic's argument `extra` overrides the setting of every nested model. If the models differ, the
object is therefore built without that argument, and a second validation finds the unknown keys.
"""

import sys
from collections import deque
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import suppress
from copy import deepcopy
from functools import lru_cache
from inspect import signature
from typing import Any, get_origin

from coord.client._inputs.field_types import (
    alias_paths,
    declared_fields,
    has_fields,
    is_model,
    types_within,
)

Validate = Callable[[Any, Any, dict[str, Any]], Any]
"""Builds a model from the data, its class and the options for pydantic."""

_UNKNOWN = ("extra_forbidden", "unexpected_keyword_argument")


def validated(validate: Validate, raw: Any, cls: Any, *, is_lenient: bool) -> Any:
    """Return the model for the data; raise pydantic's ValidationError."""
    if "extra" not in signature(cls.model_validate_json).parameters:  # before 2.12
        return validate(raw, cls, {})
    settings = _settings_within(cls)
    if is_lenient or _setting(cls) == "ignore":
        if "allow" not in settings:
            return validate(raw, cls, {"extra": "ignore"})
        if "forbid" in settings:
            raw = _without_forbidden(validate, raw, cls)
            if _unknown_keys(validate, raw, cls, {}):  # as when a validator has moved them
                return validate(raw, cls, {"extra": "allow"})
        return validate(raw, cls, {})
    if settings <= {None, "forbid"}:
        return validate(raw, cls, {"extra": "forbid"})
    return _by_own_settings(validate, raw, cls)


def _by_own_settings(validate: Validate, raw: Any, cls: Any) -> Any:
    """Build a model whose parts differ in `extra`, and refuse the keys that none asks for."""
    model = validate(deepcopy(raw), cls, {})
    if _setting(cls) in (None, "forbid"):
        try:
            exact = validate(deepcopy(raw), cls, {"extra": "forbid"})
        except sys.modules["pydantic"].ValidationError as error:
            faults = [each for each in error.errors() if each["type"] in _UNKNOWN]
        except (AttributeError, TypeError):  # a validator uses `model_extra`, which is None now
            faults = list(_extras(validate(deepcopy(raw), cls, {"extra": "allow"}), ()))
        else:  # without "forbid", a union may have chosen a member that drops keys
            return model if _classes_in(model) == _classes_in(exact) else exact
        faults = [each for each in faults if not _is_kept(model, each["loc"])]
        if faults := [each for each in faults if _is_unwanted(model, each["loc"])]:
            raise sys.modules["pydantic"].ValidationError.from_exception_data(cls.__name__, faults)
    return model


def _classes_in(value: Any) -> Any:
    """Return the classes that were built from the data, in the shape of the object."""
    if is_model(type(value)):
        fields = {name: each for name, each in value if name in value.model_fields_set}
        return type(value), _classes_in(fields)
    if isinstance(value, Mapping):
        return _classes_in(list(value.values()))
    return list(map(_classes_in, value)) if isinstance(value, list | tuple) else type(value)


def _setting(cls: Any) -> Any:
    cls = get_origin(cls) or cls
    config = cls.model_config if is_model(cls) else getattr(cls, "__pydantic_config__", {})
    return config.get("extra")


@lru_cache(maxsize=256)
def _settings_within(cls: Any) -> set[str | None]:
    return {_setting(each) for each in types_within(cls)}


def _unknown_keys(validate: Validate, raw: Any, cls: Any, options: dict[str, Any]) -> list[Any]:
    try:
        validate(deepcopy(raw), cls, options)  # a validator may change its input
    except sys.modules["pydantic"].ValidationError as error:
        return [each for each in error.errors() if each["type"] in _UNKNOWN]
    return []


def _extras(value: Any, location: tuple[Any, ...]) -> Iterator[Any]:
    """Yield an error in pydantic's form for each extra value of the models in an object."""
    value = _content(value)
    parts: Any = ()
    if is_model(type(value)):
        parts = value
        for key, each in (value.model_extra or {}).items():
            yield {"type": "extra_forbidden", "loc": (*location, key), "input": each}
    elif isinstance(value, Mapping):
        parts = [(str(getattr(key, "value", key)), each) for key, each in value.items()]
    elif isinstance(value, list | tuple):
        parts = enumerate(value)
    for step, part in parts:
        yield from _extras(part, (*location, step))


def _without_forbidden(validate: Validate, raw: Any, cls: Any) -> Any:
    if not (faults := _unknown_keys(validate, raw, cls, {})):
        return raw
    model = validate(deepcopy(raw), cls, {"extra": "allow"})
    raw = deepcopy(raw)
    for fault in faults:
        *parents, key = fault["loc"]
        table = _along(raw, parents)[-1]
        if isinstance(table, dict) and _is_unwanted(model, fault["loc"]):
            for each in [each for each in table if str(each) == str(key)]:
                del table[each]
    return raw


def _is_kept(model: Any, location: Sequence[Any]) -> bool:
    """Whether a TypedDict has kept a key. Its value is a plain dict, which shows no setting."""
    owner = _along(model, location[:-1])[-1]
    return isinstance(owner, dict) and location[-1] in owner


def _is_unwanted(model: Any, location: Sequence[Any]) -> bool:
    """Whether the object at a key's place neither has such a field nor accepts other keys."""
    *parents, key = location
    owners = [type(each) for each in _along(model, parents)]
    if has_fields(owners[-1]) and key in declared_fields(owners[-1]):
        return False  # only another member of a union lacks the key
    # A dataclass or TypedDict without a setting has that of the model around it.
    deciding = [each for each in owners if is_model(each) or _setting(each)]
    return not deciding or _setting(deciding[-1]) in (None, "forbid")


def _along(value: Any, location: Sequence[Any]) -> list[Any]:
    """Return the objects on the way to a location. Names of a union's members are skipped."""
    found = [_content(value)]
    for step in location:
        with suppress(LookupError):
            found.append(_content(_part(found[-1], step)))
    return found


def _content(value: Any) -> Any:
    return _content(value.root) if getattr(value, "__pydantic_root_model__", False) else value


def _part(value: Any, step: Any) -> Any:
    if isinstance(value, Mapping):
        if step in value:
            return value[step]
        return {str(getattr(key, "value", key)): each for key, each in value.items()}[str(step)]
    if isinstance(value, list | tuple | set | frozenset | deque) and isinstance(step, int):
        return list(value)[step]
    for name, field in getattr(type(value), "__pydantic_fields__", {}).items():
        if any(path[0] == step for path in alias_paths(name, field)):
            return getattr(value, name)
    if has_fields(type(value)) and step in declared_fields(type(value)):
        return getattr(value, step, None)
    return (getattr(value, "model_extra", None) or {})[step]
