"""Matches the parts of parsed data with the parts of the object that was made of them.

A *location* is a path of keys and indices, such as `("labels", "team")`. In its errors, pydantic
also puts the names of union members into a location. Those steps are skipped.
"""

from collections import UserString, deque
from collections.abc import Iterable, Iterator, Mapping, Sequence, Set, ValuesView
from contextlib import suppress
from typing import Any

from coord.client._settings.conversion.field_types import (
    alias_paths,
    declared_fields,
    has_fields,
    is_model,
)

Location = tuple[Any, ...]

_COLLECTIONS = (list, tuple, set, frozenset, deque)


def steps_of(raw: Any) -> list[Any]:
    """Return the keys of a dict or the indices of a list; nothing for other data."""
    if isinstance(raw, dict):
        return list(raw)
    return list(range(len(raw))) if isinstance(raw, list | tuple) else []


def unwrapped(value: Any) -> Any:
    """Return the content of a `RootModel`, and any other object as it is."""
    return unwrapped(value.root) if getattr(value, "__pydantic_root_model__", False) else value


def objects_along(value: Any, location: Sequence[Any], raw: Any = None) -> list[Any]:
    """Return `value` and each nested object down to `location`.

    raw: the data that `value` was made of.
    """
    found = [unwrapped(value)]
    for step in location:
        with suppress(LookupError):
            found.append(unwrapped(child_at(found[-1], step, raw)))
        with suppress(LookupError):
            raw = child_at(raw, step)
    return found


def child_at(value: Any, step: Any, raw: Any = None) -> Any:
    """Return the item or field that one step of a location names, or raise LookupError.

    raw: the data that `value` was made of.
    """
    if isinstance(value, Mapping):
        return _item_at(value, step, raw)
    if isinstance(value, _COLLECTIONS) and isinstance(step, int):
        return (value if isinstance(value, Sequence) else list(value))[step]
    if (name := field_name(value, step)) is not None:
        return getattr(value, name)
    if has_fields(type(value)) and step in declared_fields(type(value)):
        return getattr(value, step, None)
    return (getattr(value, "model_extra", None) or {})[step]


def field_name(model: Any, key: Any) -> str | None:
    """Return the name of the pydantic field that is read from `key`, if any."""
    fields: dict[str, Any] = getattr(type(model), "__pydantic_fields__", {})
    for name, field in fields.items():
        if any(path[0] == key for path in alias_paths(name, field)):
            return name
    return None


def _item_at(mapping: Mapping[Any, Any], step: Any, raw: Any) -> Any:
    if step in mapping:
        return mapping[step]
    with suppress(KeyError):
        return {str(getattr(key, "value", key)): each for key, each in mapping.items()}[str(step)]
    # Validation may respell a key, as it adds "/" to a URL, but it keeps the order of the keys.
    if isinstance(raw, dict) and len(raw) == len(mapping):
        return dict(zip(map(str, raw), mapping.values(), strict=True))[str(step)]
    raise KeyError(step)


def matched_parts(
    value: Any, raw: Any, location: Location = ()
) -> Iterator[tuple[Location, Any, Any]]:
    """Yield the location, the object and the data of `value` and of each part that `raw` gives."""
    yield location, value, raw
    for step in steps_of(raw):
        if isinstance(raw[step], dict | list):
            with suppress(LookupError):
                child = child_at(unwrapped(value), step, raw)
                yield from matched_parts(child, raw[step], (*location, step))


def objects_within(value: Any) -> Iterator[Any]:
    """Yield an object and all that it holds in its fields and containers, each once."""
    seen = {id(value): value}
    waiting = [value]
    while waiting:
        yield (found := waiting.pop())
        parts = {id(each): each for each in _parts_of(found) if id(each) not in seen}
        seen |= parts
        waiting += parts.values()


def _parts_of(value: Any) -> Iterable[Any]:
    if isinstance(value, str | bytes | bytearray | int | float | UserString):
        return ()
    if hasattr(type(value), "get_secret_value"):
        return [value.get_secret_value()]
    if is_model(type(value)):
        return [*vars(value).values(), *(value.model_extra or {}).values()]
    if isinstance(value, Mapping):
        return value.values()
    if isinstance(value, Sequence | Set | ValuesView):
        return value
    return [getattr(value, name, None) for name in _attribute_names(type(value))]


def _attribute_names(cls: Any) -> list[str]:
    of_attrs = [each.name for each in getattr(cls, "__attrs_attrs__", ())]
    return of_attrs or list(getattr(cls, "__dataclass_fields__", ()))
