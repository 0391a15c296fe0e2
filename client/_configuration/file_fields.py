"""Reads the files of a subtree as the fields of a class. `ConfigWatch` states the rules."""

from collections.abc import Mapping
from contextlib import suppress
from types import NoneType, UnionType
from typing import Any, NamedTuple, Union, get_args, get_origin, get_type_hints

from coord.client import conversion
from coord.client.conversion import JSON, TOML, BadData, Codec, is_many, is_mapping, is_model
from coord.client.znodes import child_of, parent_of
from coord.text.textfile import UnknownEncoding, decoded
from coord.wire.errors import NoAuth

FORMATS = {"json": JSON, "toml": TOML}


class Shape(NamedTuple):
    """What the type of a field asks of its file."""

    given: Any
    """The type. The reference keeps its id unique."""
    needed: Any
    """The type without `| None`."""
    fields: dict[str, Any] | None
    is_nested: bool


class FileFields:
    """Turns files into the dicts and lists from which a codec makes the object."""

    def __init__(self, files: Mapping[str, bytes | None], codec: Codec, root: str) -> None:
        """files: by path below `root`; None for a znode that this client may not read."""
        self._files = files
        self._codec = codec
        self._root = root.rstrip("/")
        self._names: dict[str, list[str]] = {}
        for path in sorted(files.keys() - {"/"}):
            self._names.setdefault(parent_of(path), []).append(path.rpartition("/")[2])
        self._problems: list[str] = []
        self._shapes: dict[int, Shape] = {}

    def _shape(self, cls: Any) -> Shape:
        """Look at each type once, for a folder may have a thousand files of it."""
        if (shape := self._shapes.get(id(cls))) is None:
            needed = _required(cls)
            fields = _fields_of(needed)
            is_nested = fields is not None or is_many(needed) or is_mapping(needed)
            shape = self._shapes[id(cls)] = Shape(cls, needed, fields, is_nested)
        return shape

    def read(self, cls: Any) -> Any:
        """Return the content for a class. Raises BadData, and NoAuth for an unreadable field."""
        raw = self._folder("/", cls)
        if self._problems:
            raise BadData(self._problems)
        return raw

    def plain_value(self, cls: Any) -> Any:
        """Return the root's data as one value without quotes; None if they are meant as JSON."""
        data, shape = self._files["/"], self._shape(cls)
        if self._codec is not JSON or shape.is_nested or shape.needed in (Any, bytes):
            return None
        if not data or data.lstrip().startswith((b'"', b"{", b"[")):
            return None
        return self._value("/", cls)

    def _folder(self, path: str, cls: Any) -> Any:
        names, (_, cls, fields, _) = self._names.get(path, []), self._shape(cls)
        if is_many(cls):
            item = next(iter(get_args(cls)), Any)
            return [self._value(child_of(path, name), item) for name in names]
        raw: dict[str, Any] = {}
        item = (*get_args(cls), Any, Any)[1]
        for name in names:
            child, key = child_of(path, name), _key_of(name, fields)
            if key in raw:
                self._problems.append(
                    f"two znodes give the field {key!r}: remove {child[1:]} or the other one"
                )
            elif fields is None:
                raw[key] = self._value(child, item)
            elif key in fields:
                raw[key] = self._value(child, fields[key])
            elif self._has_data(child):  # else it may be the folder of a lock
                raw[key] = None  # the codec refuses or ignores an unknown key
        return raw

    def _has_data(self, path: str) -> bool:
        below = (child_of(path, name) for name in self._names.get(path, ()))
        return bool(self._files[path]) or any(map(self._has_data, below))

    def _value(self, path: str, cls: Any) -> Any:
        data, (_, needed, _, is_nested) = self._files[path], self._shape(cls)
        if data is None:
            raise NoAuth(self._root + path)
        suffix = path.rpartition(".")[2].lower()
        if not data and suffix != "json" and (path in self._names or is_nested):
            return self._folder(path, cls)
        if needed is bytes:
            return self._codec.converter.unstructure(data)
        try:
            if suffix in FORMATS or is_nested:
                # TOML has no lists at its top.
                usual = JSON if self._codec is TOML and is_many(needed) else self._codec
                return conversion.parsed(FORMATS.get(suffix, usual), data)
            return self._scalar(decoded(data), needed)
        except (BadData, UnknownEncoding) as error:
            self._problems.append(f"{path[1:]}: {error}")
            return None

    def _scalar(self, text: str, cls: Any) -> Any:
        """Return the text if the field takes a text, else the number or truth that it spells."""
        if "\n" not in text.rstrip("\n"):
            text = text.rstrip("\n")
        if cls is str:
            return text
        try:
            if cls is not Any:
                self._codec.converter.structure(text.strip(), cls)
                return text.strip()
        except Exception as error:  # noqa: BLE001  (a hook may raise anything)
            if hasattr(error, "type_"):  # cattrs has no hook, so pydantic will judge the text
                return text
        with suppress(BadData):
            return conversion.parsed(JSON, text.encode())
        return text


def _required(cls: Any) -> Any:
    """Return X for `X | None`."""
    others = [each for each in get_args(cls) if each is not NoneType]
    return others[0] if get_origin(cls) in (Union, UnionType) and len(others) == 1 else cls


def _fields_of(cls: Any) -> dict[str, Any] | None:
    """Return the type of each field; None for a class that takes any key."""
    if is_model(cls):
        return {field.alias or name: field.annotation for name, field in cls.model_fields.items()}
    if not conversion.is_record(cls):
        return None
    kind = get_origin(cls) or cls
    untyped = {each.name: each.type or Any for each in getattr(kind, "__attrs_attrs__", ())}
    return untyped | get_type_hints(kind)


def _key_of(name: str, fields: Mapping[str, Any] | None) -> str:
    stem, dot, suffix = name.rpartition(".")
    if fields is None:
        return stem if dot and suffix.lower() in FORMATS else name
    spellings = (name, name.replace("-", "_").replace(".", "_"), stem, stem.replace("-", "_"))
    return next((each for each in spellings if each in fields), name)
