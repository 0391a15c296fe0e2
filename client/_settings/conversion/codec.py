"""Converts between the data of znodes and objects of the user's classes, strictly.

An unknown key is an error, because it may be a misspelling. So are a duplicate key, the text "5"
for a number, and NaN, which JSON does not have.
"""

import binascii
import math
import operator
import sys
from collections import Counter
from collections.abc import Callable, Iterator, Mapping, Sequence, Set
from contextlib import suppress
from contextvars import ContextVar
from datetime import date, datetime, time, timedelta
from enum import Enum, EnumType
from functools import partial
from inspect import isabstract
from itertools import starmap
from traceback import walk_tb
from typing import TYPE_CHECKING, Any, Literal, get_args, get_origin

import attrs

from coord.base.frozen import frozen
from coord.base.lazy import LazyModule, dataclasses, decimal, json, uuid
from coord.base.text.duration import seconds_of
from coord.client._base.errors import PicklableError
from coord.client._settings.conversion import base85
from coord.client._settings.conversion.container_advice import how_to_write, with_example
from coord.client._settings.conversion.field_types import is_many as is_many
from coord.client._settings.conversion.field_types import is_mapping as is_mapping
from coord.client._settings.conversion.field_types import is_model as is_model
from coord.client._settings.conversion.field_types import is_record as is_record
from coord.client._settings.conversion.formats import from_json, from_toml, to_json, to_toml
from coord.client._settings.conversion.locations import Location, objects_within
from coord.client._settings.conversion.model_bytes import decode_marked
from coord.client._settings.conversion.problems import Fault, Misfit, Problem
from coord.client._settings.conversion.settings_sources import (
    are_settings_in_use,
    holds_settings,
    is_settings,
)
from coord.client._settings.conversion.tagged_unions import ErrorLocations
from coord.client._settings.conversion.unknown_keys import settle_omissible_items, validated
from coord.client._settings.conversion.yaml_format import NoYaml, from_yaml, to_yaml
from coord.client._settings.conversion.yaml_typing import Convert, Misread

if TYPE_CHECKING:
    import cattrs
    import cattrs.preconf.json
else:  # it is slow to import, and most programs do not need it
    cattrs = LazyModule("cattrs", "preconf.json")


Structure = Callable[[Any, Any], Any]
"""Builds an object of a type from dicts, lists and the like."""

_JSON_NAMES = {dict: "an object", list: "a list", str: "a string", bool: "true or false"}
_JSON_NAMES |= {int: "a whole number", float: "a number", type(None): "null"}

_NOT_WRITTEN = (
    "a BaseSettings is not written, because it may hold secrets of this process's environment:"
    " write a BaseModel with only the fields that you want to publish"
)

_PYDANTIC_FAULTS = {
    Fault.MISSING_KEY: ("missing", "missing_argument", "union_tag_not_found"),
    Fault.UNKNOWN_KEY: ("extra_forbidden", "unexpected_keyword_argument"),
    Fault.NO_CHOICE: ("enum", "literal_error", "union_tag_invalid"),
    Fault.RANGE: ("greater_than", "less_than", "_than_equal"),
    Fault.LENGTH: ("too_short", "too_long"),
    Fault.TYPE: ("_type", "_parsing", "_from_float", "_pattern_mismatch"),
}
"""How the codes of pydantic's errors end, for each kind of fault."""

_IS_LENIENT = ContextVar("_IS_LENIENT", default=False)
"""Whether the running conversion ignores unknown keys. A converter's hooks take no such option."""

_UNFINISHED: ContextVar[Mapping[tuple[object, Any], Structure]] = ContextVar("_UNFINISHED")
"""The hooks that `_made_of` is making in this thread, by their converters and types."""

_WANTED_UNCHECKED: ContextVar[object] = ContextVar("_WANTED_UNCHECKED", default=None)
"""The type that `_unchecked_hook` looks up. Any other lookup of that type, as in another thread,
must get the check, because the converter caches what it finds."""


class BadData(PicklableError, ValueError):  # noqa: N818  (a public name)
    """The data do not decode to an object of the class.

    try:
        JSON.decode(b'{"hots": "a"}', Service)
    except BadData as error:
        print(error.problems)
    """

    _values: Sequence[Problem] = ()

    def __init__(self, problems: Sequence[str]) -> None:
        super().__init__("; ".join(problems))
        self.problems: tuple[str, ...] = tuple(problems)
        """Every problem, each with its key."""

    def __reduce__(self) -> tuple[Any, ...]:
        """Pickle only the sentences, which every release can load."""
        make, arguments, state = super().__reduce__()
        return make, arguments, {name: state[name] for name in state if name != "_values"}


def bad_data(problems: Sequence[Problem]) -> BadData:
    """Return the error that shows these problems, and keeps them for `problems_of`."""
    error = BadData([str(each) for each in problems])
    error._values = problems  # noqa: SLF001
    return error


def problems_of(error: BadData) -> list[Problem]:
    """Return an error's problems. Those that it got as mere sentences have no file and no key."""
    values = error._values  # noqa: SLF001
    if tuple(map(str, values)) == error.problems:  # a program's own codec may have changed them
        return list(values)
    return [Problem(text) for text in error.problems]


def strict_converter(
    *, bytes_as: Literal["base85", "base64"] = "base85"
) -> cattrs.preconf.json.JsonConverter:
    """Return a new converter like that of `JSON`, to which you can add hooks.

        converter = strict_converter()
        converter.register_structure_hook(Duration, lambda text, _: Duration.parse(text))
        zk.config("/app", App, codec=Codec(converter))

    A type without a hook raises StructureHandlerNotFoundError when it is first decoded.

    bytes_as: how a string spells a `bytes` field, except in a pydantic model. Choose "base64" for
        data that people or other programs write.
    """
    converter = cattrs.preconf.json.make_converter(forbid_extra_keys=True, detailed_validation=True)
    _spell_bytes(converter, bytes_as)

    def strict(kind: type, accepted: tuple[type, ...], make: Any = None, name: str = "") -> Any:
        def structure(value: object, cls: type) -> Any:
            if type(value) not in accepted:
                raise _wrong_type(name or _json_name(kind), value)
            if isinstance(cls, EnumType):  # as a StrEnum
                return cls(value)
            try:
                return (make or kind)(value)
            except ValueError as error:
                raise Misfit(str(error), f"{Fault.TYPE}: expected {name}") from error

        return structure

    for kind, accepted in {str: (str,), bool: (bool,), int: (int,), float: (int, float)}.items():
        converter.register_structure_hook(kind, strict(kind, accepted))
    for kind in (date, datetime):  # TOML has its own
        moment = strict(kind, (str, date, datetime), partial(_moment, kind), f"a {kind.__name__}")
        converter.register_structure_hook(kind, moment)
    for kind, accepted, make, name, write in (
        (timedelta, (str, int, float), _duration, 'a duration such as "10s"', _duration_text),
        (decimal.Decimal, (str, int, float, decimal.Decimal), _decimal, "a number", str),
        (time, (str, time), partial(_moment, time), 'a time such as "22:30"', str),
        (uuid.UUID, (str,), None, "a UUID", str),
    ):  # by predicate, which every kind of hook that a program adds overrides
        is_kind = partial(operator.is_, kind)
        converter.register_structure_hook_func(is_kind, strict(kind, accepted, make, name))
        converter.register_unstructure_hook_func(is_kind, write)
    converter.register_structure_hook_func(_is_choice, _choose)
    _made_of(converter, is_many, (list, tuple), None)
    _made_of(converter, is_mapping, (dict,), partial(_mapping, converter))
    _made_of(converter, is_record, (dict,), partial(_record, converter))
    converter.register_structure_hook_func(is_model, _validate)
    converter.register_unstructure_hook_func(is_model, _dumped)
    return converter


def _dumped(model: Any) -> Any:
    if is_settings(type(model)):  # a program's hook has found it where `_encoded` does not look
        raise BadData([_NOT_WRITTEN])
    return model.model_dump(mode="json", by_alias=True, round_trip=True)


def _wrong_type(needed: str, value: object) -> Misfit:
    text = f"a value in the data has the wrong type: expected {needed}, not {_kind_of(value)}"
    return Misfit(text, f"{Fault.TYPE}: expected {needed}")


def _spell_bytes(converter: cattrs.Converter, encoding: str) -> None:
    if encoding == "base64":
        converter.register_structure_hook(bytes, lambda text, _: _from_base64(text))
        converter.register_unstructure_hook(
            bytes, lambda data: binascii.b2a_base64(data, newline=False).decode()
        )
    elif encoding == "base85":
        read, write = converter.get_structure_hook(bytes), converter.get_unstructure_hook(bytes)
        converter.register_structure_hook(bytes, lambda text, cls: read(base85.unmarked(text), cls))
        converter.register_unstructure_hook(bytes, lambda data: base85.MARK + write(data))
    else:
        raise ValueError(f'bytes_as must be "base85" or "base64", not {encoding!r:.40}')


def _from_base64(text: object) -> bytes:
    if isinstance(text, str):
        with suppress(ValueError):
            return binascii.a2b_base64("".join(text.split()), strict_mode=True)
    raise Misfit('a value in the data is not base64: write a string such as "aGk="')


def _duration(value: str | float) -> timedelta:
    if not isinstance(value, str):
        return timedelta(seconds=value)
    if value.startswith("-"):
        return -timedelta(seconds=seconds_of(value[1:]))
    return timedelta(seconds=seconds_of(value))


def _duration_text(value: timedelta) -> str:
    if not isinstance(value, timedelta):
        raise ValueError(f"the duration must be a timedelta, not {value!r:.40}")  # noqa: TRY004
    whole = abs(value)
    parts = [(whole.days, "d"), (whole.seconds // 3600, "h"), (whole.seconds // 60 % 60, "m")]
    parts.append((whole.seconds % 60, "s"))
    text = "".join(f"{number}{unit}" for number, unit in parts if number)
    text += f"{whole.microseconds / 1000:g}ms" if whole.microseconds else ""
    return "-" * (value != whole) + (text or "0s")


def _decimal(value: object) -> decimal.Decimal:
    with suppress(decimal.InvalidOperation):
        number = decimal.Decimal(str(value))
        if (
            isinstance(value, float)
            and len(number.normalize().as_tuple().digits) > sys.float_info.dig
        ):
            raise ValueError("this number has too many digits to be read exactly: put it in quotes")
        if number.is_finite():
            return number
    raise ValueError(
        "a value in the data does not fit its Decimal field: expected a decimal number such as"
        f' "1.5", not {value!r:.40}'
    )


def _moment(kind: type[date | time], value: str | date | time) -> date | time:
    return kind.fromisoformat(value if isinstance(value, str) else value.isoformat())


def _made_of(
    converter: cattrs.Converter,
    concerns: Callable[[Any], bool],
    accepted: tuple[type, ...],
    make: Callable[[Any], Structure] | None,
) -> None:
    """Make the converter refuse input that is not of an `accepted` type, as a text for a list.

    concerns: selects the target types to which this applies.
    make: returns the function that builds such a type; None: use the converter's own.
    """
    build = make or partial(_unchecked_hook, converter)

    def hook(cls: Any) -> Structure:
        unfinished = _UNFINISHED.get({})
        if (converter, cls) in unfinished:  # the type contains itself
            return unfinished[converter, cls]
        made: Structure | None = None

        def structure(value: object, cls: Any) -> Any:
            if not isinstance(value, accepted):
                raise _wrong_type(_json_name(accepted[0]), value)
            # Another thread may find this function in the converter's cache before it is finished.
            return (made or build(cls))(value, cls)

        token = _UNFINISHED.set({**unfinished, (converter, cls): structure})
        try:
            made = build(cls)
        finally:
            _UNFINISHED.reset(token)
        return structure

    def applies(cls: Any) -> bool:
        if concerns(cls) and _WANTED_UNCHECKED.get() is cls:
            _WANTED_UNCHECKED.set(None)  # the type may occur again in the fields of its own items
            return False
        return concerns(cls)

    converter.register_structure_hook_factory(applies, hook)


def _unchecked_hook(converter: cattrs.Converter, cls: Any) -> Structure:
    """Return the hook that the converter would have for a type without `_made_of`."""
    token = _WANTED_UNCHECKED.set(cls)
    try:
        return converter.get_structure_hook(cls, cache_result=False)
    finally:
        _WANTED_UNCHECKED.reset(token)


def _mapping(converter: cattrs.Converter, cls: Any) -> Structure:
    kind = get_origin(cls) or cls
    make = cattrs.gen.make_mapping_structure_fn(cls, converter, dict if isabstract(kind) else kind)
    key_type = next(iter(get_args(cls)), Any)
    if key_type in (str, Any):
        return make

    def key_of(key: object) -> object:
        """JSON and TOML write every key as a text, also a number."""
        try:
            converter.structure(key, key_type)
        except Exception:  # noqa: BLE001  (`make` reports it)
            with suppress(ValueError, AttributeError):
                if isinstance(number := from_json(key.encode()), int | float):  # type: ignore[attr-defined]
                    return number
        return key

    def structure(value: dict[Any, Any], cls: Any) -> Any:
        keyed = {key_of(key): each for key, each in value.items()}
        if len(keyed) != len(value):
            raise Misfit(
                'two keys convert to the same value, as "1" and "01" do: remove one of them',
                Fault.TWICE,
            )
        return make(keyed, cls)

    return structure


def _is_choice(cls: Any) -> bool:
    return get_origin(cls) is Literal and not any(isinstance(each, Enum) for each in get_args(cls))


def _choose(value: object, cls: Any) -> Any:
    for choice in get_args(cls):
        if type(choice) is type(value) and choice == value:
            return choice
    raise Misfit(
        "a value in the data is none of its field's choices: expected"
        f" {' or '.join(map(repr, get_args(cls)))}, not {value!r}",
        Fault.NO_CHOICE,
    )


def _record(converter: cattrs.Converter, cls: Any) -> Structure:
    """Return a hook for a record. It reports all failing validators of attrs, not just one."""
    kind = get_origin(cls) or cls
    is_dict = hasattr(kind, "__required_keys__")
    make: Structure = (
        converter.gen_structure_typeddict if is_dict else converter.gen_structure_attrs_fromdict
    )(cls)

    def structure(value: dict[Any, Any], cls: Any) -> Any:
        if type(value) is dict and not all(isinstance(key, str) for key in value):
            # YAML allows keys that are not strings. cattrs 24 cannot report those as unknown.
            value = {key if isinstance(key, str) else str(key): value[key] for key in value}
        try:
            return make(value, cls)
        except cattrs.ClassValidationError as error:
            found: list[Exception] = []
            for each in error.exceptions:
                if isinstance(each, cattrs.ForbiddenExtraKeysError) and _IS_LENIENT.get():
                    known = {key: value[key] for key in value if key not in each.extra_fields}
                    if len(known) < len(value):
                        return structure(known, cls)
                made = [frame.f_locals.get("self") for frame, _ in walk_tb(each.__traceback__)]
                made = [this for this in made if type(this) is kind and attrs.has(kind)]
                found += (made and _refusals(made[0])) or [each]
            raise cattrs.ClassValidationError(error.message, found, cls) from None

    return structure


def _refusals(made: Any) -> list[Exception]:
    found: list[Exception] = []
    for field in attrs.fields(type(made)):
        try:
            if field.validator is not None:
                field.validator(made, field, getattr(made, field.name))
        except Exception as error:  # noqa: BLE001  (whatever a validator raises)
            note = cattrs.AttributeValidationNote(f"field {field.name}", field.name, field.type)
            error.add_note(note)
            found.append(error)
    return found


def _validate(raw: Any, cls: Any) -> Any:
    """Have a model validate by pydantic's rules, but for unknown keys, durations and base85."""
    decode_marked(raw, cls)
    settle_omissible_items(_model_of, _is_valid, raw, cls, is_lenient=_IS_LENIENT.get())
    while True:
        try:
            return validated(_model_of, raw, cls, is_lenient=_IS_LENIENT.get())
        except sys.modules["pydantic"].ValidationError as error:
            faults = error.errors()
        locations = ErrorLocations(raw, cls, [each["loc"] for each in faults])
        durations = [each["loc"] for each in faults if each["type"] == "time_delta_parsing"]
        if not [at for at in durations if any(starmap(_mend_duration, locations.durations_at(at)))]:
            break
    found: list[Exception] = [Misfit(e["msg"], _pydantic_fault(e["type"])) for e in faults]
    for each, fault in zip(found, faults, strict=True):
        if place := ".".join(map(str, fault["loc"])):
            note = cattrs.AttributeValidationNote(f"field {place}", place, Any)
            vars(note)["steps"] = fault["loc"]
            each.add_note(note)
    raise cattrs.ClassValidationError(
        f"the data does not fit the model {cls.__name__}: correct the fields that the errors below"
        " name",
        found,
        cls,
    )


def _pydantic_fault(code: str) -> Fault:
    return next((f for f, ends in _PYDANTIC_FAULTS.items() if code.endswith(ends)), Fault.REFUSED)


def _is_valid(raw: Any, cls: Any) -> bool:
    try:
        _validate(raw, cls)
    except cattrs.ClassValidationError:
        return False
    return True


def _model_of(raw: Any, cls: Any, options: dict[str, Any]) -> Any:
    """Build a pydantic model in JSON mode, where even strict models accept dates and tuples.

    Data that JSON would corrupt, such as binary files, are validated in Python mode.
    """
    if _has_odd_key(raw):
        return cls.model_validate(raw, **options)
    files: list[bytes] = []

    def as_text(value: object) -> str:
        if not isinstance(value, bytes):
            return str(value)
        files.append(value)
        return value.decode(errors="replace")

    text = json.dumps(raw, default=as_text)
    if files:
        try:
            return cls.model_validate(raw, **options)
        except sys.modules["pydantic"].ValidationError:
            is_text = all(each.decode(errors="replace").encode() == each for each in files)
            if not is_text or cls.model_config.get("val_json_bytes", "utf8") != "utf8":
                raise
    return cls.model_validate_json(text, **options)


def _has_odd_key(raw: Any) -> bool:
    """Whether JSON would garble a key: YAML reads `no` as False, which would become "false"."""
    if isinstance(raw, dict):
        return any(
            isinstance(key, bool | date | None) or _has_odd_key(each) for key, each in raw.items()
        )
    return isinstance(raw, list) and any(map(_has_odd_key, raw))


def _mend_duration(raw: Any, key: Any) -> bool:
    """Replace a duration such as "10s", which pydantic does not know, by one of ISO 8601."""
    try:
        seconds = _duration(raw[key]).total_seconds()
    except TypeError, ValueError, OverflowError:
        return False
    raw[key] = f"{'-' * (seconds < 0)}PT{abs(seconds):f}S"
    return True


def _kind_of(value: object) -> str:
    return "a number with a decimal point" if type(value) is float else _json_name(type(value))


def _json_name(kind: type) -> str:
    return _JSON_NAMES.get(kind, kind.__name__)


@frozen
class Codec:
    """Converts between bytes and objects, by way of dicts, lists and the like.

        codec = Codec(dumps=lambda raw: json.dumps(raw, indent=2).encode())
        data = codec.encode(Service("a", 80), Service)
        assert codec.decode(data, Service) == Service("a", 80)

    converter: converts between objects and dicts or lists.
    loads: parses bytes into dicts or lists; raises ValueError if it cannot.
    dumps: serialises dicts or lists into bytes.
    name: the format's name in error messages.
    """

    # In quotes, or making the class would import cattrs.
    converter: "cattrs.Converter" = attrs.field(factory=strict_converter)  # noqa: UP037
    loads: Callable[[bytes], Any] = from_json
    dumps: Callable[[Any], bytes] = to_json
    name: str = "JSON"

    if not TYPE_CHECKING:

        def __getattr__(self, name: str) -> object:
            if name == "converter" and _is_built_in(self):
                # If threads race here, all get the converter that the first one stored.
                object.__setattr__(self, name, _MADE.setdefault(self.name, strict_converter()))
            return object.__getattribute__(self, name)

    def decode[T](self, data: bytes, cls: type[T]) -> T:
        """Decode `data` to an object of `cls`; raise BadData that lists every problem."""
        return structured(self, parsed(self, data, cls), cls)

    def encode(self, value: object, cls: Any) -> bytes:
        """Encode `value`, an object of `cls`; raise ValueError or TypeError for other objects.

        Raises BadData for a `BaseSettings`, which may hold secrets of this process's environment.
        """
        return _encoded(self, value, cls)


def _encoded(codec: Codec, value: object, cls: Any) -> bytes:
    kind: Any = get_origin(cls) or cls
    is_exact = (
        attrs.has(kind)
        or dataclasses.is_dataclass(kind)
        or is_model(kind)
        or kind in (bool, int, float, str)
    )
    if is_exact and not isinstance(value, int | float if kind is float else kind):
        raise ValueError(f"value must be an instance of {kind.__name__}, not {_shown(value):.40}")
    if _has_local_values(value):
        raise BadData([_NOT_WRITTEN])
    try:
        return codec.dumps(codec.converter.unstructure(value, unstructure_as=cls))
    except AttributeError as error:  # as for a text in a field for an Enum
        raise ValueError(
            f"a field of {_shown(value)} has the wrong type, so it cannot be encoded; give each"
            f" field its declared type: {error}"
        ) from error
    except TypeError as error:
        error.add_note(
            "the codec cannot encode this type: use a dataclass or an attrs class, or"
            " register a hook on client.strict_converter()"
        )
        raise


def _has_local_values(value: object) -> bool:
    """Whether an object may hold values from this process's environment."""
    return are_settings_in_use() and holds_settings(value)


def _shown(value: object) -> str:
    """Return an object's text for an error message, which may end up in a log."""
    return f"{type(value).__name__}(…)" if _has_local_values(value) else f"{value!r:.200}"


def parsed(
    codec: Codec,
    data: bytes,
    cls: Any = Any,
    *,
    is_in_model: bool = False,
    convert: Convert | None = None,
) -> Any:
    """Return the dicts, lists and the like in `data`, which are meant for `cls`; raise BadData.

    is_in_model: whether pydantic will validate them, as a field of a model.
    convert: tries the program's hooks on YAML's values, in place of the codec's converter.
    """
    try:
        if codec.loads is from_yaml:
            hooks = None if is_in_model else convert or codec.converter.structure
            return from_yaml(data, cls, hooks)
        return codec.loads(data)
    except (NoYaml, Misread) as error:
        fault = Fault.TYPE if isinstance(error, Misread) else Fault.SYNTAX
        raise bad_data([Problem(str(error), fault=fault)]) from None
    except (ValueError, RecursionError) as error:
        advice = _syntax_advice(codec, data, cls, is_in_model=is_in_model)
        text = f"the data are not {codec.name}, so {advice}: {error}"
        raise bad_data([Problem(text, fault=f"{Fault.SYNTAX} as {codec.name}")]) from error


def _syntax_advice(codec: Codec, data: bytes, cls: Any, *, is_in_model: bool) -> str:
    """Show the form that `cls` needs, unless the data are a document with a mere typo."""
    example = ""
    written = repr(data)  # JSON also takes a str
    if codec.loads is from_json and "{" not in written:
        example = how_to_write(cls, is_in_model=is_in_model)
    elif codec.loads is from_toml and "=" not in written:
        example = how_to_write(cls, is_toml=True)
    return f"{example or 'correct them'} or use another codec"


def structured[T](codec: Codec, raw: Any, cls: type[T], *, ignore_unknown: bool = False) -> T:
    """Return an object of `cls` for dicts, lists and the like; raise BadData."""
    token = _IS_LENIENT.set(ignore_unknown)
    try:
        return codec.converter.structure(raw, cls)
    except cattrs.StructureHandlerNotFoundError:
        raise  # the class is at fault, not the data
    except Exception as error:
        problems = list(_problems_in(error, raw))
        if codec.loads in (from_json, from_yaml) and not isinstance(raw, list | dict):
            problems = [with_example(each, cls) for each in problems]
        raise bad_data(problems) from error
    finally:
        _IS_LENIENT.reset(token)


def readable(codec: Codec, value: object, cls: Any) -> bytes:
    """Encode an object; raise BadData unless readers will get it back.

    Only the built-in codecs require the decoded object to be equal, because custom hooks may round
    on purpose. Every codec requires equal secrets, because pydantic writes them as asterisks.
    """
    data = codec.encode(value, cls)
    try:
        back = codec.decode(data, cls)
    except BadData as error:
        error.add_note(
            "nothing was written, because readers could not decode this value: make it fit its"
            " class"
        )
        raise
    if lost := Counter(_secrets_in(value)) - Counter(_secrets_in(back)):
        raise BadData(
            [
                f"nothing was written, because readers would get stars for {lost.total()} of the"
                " secrets: give each such field a field_serializer that returns get_secret_value()"
            ]
        )
    if _is_built_in(codec) and not _is_same(value, back):
        problem = f"{_shown(value)} was not written, because readers would get {_shown(back)}"
        raise BadData([f"{problem}: make each field fit its type"])
    return data


def _secrets_in(value: Any) -> Iterator[str]:
    """Yield the repr of the plain value of each `SecretStr` or similar secret in an object."""
    kind = type(value)
    parts: Any = ()
    if hasattr(kind, "get_secret_value"):
        yield repr(value.get_secret_value())
    elif isinstance(value, Mapping):
        parts = value.values()
    elif is_many(kind):
        parts = value
    elif is_model(kind):  # skip the fields that pydantic excludes from its output
        left_out = {name for name, field in kind.model_fields.items() if field.exclude}
        parts = (each for name, each in value if name not in left_out)
    elif is_record(kind):
        fields: Any = attrs.fields(kind) if attrs.has(kind) else dataclasses.fields(value)
        parts = (getattr(value, field.name) for field in fields if field.init)
    for each in parts:
        yield from _secrets_in(each)


def _is_same(given: Any, back: Any) -> bool:
    """Whether two objects are equal, apart from lists for tuples and classes without `==`."""
    if given == back:
        return True
    if isinstance(given, Mapping) and isinstance(back, Mapping):
        return given.keys() == back.keys() and all(_is_same(given[key], back[key]) for key in back)
    if is_many(type(given)) and is_many(type(back)):
        if isinstance(given, Set) or isinstance(back, Set):
            return all(each in back for each in given)
        return len(given) == len(back) and all(map(_is_same, given, back, strict=True))
    if type(given) is not type(back) or not is_record(type(back)):
        return (
            isinstance(given, float)
            and isinstance(back, float)
            and math.isnan(given)
            and math.isnan(back)
        )
    fields: Any = attrs.fields(type(back)) if attrs.has(type(back)) else dataclasses.fields(back)
    names = [field.name for field in fields if field.init]
    return all(_is_same(getattr(given, name), getattr(back, name)) for name in names)


def _problems_in(
    error: Exception, raw: Any, key: str = "", steps: Location = ()
) -> Iterator[Problem]:
    """Yield what `cattrs.transform_error` lists, but with each text apart from its key."""
    if isinstance(error, cattrs.IterableValidationError):
        items, others = error.group_exceptions()
        for each, item in items:
            yield from _problems_in(each, raw, f"{key}[{item.index!r}]", (*steps, item.index))
    elif isinstance(error, cattrs.ClassValidationError):
        fields, others = error.group_exceptions()
        for each, field in fields:
            further = getattr(field, "steps", [field.name])  # see `_validate`
            yield from _problems_in(each, raw, f"{key}.{field.name}", (*steps, *further))
    else:
        others = [error]
    for each in others:
        yield attrs.evolve(_problem_of(each, raw), key=key, steps=steps)


def _is_missing_key(error: KeyError, raw: Any) -> bool:
    """Whether cattrs has missed a key of the data. A validator or a hook may look up anything."""
    for frame, _ in list(walk_tb(error.__traceback__))[-1:]:
        if frame.f_code.co_filename.startswith("<cattrs "):  # the code that it made for a class
            return True
        if frame.f_globals.get("__name__", "").startswith("cattrs."):
            # For a union, it first looks up the tag's key, and then the tag's value.
            return error.args[0] not in objects_within(raw)
    return False


def _problem_of(error: Exception, raw: Any) -> Problem:
    if isinstance(error, KeyError):
        if _is_missing_key(error, raw):
            text = f"missing key {error.args[0]!r}: add it to the data"
            return Problem(text, fault=Fault.MISSING_KEY)
        return Problem(f"a lookup has failed, so a value is wrong or a key is absent: {error!r}")
    if isinstance(error, cattrs.ForbiddenExtraKeysError):
        keys = tuple(sorted(map(str, error.extra_fields)))
        text = f"unknown keys: {', '.join(keys)} (correct or remove them in the data)"
        return Problem(text, fault=Fault.UNKNOWN_KEY, unknown_keys=keys)
    says = error.args[0] if error.args else ""  # attrs' validators add further arguments
    text = says if isinstance(says, str) and says else str(error) or type(error).__name__
    return Problem(text, fault=error.fault if isinstance(error, Misfit) else Fault.REFUSED)


def _built_in(name: str, loads: Callable[[bytes], Any], dumps: Callable[[Any], bytes]) -> Codec:
    # `Codec()` would import cattrs and compile the class's methods at each program's start. So the
    # fields are set by hand, and `Codec.__getattr__` makes the converter at its first use.
    codec = object.__new__(Codec)
    for field, value in (("name", name), ("loads", loads), ("dumps", dumps)):
        object.__setattr__(codec, field, value)
    return codec


def _is_built_in(codec: Codec) -> bool:
    return codec is JSON or codec is TOML or codec is YAML


_MADE: dict[str, object] = {}

JSON = _built_in("JSON", from_json, to_json)
"""The default codec. It knows attrs classes, dataclasses, `TypedDict` and pydantic's models.

    assert JSON.decode(b'{"host": "a", "port": 80}', Service) == Service("a", 80)

A `timedelta` is a string such as "1h30m", or seconds. A `Decimal` is a string or a number,
and a `UUID` or a `time` a string. `bytes` are "base85:" and their base85; `strict_converter` offers
base64. A pydantic model validates by its own rules. From pydantic 2.12 on, it refuses unknown keys
too, unless it or the outermost model sets `extra`.

The first conversion in a process imports `cattrs`, which blocks the client for 20 ms. Read
`JSON.converter` to import it earlier.
"""

TOML = _built_in("TOML", from_toml, to_toml)
"""The codec for TOML, with the classes of `JSON`. It leaves out a field that is None.

    assert TOML.decode(b'host = "a"', Service) == Service("a", 80)

If all fields are None, it writes a comment, because `zk.config` refuses empty data.
"""

YAML = _built_in("YAML", from_yaml, to_yaml)
"""The codec for YAML 1.1, with the classes of `JSON`. It needs PyYAML, or the extra `yaml`.

    assert YAML.decode(b"host: a", Service) == Service("a", 80)

The declared type decides what an unquoted key or value means: `3.10` for a `str` is "3.10", and
`22:30` for a `time` is that time of day. Values without a type follow YAML 1.1.

It loads safely. It refuses duplicate keys, a second document, the tags `!!binary`, `!!omap`,
`!!pairs` and `!!set`, and aliases that add more than about 1 MB.
"""
