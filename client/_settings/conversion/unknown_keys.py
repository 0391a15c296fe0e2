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

pydantic does not pass that argument through a model's own `__init__`, which each `BaseSettings`
has. So the keys of such a model are checked in a further validation, or dropped from the data.
"""

import sys
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import suppress
from copy import deepcopy
from functools import lru_cache
from types import NoneType
from typing import Annotated, Any, get_args, get_origin

from coord.client._settings.conversion.field_types import (
    alternatives,
    declared_fields,
    has_fields,
    is_mapping,
    is_model,
    parameter_names,
    part_types,
    typed_parts,
    types_within,
)
from coord.client._settings.conversion.locations import (
    matched_parts,
    objects_along,
    objects_within,
    steps_of,
    unwrapped,
)
from coord.client._settings.conversion.settings_sources import merged_input, source_options

Validate = Callable[[Any, Any, dict[str, Any]], Any]
"""Builds a model from the data, its class and the options for pydantic."""

_UNKNOWN_KEY_ERRORS = ("extra_forbidden", "unexpected_keyword_argument")


def validated(validate: Validate, raw: Any, cls: Any, *, is_lenient: bool) -> Any:
    """Build a model of `cls` from parsed data, or raise pydantic's ValidationError.

    is_lenient: whether to drop unknown keys instead of rejecting them.
    """
    is_lenient = is_lenient or _extra_setting(cls) == "ignore"
    if source_options(cls):
        raw = _without_source_options(raw, cls, is_lenient=is_lenient)
    if "extra" not in parameter_names(cls.model_validate_json):  # pydantic before 2.12
        return validate(raw, cls, {})
    if not _has_own_init_within(cls):
        return _validate_by_extra(validate, raw, cls, is_lenient=is_lenient)
    raw = deepcopy(raw)
    if is_lenient:
        _drop_rejected_keys(validate, raw, cls, {"extra": "ignore"})
    model = _validate_by_extra(validate, deepcopy(raw), cls, is_lenient=is_lenient)
    if not is_lenient and _extra_setting(cls) != "allow":
        _reject(cls, list(_errors_behind_own_inits(model, raw)))
    return model


def _validate_by_extra(validate: Validate, raw: Any, cls: Any, *, is_lenient: bool) -> Any:
    settings = _nested_extra_settings(cls)
    if is_lenient:
        if "allow" not in settings:
            return validate(raw, cls, {"extra": "ignore"})
        if "forbid" in settings:
            raw = _drop_forbidden_keys(validate, raw, cls)
            if _unknown_key_errors(validate, raw, cls):  # some remain if a validator has moved them
                return validate(raw, cls, {"extra": "allow"})
        return validate(raw, cls, {})
    if settings <= {None, "forbid"}:
        return validate(raw, cls, {"extra": "forbid"})
    return _validate_with_mixed_settings(validate, raw, cls)


def _validate_with_mixed_settings(validate: Validate, raw: Any, cls: Any) -> Any:
    """Build a model whose nested models differ in `extra`; reject keys that they do not allow."""
    model = validate(deepcopy(raw), cls, {})
    if _extra_setting(cls) not in (None, "forbid"):
        return model
    strict_model, key_errors = _strictly(validate, raw, cls)
    _reject(cls, _forbidden_among(key_errors, model, raw))
    # A strict result that lacks allowed keys has swallowed their errors, as OnErrorOmit does.
    if strict_model is None or _has_extras(model) or _has_omissible_items(cls):
        return model
    # Prefer the strict result if it chose another union member: ours may have dropped keys.
    return model if _nested_types(model) == _nested_types(strict_model) else strict_model


def _strictly(validate: Validate, raw: Any, cls: Any) -> tuple[Any, list[Any]]:
    """Forbid unknown keys in all nested models; return the model or None, and those keys."""
    try:
        return validate(deepcopy(raw), cls, {"extra": "forbid"}), []
    except sys.modules["pydantic"].ValidationError as error:
        return None, [each for each in error.errors() if each["type"] in _UNKNOWN_KEY_ERRORS]
    except AttributeError, TypeError:
        # A user's validator read `model_extra`, which "forbid" sets to None.
        return None, list(_errors_for_extras(validate(deepcopy(raw), cls, {"extra": "allow"}), ()))


def _forbidden_among(key_errors: list[Any], model: Any, raw: Any) -> list[Any]:
    return [
        each
        for each in key_errors
        if not _is_kept_by_typed_dict(model, each["loc"], raw)
        and _is_forbidden_key(model, each["loc"], raw)
    ]


def _reject(cls: Any, key_errors: list[Any]) -> None:
    if key_errors:
        raise sys.modules["pydantic"].ValidationError.from_exception_data(cls.__name__, key_errors)


def _has_extras(model: Any) -> bool:
    return any(is_model(type(each)) and each.model_extra for each in objects_within(model))


def _without_source_options(raw: Any, cls: Any, *, is_lenient: bool) -> Any:
    """Reject or drop keys such as `_env_file`, which a `BaseSettings` would obey."""
    raw = deepcopy(raw)
    key_errors = []
    for location, part, kinds in typed_parts(raw, [cls]):
        owners = list(filter(has_fields, kinds))
        # A validator may pass the data of another class, or of none, on to a BaseSettings.
        takes_any_key = Any in kinds or any(map(is_mapping, kinds))
        if isinstance(part, dict) and (owners or not takes_any_key):
            for key in sorted(source_options(cls).intersection(part)):
                value = part.pop(key)
                if not is_lenient and all(_extra_setting(e) in (None, "forbid") for e in owners):
                    key_errors.append(
                        {"type": "extra_forbidden", "loc": (*location, key), "input": value}
                    )
    _reject(cls, key_errors)
    return raw


def _has_own_init(cls: Any) -> bool:
    return is_model(cls) and cls.__pydantic_custom_init__


@lru_cache(maxsize=256)
def _has_own_init_within(cls: Any) -> bool:
    return any(map(_has_own_init, types_within(cls)))


def _validate_past_init(raw: Any, cls: Any, options: dict[str, Any]) -> Any:
    validator = cls.__pydantic_validator__
    return validator.validate_python(raw, self_instance=cls.__new__(cls), **options)


def _errors_behind_own_inits(model: Any, raw: Any) -> Iterator[Any]:
    """Yield an error for each unknown key below a model that has its own `__init__`."""
    for location, inner, given in matched_parts(model, raw):
        if not (_has_own_init(type(inner)) and isinstance(given, dict)):
            continue
        key_errors: list[Any] = []
        # A validator may miss a value that the environment gave to an enclosing model.
        with suppress(LookupError, ValueError, TypeError, AttributeError):
            merged = merged_input(type(inner), {str(key): given[key] for key in given})
            _, key_errors = _strictly(_validate_past_init, merged, type(inner))
        published = {str(key) for each in objects_within(given) for key in steps_of(each)}
        for each in _forbidden_among(key_errors, inner, given):
            if str(each["loc"][-1]) in published:  # else it is from the environment
                yield each | {"loc": (*location, *each["loc"])}


def _drop_rejected_keys(validate: Validate, raw: Any, cls: Any, options: dict[str, Any]) -> None:
    """Delete from `raw` the keys that a validation with `options` rejects as unknown.

    Of a union, only the member with the fewest other errors, then the fewest unknown keys, counts.
    """
    try:
        validate(deepcopy(raw), cls, options)
    except sys.modules["pydantic"].ValidationError as error:
        errors = error.errors()
    else:
        return

    def misfit(parents: tuple[Any, ...]) -> tuple[int, int]:
        below = [each for each in errors if each["loc"][: len(parents)] == parents]
        return sum(each["type"] not in _UNKNOWN_KEY_ERRORS for each in below), len(below)

    key_errors = [each for each in errors if each["type"] in _UNKNOWN_KEY_ERRORS]
    for *parents, key in (each["loc"] for each in key_errors):
        # A step that leads no deeper into the data names a member of a union.
        depths = [len(objects_along(raw, parents[:end])) for end in range(len(parents) + 1)]
        ends = [end for end in range(1, len(depths)) if depths[end] == depths[end - 1]]
        members = [tuple(parents[:end]) for end in ends]
        if all(each == min(_siblings(each, errors), key=misfit) for each in members):
            _delete_key(objects_along(raw, parents)[-1], key)


def _siblings(member: tuple[Any, ...], errors: list[Any]) -> list[tuple[Any, ...]]:
    """Return the locations of all members of a union, given that of one member."""
    found = (each["loc"][: len(member)] for each in errors)
    return [each for each in dict.fromkeys(found) if each[:-1] == member[:-1]]


def _delete_key(mapping: Any, key: Any) -> None:
    if isinstance(mapping, dict):
        for each in [each for each in mapping if str(each) == str(key)]:
            del mapping[each]


def settle_omissible_items(
    validate: Validate,
    is_valid: Callable[[Any, Any], bool],
    raw: Any,
    cls: Any,
    *,
    is_lenient: bool,
) -> None:
    """Judge each `OnErrorOmit[Model]` in `raw` by itself, and delete it there if it is invalid.

    pydantic swallows the errors of such an item, so no validation of `cls` shows its unknown keys.
    """
    if not _has_omissible_items(cls):
        return
    is_lenient = is_lenient or _extra_setting(cls) == "ignore"
    for _, part, kinds in typed_parts(raw, [cls]):
        for step in reversed(steps_of(part)):
            declared = part_types(kinds, part, step)
            if len(declared) != 1 or (item := _omissible_model(declared[0])) is None:
                continue
            if is_lenient:
                part[step] = _without_source_options(part[step], item, is_lenient=True)
                _drop_rejected_keys(validate, part[step], item, {})
            is_invalid = part[step] is not None and not is_valid(part[step], item)
            if is_invalid and not is_lenient and _extra_setting(cls) != "allow":
                del part[step]


@lru_cache(maxsize=256)
def _has_omissible_items(cls: Any) -> bool:
    return any(_is_omissible(each) for kind in types_within(cls) for each in get_args(kind))


def _is_omissible(kind: Any) -> bool:
    marker = get_args(getattr(sys.modules["pydantic"], "OnErrorOmit", None))[1:]
    return get_origin(kind) is Annotated and any(each in marker for each in get_args(kind)[1:])


def _omissible_model(kind: Any) -> Any:
    """Return `Model` for `OnErrorOmit[Model]`, and None for any other type."""
    if not _is_omissible(kind):
        return None
    inner = [each for each in alternatives(kind) if each is not NoneType]
    return inner[0] if len(inner) == 1 and is_model(inner[0]) else None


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


def _unknown_key_errors(validate: Validate, raw: Any, cls: Any) -> list[Any]:
    try:
        validate(deepcopy(raw), cls, {})  # a validator may change its input
    except sys.modules["pydantic"].ValidationError as error:
        return [each for each in error.errors() if each["type"] in _UNKNOWN_KEY_ERRORS]
    return []


def _errors_for_extras(value: Any, location: tuple[Any, ...]) -> Iterator[Any]:
    """Yield an "extra_forbidden" error for each undeclared key of the models nested in `value`."""
    value = unwrapped(value)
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
    if not (key_errors := _unknown_key_errors(validate, raw, cls)):
        return raw
    model = validate(deepcopy(raw), cls, {"extra": "allow"})
    raw = deepcopy(raw)
    for key_error in key_errors:
        *parents, key = key_error["loc"]
        if _is_forbidden_key(model, key_error["loc"], raw):
            _delete_key(objects_along(raw, parents)[-1], key)
    return raw


def _is_kept_by_typed_dict(model: Any, location: Sequence[Any], raw: Any) -> bool:
    """Whether the key at `location` survived in a TypedDict, which thus allows extra keys."""
    owner = objects_along(model, location[:-1], raw)[-1]
    return isinstance(owner, dict) and location[-1] in owner


def _is_forbidden_key(model: Any, location: Sequence[Any], raw: Any) -> bool:
    """Whether the key at `location` is undeclared, in a class that does not allow extra keys."""
    *parents, key = location
    owners = [type(each) for each in objects_along(model, parents, raw)]
    if has_fields(owners[-1]) and key in declared_fields(owners[-1]):
        return False  # the error came from a union member that was not chosen
    # A dataclass or TypedDict without its own `extra` inherits that of the enclosing model.
    configured = [each for each in owners if is_model(each) or _extra_setting(each)]
    return not configured or _extra_setting(configured[-1]) in (None, "forbid")
