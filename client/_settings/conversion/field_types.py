"""Finds out which types a user's class declares for the parts of its data."""

import sys
from annotationlib import Format, get_annotations
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence, Set
from contextlib import suppress
from functools import lru_cache
from inspect import signature
from types import GenericAlias, NoneType, UnionType
from typing import (
    Annotated,
    Any,
    Final,
    NamedTuple,
    NotRequired,
    Required,
    TypeVar,
    Union,
    get_args,
    get_origin,
    get_type_hints,
)

import attrs

from coord.base.lazy import dataclasses


class Preprocessed:
    """Marks, in a list of types, that a user's validator gets the raw value before conversion."""


class AliasStep(NamedTuple):
    """A pseudo-type for one step of pydantic's `AliasPath`: a container with `kind` at `key`."""

    key: str | int
    kind: Any


def is_many(cls: Any) -> bool:
    """Whether a type is a list, a tuple, a set or the like."""
    kind = get_origin(cls) or cls
    many = isinstance(kind, type) and issubclass(kind, Sequence | Set)
    return many and not issubclass(kind, str | bytes | bytearray)


def is_mapping(cls: Any) -> bool:
    """Whether a type is a dict or the like, with any keys."""
    kind = get_origin(cls) or cls
    return isinstance(kind, type) and issubclass(kind, Mapping) and not is_record(kind)


def is_record(cls: Any) -> bool:
    """Whether a type is an attrs class, a dataclass or a TypedDict."""
    kind = get_origin(cls) or cls
    return attrs.has(kind) or dataclasses.is_dataclass(kind) or hasattr(kind, "__required_keys__")


def is_model(cls: Any) -> bool:
    """Whether a type is a model of pydantic 2. This imports nothing."""
    return isinstance(cls, type) and hasattr(cls, "model_validate_json")


def alternatives(*kinds: Any) -> list[Any]:
    """Return the members of unions, without wrappers such as `Annotated` and `NewType`."""
    found: list[Any] = []
    for kind in kinds:
        inner = _unwrapped(kind)
        found += alternatives(*inner) if inner else [NoneType if kind is None else kind]
    return found


def _unwrapped(kind: Any) -> Sequence[Any]:
    origin: Any = get_origin(kind) or kind
    arguments = get_args(kind)
    if origin in (Union, UnionType, Final, Required, NotRequired):
        return arguments
    if origin is Annotated:
        return [arguments[0], *_preprocessing(arguments[1:])]
    if isinstance(kind, TypeVar):
        return kind.__constraints__ or [kind.__bound__ or Any]
    if hasattr(kind, "__supertype__"):
        return [kind.__supertype__]
    if type(origin).__name__ == "TypeAliasType":
        with suppress(NameError):  # a hook can read an alias whose value only type checkers know
            return [_substituted(origin.__value__, kind)]
    if getattr(kind, "__pydantic_root_model__", False):
        return declared_fields(kind)["root"]
    return ()


def plain_type(kind: Any) -> Any:
    """Return what a type stands for, without names, `Annotated`, `Final` and `| None`."""
    if is_model(kind) or isinstance(kind, TypeVar):
        return kind
    inner = [each for each in _unwrapped(kind) if each not in (None, NoneType, Preprocessed)]
    return plain_type(inner[0]) if len(inner) == 1 else kind


def without_none(kind: Any) -> Any:
    """Return X for `X | None`. X keeps its name, for which a program may have a hook."""
    others = [each for each in get_args(kind) if each is not NoneType]
    return others[0] if get_origin(kind) in (Union, UnionType) and len(others) == 1 else kind


def is_named(kind: Any) -> bool:
    """Whether an alias, a `NewType` or `Final` stands between a type and its plain type."""
    kind = without_none(kind)
    if get_origin(kind) is Annotated:
        return is_named(get_args(kind)[0])
    return bool(plain_type(kind) != kind)


def has_own_hook(kind: Any, hook_of: Callable[[Any], Any]) -> bool:
    """Whether a program has registered a hook for one of the names around a plain type."""
    plain = plain_type(kind)
    while kind != plain:
        with suppress(Exception):  # cattrs may have no hook, and a factory may raise anything
            hook = hook_of(kind)
            package = (getattr(hook, "__module__", "?") or "cattrs").partition(".")[0]
            if package not in ("cattrs", "coord") and hook != hook_of(plain):
                return True
        kind = next(each for each in _unwrapped(kind) if each not in (None, NoneType))
    return False


def is_container(cls: Any) -> bool:
    """Whether a type takes only classes, dicts and lists, apart from None."""
    kinds = [each for each in alternatives(cls) if each not in (NoneType, Preprocessed)]
    return is_model(plain_type(cls)) or all(
        has_fields(each) or is_many(each) or is_mapping(each) for each in kinds
    )


def _preprocessing(metadata: Iterable[Any]) -> list[Any]:
    early = ("BeforeValidator", "WrapValidator", "PlainValidator")
    return [Preprocessed for each in metadata if type(each).__name__ in early]


def _substituted(kind: Any, generic: Any) -> Any:
    """Replace the type variables in `kind` by the arguments of `generic`, such as `Box[str]`."""
    variables = getattr(get_origin(generic), "__parameters__", ())
    given = dict(zip(variables, get_args(generic), strict=False))
    if isinstance(kind, TypeVar):
        return given.get(kind, kind)
    if given and get_origin(kind) and getattr(kind, "__parameters__", ()):
        return kind[tuple(given.get(each, each) for each in kind.__parameters__)]
    return kind


def has_fields(kind: Any) -> bool:
    """Whether a type is a record, a model or a named tuple."""
    return is_model(kind) or is_record(kind) or (is_many(kind) and hasattr(kind, "_fields"))


def declared_fields(kind: Any) -> dict[str, list[Any]]:
    """Return the types for each key of a class that has fields."""
    cls = get_origin(kind) or kind
    if is_model(cls):
        cls.model_rebuild(raise_errors=False)  # resolves names that were defined after the class
        return _model_fields(cls, cls.model_fields)
    if hasattr(cls, "__pydantic_fields__"):
        return _model_fields(cls, cls.__pydantic_fields__)
    return {name: [hint] for name, hint in _with_arguments(_hints(cls), kind).items()}


def _with_arguments(hints: dict[str, Any], kind: Any) -> dict[str, Any]:
    for generic in (*getattr(get_origin(kind) or kind, "__orig_bases__", ()), kind):
        hints = {name: _substituted(hint, generic) for name, hint in hints.items()}
    return hints


@lru_cache(maxsize=256)
def _hints(cls: Any) -> dict[str, Any]:
    hints = _attribute_types(cls)
    with suppress(NameError, TypeError):
        return hints | _evaluated(cls, include_extras=True)
    for base in reversed(cls.__mro__):  # one unknown name must not hide the other fields' types
        for name, hint in _own_annotations(base, cls).items():
            hints.setdefault(name, Any)
            with suppress(NameError, TypeError):
                hints |= _evaluated_in(base, {name: hint}, include_extras=True)
    return hints


def _attribute_types(cls: Any) -> dict[str, Any]:
    return {each.name: each.type or Any for each in getattr(cls, "__attrs_attrs__", ())}


def _evaluated(cls: Any, *, include_extras: bool) -> dict[str, Any]:
    """Return the annotations of a class's fields. Raises NameError."""
    if not hasattr(cls, "__required_keys__"):
        hints: dict[str, Any] = {}
        for base in reversed(cls.__mro__):
            hints |= _evaluated_in(base, _own_annotations(base, cls), include_extras=include_extras)
        return hints
    return get_type_hints(cls, include_extras=include_extras)


def _evaluated_in(cls: Any, annotations: dict[str, Any], *, include_extras: bool) -> dict[str, Any]:
    """Evaluate some of the annotations in a class's body."""
    module = getattr(sys.modules.get(cls.__module__), "__dict__", {})
    parameters = getattr(cls, "__type_params__", ())
    variables = {each.__name__: each for each in parameters}
    names = {**vars(cls), **module, **variables, cls.__name__: cls}
    part = type(cls.__name__, (), {"__annotations__": annotations})
    return get_type_hints(part, module, names, include_extras=include_extras)


def _own_annotations(cls: Any, heir: Any) -> dict[str, Any]:
    """Return the annotations of the fields in a class's own body.

    The others may then name what only a type checker imports, without quotes.
    heir: the class whose fields count, which is `cls` or inherits from it.
    """
    if "__attrs_attrs__" in vars(cls):
        return {e.name: e.type for e in attrs.fields(cls) if e.type and not e.inherited}
    if "__dataclass_fields__" in vars(cls):
        bases = filter(dataclasses.is_dataclass, cls.__bases__)
        inherited = [each for base in bases for each in dataclasses.fields(base)]
        return {e.name: e.type for e in dataclasses.fields(cls) if e not in inherited}
    if is_model(cls):
        extra = "__pydantic_extra__"
        if extra in get_annotations(cls, format=Format.STRING):
            return {extra: get_annotations(cls, format=Format.FORWARDREF)[extra]}
    if "_fields" in vars(cls) or hasattr(cls, "__required_keys__"):
        return get_annotations(cls, format=Format.FORWARDREF)
    fields = {*_attribute_types(heir), *getattr(heir, "__dataclass_fields__", ())}
    if not fields or fields.isdisjoint(get_annotations(cls, format=Format.STRING)):
        return {}
    annotations = get_annotations(cls, format=Format.FORWARDREF)
    return {name: hint for name, hint in annotations.items() if name in fields}


def parameter_names(function: Callable[..., Any]) -> list[str]:
    """Return the names of a function's parameters, without evaluating their annotations."""
    return list(signature(function, annotation_format=Format.STRING).parameters)


def key_types(kind: Any) -> dict[str, Any] | None:
    """Return one type for each key of a model or record; None for other types. Raises NameError."""
    if is_model(kind):
        return _keys_of_model(kind, kind.model_fields)
    if not is_record(kind):
        return None
    cls = get_origin(kind) or kind
    hints = _attribute_types(cls) | _evaluated(cls, include_extras=False)
    if Final in hints.values():  # as cattrs does, take the type of a bare `Final` from its default
        fields: Any = attrs.fields(cls) if attrs.has(cls) else dataclasses.fields(cls)
        for each in fields:
            if hints[each.name] is Final and type(each.default) in (bytes, str):
                hints[each.name] = Final[type(each.default)]
    hints = _with_arguments(hints, kind)
    for name, hint in hints.items():
        if isinstance(hint, TypeVar) and getattr(hint, "__default__", None) in (bytes, str):
            hints[name] = Final[getattr(hint, "__default__", None)]
    return hints


def has_encoder(metadata: Iterable[Any]) -> bool:
    """Whether pydantic decodes a field with these metadata by itself, as it does `Base64Bytes`."""
    return any(hasattr(each, "encoder") for each in metadata)


def _keys_of_model(cls: Any, fields: Mapping[str, Any]) -> dict[str, Any]:
    """Map each key of these fields of a pydantic model, name or alias, to the type of its value."""
    config = cls.model_config
    keys: dict[str, Any] = {}
    for name, field in fields.items():
        declared = field.annotation
        if declared is bytes and has_encoder(field.metadata):  # the annotation alone hides that
            declared = field.rebuild_annotation()
        alias = field.validation_alias or field.alias
        if alias is None or config.get("populate_by_name") or config.get("validate_by_name"):
            keys.setdefault(name, declared)
        for choice in getattr(alias, "choices", [alias] if alias else []):
            first, *further = getattr(choice, "path", [choice])
            kind = declared
            for step in reversed(further):  # an AliasPath leads through dicts and lists
                kind = GenericAlias(dict, (str, kind)) if isinstance(step, str) else list[Any]
            keys[first] = kind if keys.get(first, kind) == kind or not further else dict[str, Any]
    return keys


def required_keys(cls: Any) -> set[str]:
    """Return the keys of the fields for which a class declares no default."""
    kind = get_origin(cls) or cls
    if fields := kind.model_fields if is_model(kind) else getattr(kind, "__pydantic_fields__", {}):
        required = {name: field for name, field in fields.items() if field.is_required()}
        return set(_keys_of_model(kind, required) if is_model(kind) else required)
    if attrs.has(kind):
        return {each.name for each in attrs.fields(kind) if each.default is attrs.NOTHING}
    if dataclasses.is_dataclass(kind):
        return {
            each.name
            for each in dataclasses.fields(kind)
            if each.default is dataclasses.MISSING and each.default_factory is dataclasses.MISSING
        }
    return {*kind.__required_keys__, *kind.__optional_keys__}  # a TypedDict has no defaults


def _model_fields(cls: Any, fields: Mapping[str, Any]) -> dict[str, list[Any]]:
    decorators = cls.__pydantic_decorators__
    validators = [*decorators.field_validators.values(), *decorators.model_validators.values()]
    early = [each.info for each in validators if each.info.mode != "after"]
    preprocessed = {name for each in early for name in getattr(each, "fields", ["*"])}
    by_name: dict[str, list[Any]] = {}
    by_alias: dict[str, list[Any]] = {}
    for name, field in fields.items():
        by_name[name] = [field.annotation, *_preprocessing(field.metadata)]
        if preprocessed & {name, "*"}:
            by_name[name].append(Preprocessed)
        for first, *further in alias_paths(name, field):
            kinds = by_name[name]
            for step in reversed(further):
                kinds = [AliasStep(step, each) for each in kinds]
            by_alias.setdefault(first, []).extend(kinds)
    return by_name | by_alias


def alias_paths(name: str, field: Any) -> list[list[Any]]:
    """Return the paths of keys at which pydantic looks for a field."""
    alias = field.validation_alias or field.alias or name
    return [getattr(each, "path", [each]) for each in getattr(alias, "choices", [alias])]


def extra_types(kind: Any) -> list[Any]:
    """Return the type that a model declares for its extra values, if it declares one."""
    if not is_model(kind) or kind.model_config.get("extra") != "allow":
        return []
    declared = alternatives(_hints(kind).get("__pydantic_extra__"))
    return [get_args(each)[1] for each in declared if get_args(each)]


def value_types(kind: Any, key: str) -> list[Any]:
    """Return the types that `kind` declares for the value of a key in a mapping."""
    if isinstance(kind, AliasStep):
        return [kind.kind] if kind.key == key else []
    if has_fields(kind):
        return declared_fields(kind).get(key) or extra_types(kind)
    if is_mapping(kind):
        return [(*get_args(kind), Any, Any)[1]]
    return [kind] if kind is Preprocessed else []


def item_types(kind: Any, index: int, length: int) -> list[Any]:
    """Return the types that `kind` declares for one item of a list."""
    arguments = list(get_args(kind))
    if isinstance(kind, AliasStep):
        return [kind.kind] if kind.key in (index, index - length) else []
    if is_many(kind) and has_fields(kind):
        return dict(enumerate(declared_fields(kind).values())).get(index, [])
    if get_origin(kind) is tuple and ... not in arguments:
        return arguments[index : index + 1]
    if is_many(kind) or get_origin(kind) in (Iterable, Collection):
        return arguments[:1] or [Any]
    return [kind] if kind is Preprocessed else []


def types_within(cls: Any) -> Iterator[Any]:
    """Yield a type and all types that it contains, at any depth."""
    seen = []
    waiting = [cls]
    while waiting:
        for kind in alternatives(waiting.pop()):
            if kind in seen:
                continue
            seen.append(kind)
            yield kind
            if has_fields(kind):
                waiting += [each for kinds in declared_fields(kind).values() for each in kinds]
                waiting += extra_types(kind)
            else:
                waiting += [kind.kind] if isinstance(kind, AliasStep) else get_args(kind)


def typed_parts(
    raw: Any, declared: list[Any], location: tuple[Any, ...] = ()
) -> Iterator[tuple[tuple[Any, ...], Any, list[Any]]]:
    """Yield the location, the data and the declared types of each dict and list in parsed data.

    The caller may change a part before the walk enters it.
    """
    if not isinstance(raw, dict | list):
        return
    kinds = alternatives(*declared)
    yield location, raw, kinds
    for step, part in list(raw.items() if isinstance(raw, dict) else enumerate(raw)):
        if isinstance(part, dict | list):
            yield from typed_parts(part, part_types(kinds, raw, step), (*location, step))


def part_types(kinds: list[Any], raw: dict[Any, Any] | list[Any], step: Any) -> list[Any]:
    """Return the types that any of `kinds` declares for a key of a dict or an index of a list."""
    if isinstance(raw, dict):
        return [each for kind in kinds for each in value_types(kind, step)]
    return [each for kind in kinds for each in item_types(kind, step, len(raw))]
