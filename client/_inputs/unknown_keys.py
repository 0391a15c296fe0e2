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

_UNKNOWN_KEY_ERRORS = ("extra_forbidden", "unexpected_keyword_argument")


def validated(validate: Validate, raw: Any, cls: Any, *, is_lenient: bool) -> Any:
    """Build a model of `cls` from parsed data, or raise pydantic's ValidationError.

    is_lenient: whether to drop unknown keys instead of rejecting them.
    """
    if "extra" not in signature(cls.model_validate_json).parameters:  # pydantic before 2.12
        return validate(raw, cls, {})
    settings = _nested_extra_settings(cls)
    if is_lenient or _extra_setting(cls) == "ignore":
        if "allow" not in settings:
            return validate(raw, cls, {"extra": "ignore"})
        if "forbid" in settings:
            raw = _drop_forbidden_keys(validate, raw, cls)
            if _unknown_key_errors(
                validate, raw, cls, {}
            ):  # some remain if a validator has moved them
                return validate(raw, cls, {"extra": "allow"})
        return validate(raw, cls, {})
    if settings <= {None, "forbid"}:
        return validate(raw, cls, {"extra": "forbid"})
    return _validate_with_mixed_settings(validate, raw, cls)


def _validate_with_mixed_settings(validate: Validate, raw: Any, cls: Any) -> Any:
    """Build a model whose nested models differ in `extra`; reject keys that they do not allow."""
    model = validate(deepcopy(raw), cls, {})
    if _extra_setting(cls) in (None, "forbid"):
        try:
            strict_model = validate(deepcopy(raw), cls, {"extra": "forbid"})
        except sys.modules["pydantic"].ValidationError as error:
            key_errors = [each for each in error.errors() if each["type"] in _UNKNOWN_KEY_ERRORS]
        except (AttributeError, TypeError):
            # A user's validator read `model_extra`, which "forbid" sets to None.
            key_errors = list(
                _errors_for_extras(validate(deepcopy(raw), cls, {"extra": "allow"}), ())
            )
        else:
            # Prefer the strict result if it chose another union member: ours may have dropped keys.
            return model if _nested_types(model) == _nested_types(strict_model) else strict_model
        key_errors = [each for each in key_errors if not _is_kept_by_typed_dict(model, each["loc"])]
        if key_errors := [each for each in key_errors if _is_forbidden_key(model, each["loc"])]:
            raise sys.modules["pydantic"].ValidationError.from_exception_data(
                cls.__name__, key_errors
            )
    return model


def _nested_types(value: Any) -> Any:
    """Return the nested types of an object, to compare which members of unions were chosen."""
    if is_model(type(value)):
        fields = {name: each for name, each in value if name in value.model_fields_set}
        return type(value), _nested_types(fields)
    if isinstance(value, Mapping):
        return _nested_types(list(value.values()))
    return list(map(_nested_types, value)) if isinstance(value, list | tuple) else type(value)


def _extra_setting(cls: Any) -> Any:
    cls = get_origin(cls) or cls
    config = cls.model_config if is_model(cls) else getattr(cls, "__pydantic_config__", {})
    return config.get("extra")


@lru_cache(maxsize=256)
def _nested_extra_settings(cls: Any) -> set[str | None]:
    return {_extra_setting(each) for each in types_within(cls)}


def _unknown_key_errors(
    validate: Validate, raw: Any, cls: Any, options: dict[str, Any]
) -> list[Any]:
    try:
        validate(deepcopy(raw), cls, options)  # a validator may change its input
    except sys.modules["pydantic"].ValidationError as error:
        return [each for each in error.errors() if each["type"] in _UNKNOWN_KEY_ERRORS]
    return []


def _errors_for_extras(value: Any, location: tuple[Any, ...]) -> Iterator[Any]:
    """Yield an "extra_forbidden" error for each undeclared key of the models nested in `value`."""
    value = _unwrap_root_model(value)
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
        yield from _errors_for_extras(part, (*location, step))


def _drop_forbidden_keys(validate: Validate, raw: Any, cls: Any) -> Any:
    """Return the data without the unknown keys that models with `extra="forbid"` would reject."""
    if not (key_errors := _unknown_key_errors(validate, raw, cls, {})):
        return raw
    model = validate(deepcopy(raw), cls, {"extra": "allow"})
    raw = deepcopy(raw)
    for key_error in key_errors:
        *parents, key = key_error["loc"]
        mapping = _objects_along(raw, parents)[-1]
        if isinstance(mapping, dict) and _is_forbidden_key(model, key_error["loc"]):
            for each in [each for each in mapping if str(each) == str(key)]:
                del mapping[each]
    return raw


def _is_kept_by_typed_dict(model: Any, location: Sequence[Any]) -> bool:
    """Whether the key at `location` survived in a TypedDict, which thus allows extra keys."""
    owner = _objects_along(model, location[:-1])[-1]
    return isinstance(owner, dict) and location[-1] in owner


def _is_forbidden_key(model: Any, location: Sequence[Any]) -> bool:
    """Whether the key at `location` is undeclared, in a class that does not allow extra keys."""
    *parents, key = location
    owners = [type(each) for each in _objects_along(model, parents)]
    if has_fields(owners[-1]) and key in declared_fields(owners[-1]):
        return False  # the error came from a union member that was not chosen
    # A dataclass or TypedDict without its own `extra` inherits that of the enclosing model.
    configured = [each for each in owners if is_model(each) or _extra_setting(each)]
    return not configured or _extra_setting(configured[-1]) in (None, "forbid")


def _objects_along(value: Any, location: Sequence[Any]) -> list[Any]:
    """Return `value` and each nested object down to `location`.

    pydantic also puts the names of union members into a location. Those steps are skipped.
    """
    found = [_unwrap_root_model(value)]
    for step in location:
        with suppress(LookupError):
            found.append(_unwrap_root_model(_child_at(found[-1], step)))
    return found


def _unwrap_root_model(value: Any) -> Any:
    return (
        _unwrap_root_model(value.root)
        if getattr(value, "__pydantic_root_model__", False)
        else value
    )


def _child_at(value: Any, step: Any) -> Any:
    """Return the item or field that one step of a location names, or raise LookupError."""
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
