"""Reads unquoted YAML values by the declared types of their fields.

YAML 1.1 guesses a value's type from its spelling, and often guesses wrong:

    YAML             declared type   YAML's guess   with this module
    version: 3.10    str             3.1            "3.10"
    country: no      str             False          "no"
    closes: 22:30    time            1350           time(22, 30)
    ratio: 1e3       float           "1e3"          1000.0
    name: null       str             None           an error that advises quotes

PyYAML first parses a document into nodes. A scalar node has the original text, and the guess as its
*tag*. `retagged` walks the nodes together with the declared types, and corrects the tags before
PyYAML builds the values. It copies the nodes, because an alias may use one node for fields of
different types.
"""

import re
from collections.abc import Callable
from enum import Enum, EnumType
from types import NoneType, UnionType
from typing import Any, Literal, Union, get_args, get_origin

from coord.base.lazy import yaml
from coord.client._settings.conversion.field_types import (
    AliasStep,
    Preprocessed,
    alternatives,
    declared_fields,
    has_fields,
    is_many,
    is_mapping,
    is_model,
    item_types,
    plain_type,
    types_within,
    value_types,
)

PREFIX = "tag:yaml.org,2002:"

_STRING_TYPES = {
    "str",
    "bytes",
    "PurePath",
    "PathLike",
    "Pattern",
    "UUID",
    "SecretStr",
    "SecretBytes",
}
_DATETIME_TYPES = {"datetime", "AwareDatetime", "NaiveDatetime", "PastDatetime", "FutureDatetime"}
_DATE_TYPES = {"date", "PastDate", "FutureDate", *_DATETIME_TYPES}
_TIME_TYPES = {"time", "timedelta", *_DATE_TYPES}
_NUMBER_TYPES = {"int", "float", "Decimal", "timedelta"}
_TYPES_BY_TAG = {
    "bool": {"bool"},
    "int": _NUMBER_TYPES,
    "float": _NUMBER_TYPES - {"int"},
    "timestamp": _DATE_TYPES,
}
"""For each YAML tag, the classes that accept such a value. Using names avoids importing them."""

_OCTAL = r"[-+]?0[0-7_]+"
_DECIMAL = r"[-+]?(\d+(\.\d*)?|\.\d+)([eE][-+]?\d\d?)?"
_TIME = r"([01]?\d|2[0-3]):[0-5]\d(:[0-5]\d(\.\d+)?)?"
_YEAR = r"(19|20|21)\d\d"
_MONTH = r"(0[1-9]|1[0-2])"
_DAY = r"(0[1-9]|[12]\d|3[01])"
_COMPACT_DATE = (
    rf"({_YEAR}({_MONTH}({_DAY}(([01]\d|2[0-3])([0-5]\d){{1,2}})?)?)?"
    rf"|({_DAY}{_MONTH}|{_MONTH}{_DAY}){_YEAR}|\d\d{_MONTH}{_DAY})(\.\d+)?"
)
"""A date without separators. As a Unix time, it would lie before 1977 or after 2500."""

Convert = Callable[[Any, Any], Any]
"""Makes an object of a class from a value, with the hooks that the program has registered."""


class Misread(ValueError):  # noqa: N818  (says what would happen)
    """The YAML is valid, but the reader would not get what is written."""


def retagged(node: yaml.Node, declared: list[Any], convert: Convert | None) -> yaml.Node:
    """Return the node with its tags corrected for the declared types. Raises Misread.

    convert: None if pydantic will build the value.
    """
    kinds = alternatives(*declared)
    if not kinds or Any in kinds or object in kinds:
        return node
    if any(map(_is_for_pydantic, declared)):
        convert = None
    if isinstance(node, yaml.ScalarNode):
        return _retag_unquoted(node, kinds, convert) if _has_implicit_tag(node) else node
    if isinstance(node, yaml.MappingNode):
        if len(kinds) > 1:
            kinds = _best_union_members(node, kinds)
        if any(map(is_model, kinds)):
            convert = None
        parts: list[Any] = [_retag_entry(key, value, kinds, convert) for key, value in node.value]
    else:
        length = len(node.value)
        parts = [
            retagged(
                item, [each for kind in kinds for each in item_types(kind, index, length)], convert
            )
            for index, item in enumerate(node.value)
        ]
    return type(node)(node.tag, parts, node.start_mark, node.end_mark)


def _retag_unquoted(node: yaml.Node, kinds: list[Any], convert: Convert | None) -> yaml.Node:
    if convert:
        wants_text = _hook_wants_text(node, kinds, convert)
        return _with_tag("str", node) if wants_text else _retag_scalar(node, kinds)
    if kinds[0] is str and node.tag == f"{PREFIX}timestamp":
        return _with_tag("str", node)  # pydantic picks the `str` of `str | datetime`
    node = _retag_scalar(node, kinds)
    if Preprocessed not in kinds:
        _refuse_misread_time(node, kinds)
    return node


def _is_for_pydantic(kind: Any) -> bool:
    """Whether a type is a `RootModel`, which `alternatives` replaces by its content."""
    kind = plain_type(kind)
    if get_origin(kind) in (Union, UnionType):
        return any(map(_is_for_pydantic, get_args(kind)))
    return is_model(kind) and kind.__pydantic_root_model__


def has_times(cls: Any) -> bool:
    """Whether a type has a date, a time or a duration, at any depth."""
    names = {name for kind in types_within(cls) for name in _class_names(kind)}
    return bool(names & _TIME_TYPES)


def _refuse_misread_time(node: yaml.Node, kinds: list[Any]) -> None:
    """Refuse what pydantic would read as another time, date or duration than is written."""
    text: str = node.value
    tag = node.tag.removeprefix(PREFIX)
    names = [name for kind in kinds for name in _class_names(kind)]
    choices = [str(each) for kind in kinds for each in _allowed_values(kind)]
    if tag not in ("int", "float", "str") or text in choices:
        return
    # Of a union, pydantic prefers a number type for a number, and otherwise the first that fits.
    fitting = _TIME_TYPES | _STRING_TYPES if tag == "str" else _TIME_TYPES
    first = next((each for each in names if each in fitting), None)
    if first not in _TIME_TYPES:
        return
    is_duration = "timedelta" in names and "time" not in names  # beside a time, 10:30 is hours too
    if is_duration and tag == "str" and re.fullmatch(r"[-+]?0\d*:\d\d", text):
        raise Misread(
            f"the duration in line {node.start_mark.line + 1} may mean hours or minutes: write it"
            ' with units, such as 9h30m or 9m30s, or in quotes as "09:30:00"'
        )
    takers = _TYPES_BY_TAG.get(tag, set()) | ({"bool"} if text in ("0", "1") else set())
    if (takers - {"timedelta"}).intersection(names) or first == "timedelta":
        return
    if _DATE_TYPES.intersection(names) and re.fullmatch(_COMPACT_DATE, text.replace("_", "")):
        raise _needs_separators(node, 'a date with hyphens, such as "2026-12-28"')
    if first == "time" and tag != "str":
        raise _needs_separators(node, 'a time with a colon, such as "07:30"')


def _needs_separators(node: yaml.Node, form: str) -> Misread:
    """Do not advise quotes alone: pydantic reads "20261228" as a Unix time too."""
    return Misread(
        f"YAML reads the value in line {node.start_mark.line + 1} as a number: write {form}"
    )


def _best_union_members(node: yaml.Node, kinds: list[Any]) -> list[Any]:
    """Narrow a union to the classes that best match the mapping's keys and `Literal` values."""
    written = {key.value: value for key, value in node.value if isinstance(key.value, str)}

    def mismatches(kind: Any) -> tuple[int, int]:
        fields = declared_fields(kind)
        wrong = 0
        for key in written.keys() & fields.keys():
            choices = [_allowed_values(each) for each in alternatives(*fields[key])]
            spellings = [str(each).lower() for some in choices for each in some]
            wrong += all(choices) and str(written[key].value).lower() not in spellings
        return wrong, len(written.keys() - fields.keys())

    fewest = min(map(mismatches, filter(has_fields, kinds)), default=None)
    return [kind for kind in kinds if not has_fields(kind) or mismatches(kind) == fewest]


def _retag_entry(
    key: yaml.Node, value: yaml.Node, kinds: list[Any], convert: Convert | None
) -> tuple[yaml.Node, yaml.Node]:
    """Retag one key and value of a mapping, or the mappings that a `<<` key merges in."""
    if key.tag == f"{PREFIX}merge":
        sources = value.value if isinstance(value, yaml.SequenceNode) else [value]
        merged = [retagged(each, kinds, convert) for each in sources]
        return key, yaml.SequenceNode(f"{PREFIX}seq", merged, value.start_mark, value.end_mark)
    if not isinstance(key, yaml.ScalarNode):  # PyYAML rejects such a key later
        return key, value
    value = retagged(
        value, [each for kind in kinds for each in value_types(kind, key.value)], convert
    )
    key_types = alternatives(*((*get_args(kind), Any)[0] for kind in kinds if is_mapping(kind)))
    if any(has_fields(kind) or isinstance(kind, AliasStep) for kind in kinds):
        # Field names are strings, but a custom hook for the class may expect integer keys.
        key_types += [str, int] if _round_trips(key.value) else [str]
    if key.tag == f"{PREFIX}null" and str in key_types and NoneType not in key_types:
        return _with_tag("str", key), value
    return retagged(key, key_types, convert), value


def _has_implicit_tag(node: yaml.ScalarNode) -> bool:
    """Whether YAML inferred the scalar's tag: it has no quotes, and no differing explicit tag."""
    resolver: Any = yaml.resolver.Resolver()
    return not node.style and node.tag == resolver.resolve(type(node), node.value, (True, False))


def _hook_wants_text(node: yaml.Node, kinds: list[Any], convert: Convert) -> bool:
    """Whether a custom class's hook should get the original text instead of YAML's guess.

    The hook is tried with both. It gets the text if it rejects the guess, or treats the guess like
    a string, as a version class would that turns 3.10 into "3.1".
    """
    classes = [kind for kind in kinds if kind is not NoneType]
    if len(classes) != 1 or node.tag.removeprefix(PREFIX) not in _TYPES_BY_TAG:
        return False
    cls = classes[0]
    is_known = {"bool", "time", *_STRING_TYPES, *_NUMBER_TYPES, *_DATE_TYPES}.intersection(
        _class_names(cls)
    )
    if is_known or is_model(cls) or _allowed_values(cls):
        return False

    def hook_result(value: Any) -> Any:
        try:
            made = convert(value, cls)
        except Exception:  # noqa: BLE001  (a hook may raise anything)
            return None
        # Compare attributes: the class may lack `==`.
        return getattr(made, "__dict__", None) or [made]

    text: str = node.value
    if (written := hook_result(text)) is None:
        return False
    guess = yaml.safe_load(text)
    if (guessed := hook_result(guess)) is None:
        return True
    # A hook that calls `int` accepts text too, but would read the octal 0644 as 644. So pass an
    # integer as text only if the hook's result preserves that text.
    is_safe = "." in text or ":" in text or repr(text) in repr(written)
    return is_safe and guessed == hook_result(str(guess))


def _retag_scalar(node: yaml.Node, kinds: list[Any]) -> yaml.Node:
    """Keep YAML's guess if a declared type accepts it. Otherwise prefer the original text."""
    text: str = node.value
    guess = node.tag.removeprefix(PREFIX)
    type_names = {name for kind in kinds for name in _class_names(kind)}
    choices = [each for kind in kinds for each in _allowed_values(kind)]
    if guess == "str":  # YAML 1.1 knows neither 1e3 nor 08 as a number
        is_float = all(each in (float, NoneType) for each in kinds) and len(text) < 100
        return _with_tag("float", node) if is_float and re.fullmatch(_DECIMAL, text) else node
    if guess == "null":
        return _retag_null(node, kinds, type_names, choices)
    if Preprocessed in kinds and _round_trips(text):
        return node
    accepts_text = bool(type_names & _STRING_TYPES) or text in choices
    accepts_text |= any(isinstance(each, str) for each in choices) and not (
        type_names & _NUMBER_TYPES or _round_trips(text)
    )
    type_names |= {type(each).__name__ for each in choices}
    if guess in ("int", "float") and (":" in text or re.fullmatch(_OCTAL, text)):
        return (
            _with_tag("str", node)
            if text in choices
            else _retag_octal_or_base_60(node, type_names, accepts_text=accepts_text)
        )
    has_time = guess == "timestamp" and ":" in text
    if not type_names & (_DATETIME_TYPES if has_time else _TYPES_BY_TAG.get(guess, set())):
        if accepts_text and "bool" in type_names and text in ("0", "1") and text not in choices:
            return _with_tag("bool", node, str(text == "1"))  # the text "0" would count as true
        if accepts_text:
            return _with_tag("str", node)
        if (
            "time" in type_names
            and re.fullmatch(r"\d\d?\.\d\d", text)
            and Preprocessed not in kinds
        ):
            raise _needs_quotes(node, 'a number, but its field needs a time such as "07:30"')
    needs_decimal = (
        type_names & _TYPES_BY_TAG["float"] == {"Decimal"}
        and not accepts_text
        and Preprocessed not in kinds
    )
    if (
        guess == "float"
        and needs_decimal
        and re.fullmatch(_DECIMAL, digits := text.replace("_", ""))
    ):
        return _with_tag("str", node, digits)
    return node


def _retag_null(
    node: yaml.Node, kinds: list[Any], type_names: set[str], choices: list[Any]
) -> yaml.Node:
    text: str = node.value
    if not text or NoneType in kinds or None in choices or Preprocessed in kinds:
        return node
    if type_names & _STRING_TYPES and text not in choices:
        raise _needs_quotes(node, "null, but its field needs a text")
    return _with_tag("str", node) if text in choices else node


def _retag_octal_or_base_60(
    node: yaml.Node, type_names: set[str], *, accepts_text: bool
) -> yaml.Node:
    """Correct a scalar that YAML reads as a number in base 60 or 8."""
    text: str = node.value
    is_number = "timedelta" in type_names if ":" in text else bool(type_names & _NUMBER_TYPES)
    if (accepts_text and not is_number) or (
        ":" in text and type_names & {"IPv6Address", "IPvAnyAddress"}
    ):
        return _with_tag("str", node)
    if "time" in type_names and re.fullmatch(_TIME, text):
        return _with_tag("str", node, f"0{text}" if text[1] == ":" else text)
    if type_names & {"time", *_DATE_TYPES} and not type_names & _NUMBER_TYPES:
        raise _needs_quotes(node, 'a number, but its field needs a date or a time such as "07:30"')
    if ":" not in text and type_names & _NUMBER_TYPES and "int" not in type_names:
        return _with_tag("int", node, str(int(text.replace("_", ""))))
    return node


def _round_trips(text: str) -> bool:
    """Whether YAML's guess prints as the same text again: true for `3.1`, false for `3.10`."""
    if re.fullmatch(r"-?\d+\.\d+", text):
        return str(float(text)) == text
    return re.fullmatch(r"0|-?[1-9]\d*|true|false", text) is not None


def _class_names(kind: Any) -> list[str]:
    """Return the names of a scalar's class and its bases."""
    cls = get_origin(kind) or kind
    if cls is bool:
        return ["bool"]
    if not isinstance(cls, type) or isinstance(cls, EnumType) or has_fields(cls) or is_many(cls):
        return []
    if cls.__name__ == "Secret":
        return [name for each in get_args(kind) for name in _class_names(each)]
    return [base.__name__ for base in cls.__mro__]


def _allowed_values(kind: Any) -> list[Any]:
    """Return the values of a `Literal` or an `Enum`; an empty list for other types."""
    members: Any = get_args(kind) if get_origin(kind) is Literal else ()
    if isinstance(kind, EnumType):
        members = kind
    return [each.value if isinstance(each, Enum) else each for each in members]


def _with_tag(tag: str, node: yaml.Node, text: str = "") -> yaml.Node:
    return yaml.ScalarNode(PREFIX + tag, text or node.value, node.start_mark, node.end_mark)


def _needs_quotes(node: yaml.Node, reading: str) -> Misread:
    return Misread(
        f"YAML reads the value in line {node.start_mark.line + 1} as {reading}: check the value"
        " and put it in quotes"
    )
