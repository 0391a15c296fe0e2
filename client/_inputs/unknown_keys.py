"""Rejects or ignores unknown keys in pydantic models, while respecting their own `extra`.

pydantic ignores unknown keys by default. coord rejects them, so that a typo is noticed:

    class Labels(BaseModel, extra="allow"): ...

    class Shop(BaseModel):
        rate: int = 1
        labels: Labels

    {"labels": {"team": "a"}}    # accepted: Labels allows any key
    {"labels": {}, "rtae": 2}    # rejected; with `ignore_unknown`, "rtae" is dropped

Passing `extra="forbid"` to pydantic would reject "team" too, because that argument overrides the
setting of every nested model. So if the settings differ, this module builds the object without the
argument. A second validation lists all unknown keys, and the model that contains each key decides.

A *location* is pydantic's path to a value, such as `("labels", "team")`.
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
    """Build a model of `cls` from parsed data, or raise pydantic's ValidationError.

    is_lenient: whether to drop unknown keys instead of rejecting them.
    """
    if "extra" not in signature(cls.model_validate_json).parameters:  # pydantic before 2.12
        return validate(raw, cls, {})
    settings = _settings_within(cls)
    if is_lenient or _setting(cls) == "ignore":
        if "allow" not in settings:
            return validate(raw, cls, {"extra": "ignore"})
        if "forbid" in settings:
            raw = _without_forbidden(validate, raw, cls)
            if _unknown_keys(validate, raw, cls, {}):  # some remain if a validator has moved them
                return validate(raw, cls, {"extra": "allow"})
        return validate(raw, cls, {})
    if settings <= {None, "forbid"}:
        return validate(raw, cls, {"extra": "forbid"})
    return _by_own_settings(validate, raw, cls)


def _by_own_settings(validate: Validate, raw: Any, cls: Any) -> Any:
    """Build a model whose nested models differ in `extra`; reject keys that they do not allow."""
    model = validate(deepcopy(raw), cls, {})
    if _setting(cls) in (None, "forbid"):
        try:
            exact = validate(deepcopy(raw), cls, {"extra": "forbid"})
        except sys.modules["pydantic"].ValidationError as error:
            faults = [each for each in error.errors() if each["type"] in _UNKNOWN]
        except (AttributeError, TypeError):
            # A user's validator read `model_extra`, which "forbid" sets to None.
            faults = list(_extras(validate(deepcopy(raw), cls, {"extra": "allow"}), ()))
        else:
            # Prefer the strict result if it chose another union member: ours may have dropped keys.
            return model if _classes_in(model) == _classes_in(exact) else exact
        faults = [each for each in faults if not _is_kept(model, each["loc"])]
        if faults := [each for each in faults if _is_unwanted(model, each["loc"])]:
            raise sys.modules["pydantic"].ValidationError.from_exception_data(cls.__name__, faults)
    return model


def _classes_in(value: Any) -> Any:
    """Return the nested types of an object, to compare which members of unions were chosen."""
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
    """Yield an "extra_forbidden" error for each undeclared key of the models nested in `value`."""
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
    """Whether the key at `location` survived in a TypedDict, which thus allows extra keys."""
    owner = _along(model, location[:-1])[-1]
    return isinstance(owner, dict) and location[-1] in owner


def _is_unwanted(model: Any, location: Sequence[Any]) -> bool:
    """Whether the key at `location` is undeclared, in a class that does not allow extra keys."""
    *parents, key = location
    owners = [type(each) for each in _along(model, parents)]
    if has_fields(owners[-1]) and key in declared_fields(owners[-1]):
        return False  # the error came from a union member that was not chosen
    # A dataclass or TypedDict without its own `extra` inherits that of the enclosing model.
    deciding = [each for each in owners if is_model(each) or _setting(each)]
    return not deciding or _setting(deciding[-1]) in (None, "forbid")


def _along(value: Any, location: Sequence[Any]) -> list[Any]:
    """Return `value` and each nested object down to `location`.

    pydantic also puts the names of union members into a location. Those steps are skipped.
    """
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
