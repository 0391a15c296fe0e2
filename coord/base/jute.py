"""Jute, ZooKeeper's encoding, derived from the annotations of a class.

A record is a frozen attrs class whose annotations are the field types below, other records, or
vectors of either:

    @attrs.frozen
    class DeleteRequest:
        path: Name
        version: Int

A class that no list of fields describes defines `to_jute()` and `from_jute(data, offset)` instead.

The first use of a class compiles its codec to straight-line Python, nested records included.
Adjacent numbers are packed by one struct call. All numbers are big-endian. Lengths and counts are
signed 32-bit numbers, and -1 means null.

The decoder trusts no input. It compares each length and count with the remaining bytes before it
allocates, and its only failure is `DecodeError`.

Source: org/apache/jute/BinaryInputArchive.java, BinaryOutputArchive.java.
"""

import enum
import itertools
import struct
import types
import typing
from collections.abc import Callable
from typing import Annotated, Any, ClassVar, TypeVar

from coord.base.frozen import frozen


class DecodeError(ValueError):
    """The bytes are too short, have an impossible length, or hold text that is not UTF-8."""


class EncodeError(ValueError):
    """A field's value does not fit its type, such as a number out of range."""


class Encoding(enum.Enum):
    """The encodings of the field types below. A number's value is its format for `struct`."""

    BOOL = "?"  # one byte; every value but 0 reads as true
    INT = "i"  # four bytes, signed
    LONG = "q"  # eight bytes, signed
    UNSIGNED = "Q"  # eight bytes; only in coord's own records
    TEXT = "a length and UTF-8, or null"
    NAME = "a length and UTF-8; null is an error"
    BUFFER = "a length and bytes, or null"
    BYTES = "a length and bytes; null is an error"
    VECTOR = "a count and so many items, or null"
    ITEMS = "a count and so many items; null is an error"
    TRAILING_BOOL = "a byte that old peers leave out, which reads as None"
    TRAILING_LONG = "eight bytes that are left out for 0"
    REST = "all bytes up to the end, possibly none"


_SCALARS = frozenset({Encoding.BOOL, Encoding.INT, Encoding.LONG, Encoding.UNSIGNED})
_NULLABLE = frozenset({Encoding.TEXT, Encoding.BUFFER, Encoding.VECTOR})
_TEXTS = frozenset({Encoding.TEXT, Encoding.NAME})
_MAY_BE_NOTHING = frozenset({Encoding.TRAILING_BOOL, Encoding.TRAILING_LONG, Encoding.REST})

_ENCODERS: dict[type, Callable[[Any], bytes]] = {}
_DECODERS: dict[type, Callable[[bytes, int], tuple[Any, int]]] = {}


Bool = Annotated[bool, Encoding.BOOL]
Int = Annotated[int, Encoding.INT]
Long = Annotated[int, Encoding.LONG]
Unsigned = Annotated[int, Encoding.UNSIGNED]
Text = Annotated[str | None, Encoding.TEXT]
Name = Annotated[str, Encoding.NAME]
Buffer = Annotated[bytes | None, Encoding.BUFFER]
Bytes = Annotated[bytes, Encoding.BYTES]
T = TypeVar("T")  # a `type` statement would hide the Encoding of these two
Vector = Annotated[tuple[T, ...] | None, Encoding.VECTOR]
Items = Annotated[tuple[T, ...], Encoding.ITEMS]

# Only the last field of a record may have one of these types.
TrailingBool = Annotated[bool | None, Encoding.TRAILING_BOOL]
TrailingLong = Annotated[int, Encoding.TRAILING_LONG]
Rest = Annotated[bytes, Encoding.REST]


def encode(record: object) -> bytes:
    """Return the bytes of `record`."""
    encoder = _ENCODERS.get(type(record)) or _compile_encoder(type(record))
    try:
        return encoder(record)
    except (struct.error, TypeError, AttributeError, UnicodeEncodeError) as error:
        raise EncodeError(
            f"cannot encode {type(record).__name__}, because a field has a value of the wrong type"
            f" or out of range ({error}): correct that value"
        ) from error


def decode[T](cls: type[T], data: bytes, offset: int = 0) -> tuple[T, int]:
    """Read the record of class `cls` at `offset`; return it and where it ends."""
    decoder = _DECODERS.get(cls) or _compile_decoder(cls)
    try:
        return decoder(data, offset)
    except (struct.error, ValueError) as error:
        raise DecodeError(
            f"cannot decode {cls.__name__}: {error}. The bytes are damaged or in another format:"
            " check the program or file that they come from"
        ) from error


def compile_codec(cls: type) -> None:
    """Compile the encoder and the decoder of a record class now, instead of at their first use."""
    _compile_encoder(cls)
    _compile_decoder(cls)


def decode_all[T](cls: type[T], data: bytes) -> T:
    """Read the record of class `cls` that fills `data` to its last byte."""
    record, end = decode(cls, data)
    if end != len(data):
        raise DecodeError(
            f"cannot decode {cls.__name__}: {len(data) - end} bytes are left over after its last"
            " field. The bytes are damaged or in another format: check the program or file that"
            " they come from"
        )
    return record


@frozen
class Field:
    """One field of a record."""

    name: str
    kind: Any
    """An `Encoding` for values and vectors, else a record class."""
    item: "Field | None" = None  # noqa: UP037  (see `frozen.py`)
    """The type of a vector's items; None for all other fields."""


def _field(name: str, annotation: object) -> Field:
    if isinstance(annotation, type) and (_is_record(annotation) or _is_self_coded(annotation)):
        return Field(name, annotation)
    encodings = [m for m in getattr(annotation, "__metadata__", ()) if isinstance(m, Encoding)]
    if not encodings:
        raise TypeError(
            f"the annotation {annotation!r} of the field {name} says nothing about its encoding:"
            " annotate the field with a type of coord.base.jute, such as Int or Text"
        )
    (encoding,) = encodings
    if encoding in (Encoding.VECTOR, Encoding.ITEMS):
        return Field(name, encoding, _field("an item of " + name, _item_annotation(annotation)))
    return Field(name, encoding)


def _item_annotation(annotation: object) -> object:
    (container, *_) = typing.get_args(annotation)
    if isinstance(container, types.UnionType) or typing.get_origin(container) is typing.Union:
        container = typing.get_args(container)[0]
    return typing.get_args(container)[0]


def fields(cls: type) -> list[Field]:
    """Return the fields of a record, in their order."""
    hints = typing.get_type_hints(cls, include_extras=True)
    return [_field(*each) for each in hints.items() if typing.get_origin(each[1]) is not ClassVar]


def _is_record(cls: type) -> bool:
    """Like `attrs.has`, which would make `frozen` generate the class's methods too early."""
    return any("__attrs_attrs__" in vars(each) for each in cls.__mro__)


def _is_self_coded(cls: type) -> bool:
    return hasattr(cls, "from_jute")


def _size_min(field: Field) -> int:
    if field.kind in _SCALARS:
        return struct.calcsize(">" + field.kind.value)
    if isinstance(field.kind, Encoding):
        return 0 if field.kind in _MAY_BE_NOTHING else 4
    return 1 if _is_self_coded(field.kind) else sum(map(_size_min, fields(field.kind)))


# The compiler. Generated names start with an underscore: the names of fields cannot collide.


class _Source:
    """Source code under construction. Adjacent numbers are collected for one struct call."""

    def __init__(self) -> None:
        self.globals: dict[str, object] = {"_repair": _repair, "DecodeError": DecodeError}
        self._lines: list[str] = []
        self._numbers = itertools.count()
        self.depth = 1
        self.formats = ""
        self.run: list[str] = []

    def name(self) -> str:
        return f"_{next(self._numbers)}"

    def constant(self, value: object) -> str:
        name = self.name()
        self.globals[name] = value
        return name

    def add(self, *lines: str) -> None:
        self._lines += ["    " * self.depth + line for line in lines]

    def take_run(self) -> tuple[struct.Struct, list[str]]:
        run = struct.Struct(">" + self.formats), self.run
        self.formats = ""
        self.run = []
        return run

    def number(self, format_: str, value: str) -> str:
        self.formats += format_
        self.run.append(value)
        return value

    def function(self, signature: str) -> Any:
        source = "\n".join([f"def _codec({signature}):", *self._lines])
        exec(compile(source, f"<jute {signature}>", "exec"), self.globals)
        return self.globals["_codec"]


class _DecoderSource(_Source):
    """Source of a decoder. It reads the fields into variables, and builds the record last."""

    def value(self, field: Field) -> str:
        """Emit code that reads `field`; return the expression for its value."""
        if field.kind in _SCALARS:
            return self.number(field.kind.value, self.name())
        if field.kind in _MAY_BE_NOTHING:
            return self._trailing(field.kind)
        if isinstance(field.kind, Encoding):
            return self._sized(field)
        if _is_self_coded(field.kind):
            self.flush()
            result = self.name()
            self.add(f"{result}, _at = {self.constant(field.kind)}.from_jute(_data, _at)")
            return result
        values = ", ".join([self.value(each) for each in fields(field.kind)])
        return f"{self.constant(field.kind)}({values})"

    def flush(self) -> None:
        if self.run:
            run, targets = self.take_run()
            unpack = self.constant(run.unpack_from)
            self.add(f"{', '.join(targets)}, = {unpack}(_data, _at)", f"_at += {run.size}")

    def _trailing(self, kind: Encoding) -> str:
        self.flush()
        result = self.name()
        if kind is Encoding.TRAILING_BOOL:
            self.add(f"{result} = _data[_at] != 0 if _at < _size else None", "_at += _at < _size")
        elif kind is Encoding.TRAILING_LONG:
            unpack = self.constant(struct.Struct(">q").unpack_from)
            self.add(f"{result} = {unpack}(_data, _at)[0] if _at < _size else 0")
            self.add("_at += 8 * (_at < _size)")
        else:
            self.add(f"{result} = _data[_at:]", "_at = _size")
        return result

    def _sized(self, field: Field) -> str:
        length = self.number("i", self.name())
        result = self.name()
        self.flush()
        self.add(
            f"if {length} < {-1 if field.kind in _NULLABLE else 0}:",
            f"    raise DecodeError(f'{field.name} has the invalid length {{{length}}}')",
            f"if {length} < 0:",
            f"    {result} = None",
            "else:",
        )
        self.depth += 1
        if field.item is None:
            self._bytes(field, length, result)
        else:
            self._items(field.item, length, result)
        self.depth -= 1
        return result

    def _bytes(self, field: Field, length: str, result: str) -> None:
        end = self.name()
        self.add(
            f"{end} = _at + {length}",
            f"if {end} > _size:",
            f"    raise DecodeError(f'{field.name} needs {{{length}}} bytes,"
            " but only {_size - _at} are left')",
        )
        if field.kind in _TEXTS:
            self.add(
                "try:",
                f"    {result} = _data[_at:{end}].decode()",
                "except UnicodeDecodeError:",
                f"    {result} = _repair(_data[_at:{end}])",
            )
        else:
            self.add(f"{result} = _data[_at:{end}]")
        self.add(f"_at = {end}")

    def _items(self, item: Field, count: str, result: str) -> None:
        least = _size_min(item)
        if least == 0:
            raise TypeError(
                f"{item.name} must take at least one byte, or nothing bounds the length of the"
                " list: give the items' class a field that is never left out"
            )
        self.add(
            f"if {count} > (_size - _at) // {least}:",
            f"    raise DecodeError(f'{item.name} cannot occur {{{count}}} times"
            " in the {_size - _at} bytes that are left')",
            f"{result} = []",
            f"for _ in range({count}):",
        )
        self.depth += 1
        value = self.value(item)
        self.flush()
        self.add(f"{result}.append({value})")
        self.depth -= 1
        self.add(f"{result} = tuple({result})")


class _EncoderSource(_Source):
    """Source of an encoder. It collects expressions for bytes in `parts`, and joins them last."""

    def __init__(self) -> None:
        super().__init__()
        self.parts: list[str] = []

    def value(self, field: Field, value: str) -> None:
        """Emit code that encodes the expression `value` as `field`."""
        if field.kind in _SCALARS:
            self.number(field.kind.value, value)
        elif field.kind is Encoding.TRAILING_BOOL:
            self._part(f"(b'' if {value} is None else b'\\1' if {value} else b'\\0')")
        elif field.kind is Encoding.TRAILING_LONG:
            pack = self.constant(struct.Struct(">q").pack)
            self._part(f"({pack}({value}) if {value} else b'')")
        elif field.kind is Encoding.REST:
            self._part(value)
        elif isinstance(field.kind, Encoding):
            self._sized(field, value)
        elif _is_self_coded(field.kind):
            self._part(f"{value}.to_jute()")
        else:
            record = self.name()
            self.add(f"{record} = {value}")
            for each in fields(field.kind):
                self.value(each, f"{record}.{each.name}")

    def flush(self) -> None:
        if self.run:
            run, values = self.take_run()
            self.parts.append(f"{self.constant(run.pack)}({', '.join(values)})")

    def _part(self, expression: str) -> None:
        self.flush()
        self.parts.append(expression)

    def joined(self) -> str:
        self.flush()
        parts = self.parts
        self.parts = []
        return parts[0] if len(parts) == 1 else f"b''.join(({''.join(p + ', ' for p in parts)}))"

    def _sized(self, field: Field, value: str) -> None:
        length = self.name()
        body = self.name()
        self.add(f"{body} = {value}")
        if field.kind in _NULLABLE:
            self.add(f"if {body} is None:", f"    {length}, {body} = -1, b''", "else:")
            self.depth += 1
        if field.kind in _TEXTS:
            self.add(f"{body} = {body}.encode()")
        self.add(f"{length} = len({body})")
        if field.item is not None:
            self._items(field.item, body)
        if field.kind in _NULLABLE:
            self.depth -= 1
        self.number("i", length)
        self._part(body)

    def _items(self, item: Field, body: str) -> None:
        outer = self.formats, self.run, self.parts
        self.formats = ""
        self.run = []
        self.parts = []
        items = self.name()
        each = self.name()
        self.add(f"{items} = []", f"for {each} in {body}:")
        self.depth += 1
        self.value(item, each)
        self.add(f"{items}.append({self.joined()})")
        self.depth -= 1
        self.add(f"{body} = b''.join({items})")
        self.formats, self.run, self.parts = outer


def _repair(raw: bytes) -> str:
    """Decode Java's form of characters beyond 16 bits: three bytes for each surrogate."""
    return raw.decode("utf-8", "surrogatepass").encode("utf-16", "surrogatepass").decode("utf-16")


def _compile_encoder(cls: type) -> Callable[[Any], bytes]:
    source = _EncoderSource()
    source.value(_field(cls.__name__, cls), "_record")
    source.add(f"return {source.joined()}")
    return _ENCODERS.setdefault(cls, source.function("_record"))


def _compile_decoder(cls: type) -> Callable[[bytes, int], tuple[Any, int]]:
    source = _DecoderSource()
    source.add("_size = len(_data)")
    result = source.value(_field(cls.__name__, cls))
    source.flush()
    source.add(f"return {result}, _at")
    return _DECODERS.setdefault(cls, source.function("_data, _at"))
