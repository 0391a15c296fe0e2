"""Reads the files of a subtree as the fields of a class. `ConfigWatch` states the rules."""

import logging
import re
import sys
from collections.abc import Callable, Mapping
from contextlib import suppress
from datetime import date, time
from functools import partial
from types import GenericAlias, NoneType
from typing import Any, NamedTuple, get_args

from coord.base.text.textfile import UnknownEncoding, decoded
from coord.base.wire.errors import NoAuth
from coord.client._base.znodes import child_of, parent_of
from coord.client._settings.ambiguous_files import (
    AmbiguousFile,
    has_crashed,
    with_chosen_forms,
)
from coord.client._settings.conversion import base85
from coord.client._settings.conversion import codec as conversion
from coord.client._settings.conversion.codec import (
    JSON,
    TOML,
    YAML,
    BadData,
    Codec,
    is_many,
    is_mapping,
    is_model,
)
from coord.client._settings.conversion.container_advice import how_to_write, with_example
from coord.client._settings.conversion.field_types import (
    Preprocessed,
    alternatives,
    extra_types,
    has_own_hook,
    is_container,
    is_named,
    item_types,
    key_types,
    plain_type,
    required_keys,
    without_none,
)
from coord.client._settings.conversion.model_bytes import has_base85, is_encoded, texts_for_bytes
from coord.client._settings.conversion.problems import Fault, Problem
from coord.client._settings.conversion.yaml_format import is_empty_yaml
from coord.client._settings.conversion.yaml_typing import has_times
from coord.client._settings.empty_documents import Meaning, format_of, meaning_of_file
from coord.client._settings.parsed_files import ParsedFiles
from coord.client._settings.stored_bytes import are_words, typed_form

FORMATS = {"json": JSON, "toml": TOML}
FLAGS = {"true": True, "false": False}
YAML_SUFFIXES = ("yaml", "yml")
"""A file with such a suffix is parsed as YAML only if its field rejects it as text or as JSON."""

SWITCHED_OFF = (
    r"(?i)(archived|back|backup|bak|bck|bk|bkp|bkup|copy|deactivated|deleted|deprecated|disable"
    r"|disabled|dist|dpkg|draft|example|hidden|ignore|ignored|inactive|obsolete|off|old|orig"
    r"|original|pacnew|pacsave|paused|prev|previous|rej|removed|retired|rpmnew|rpmorig|rpmsave"
    r"|sample|save|saved|skip|swo|swp|temp|tmp|ucf|unused)([-_\d].*)?"
    r"|20\d\d-?\d\d-?\d\d([-_T\d].*)?|.*~"
)
"""The suffixes with which people and their tools put a file aside, such as `old-2` or a date."""

_DEFAULT = object()
"""The value of a file whose key is left out, so that its field gets the declared default."""

_log = logging.getLogger("coord.client.readers")


class Shape(NamedTuple):
    """What the type of a field asks of its file."""

    given: Any
    """The type. The reference keeps its id unique."""
    needed: Any
    """The plain type, which chooses how the file is read."""
    declared: Any
    """The type without `| None`, which hooks and validators get."""
    is_named: bool
    has_hook: bool
    """Whether the program has its own hook for the name of a list, dict or class."""
    may_be_none: bool
    fields: dict[str, Any] | None
    is_nested: bool
    defaulted: set[str]
    """The keys of `fields` that have a default."""


class SingleValue(NamedTuple):
    """A file for a list, dict or class that holds one value, which only a hook could take."""

    path: str
    cls: Any
    is_number_for_model: bool


class FileFields:
    """Turns files into the dicts and lists from which a codec makes the object."""

    def __init__(
        self,
        files: Mapping[str, bytes | None],
        codec: Codec,
        root: str,
        *,
        allow_empty: bool = False,
        ignore_unknown: bool = False,
        parser: ParsedFiles | None = None,
    ) -> None:
        """files: by path below `root`; None for a znode that this client may not read."""
        self._files = files
        self._parse = (parser or ParsedFiles()).parsed
        self._codec = codec
        self._is_yaml_codec = format_of(codec) == "yaml"
        self._allow_empty = allow_empty
        self._structured = partial(conversion.structured, codec, ignore_unknown=ignore_unknown)
        self._root = root.rstrip("/")
        self._names: dict[str, list[str]] = {}
        for path in sorted(files.keys() - {"/"}):
            self._names.setdefault(parent_of(path), []).append(path.rpartition("/")[2])
        self._problems: list[Problem] = []
        self._shapes: dict[int, Shape] = {}
        self._base85: dict[int, bool] = {}
        self._yaml_files: set[str] = set()
        self.empty_files: dict[str, Meaning] = {}
        """The files that must not replace a reader's settings, by path."""
        self._is_in_model = False
        """Whether pydantic validates the current file, instead of the codec's converter."""
        self._is_in_extra = False
        """Whether the current file is an undeclared key of a model with `extra="allow"`."""
        self._field: tuple[int, str] | None = None
        """The id of the class and the key of the field to which the current file belongs."""
        self._ambiguous: list[AmbiguousFile] = []
        self._single_values: list[SingleValue] = []
        self._keys: dict[str, str | int] = {}
        """The key or index of each path within its folder."""

    def _shape(self, cls: Any) -> Shape:
        """Look at each type once, for a folder may have a thousand files of it."""
        if (shape := self._shapes.get(id(cls))) is None:
            needed = plain_type(cls)
            fields = key_types(needed)
            is_nested = fields is not None or is_many(needed) or is_mapping(needed)
            shape = self._shapes[id(cls)] = Shape(
                given=cls,
                needed=needed,
                declared=without_none(cls),
                is_named=is_named(cls),
                may_be_none=NoneType in alternatives(cls),
                fields=fields,
                is_nested=is_nested,
                has_hook=is_nested and has_own_hook(cls, self._codec.converter.get_structure_hook),
                defaulted=fields.keys() - required_keys(needed) if fields else set(),
            )
        return shape

    def _shape_at(self, path: str, cls: Any) -> Shape:
        """A program's own hook knows the format of its file, so it is offered the text first."""
        shape = self._shape(cls)
        if shape.has_hook and not self._is_in_model and path not in self._names:
            return shape._replace(needed=shape.declared, fields=None, is_nested=False)
        return shape

    def read(self, cls: Any) -> Any:
        """Return the content for a class. Raises BadData, and NoAuth for an unreadable field."""
        raw = self._folder("/", cls)
        if self._problems:
            raise conversion.bad_data(self._problems)
        if self._ambiguous:
            return with_chosen_forms(raw, self._ambiguous, partial(self._structured, cls=cls))
        return raw

    def make(self, cls: Any) -> Any:
        """Return the object of a class. Raises as `read` does."""
        raw = self.read(cls)
        try:
            return self._structured(raw, cls)
        except BadData as error:
            raise conversion.bad_data(self._with_examples(error)) from error.__cause__

    def _with_examples(self, error: BadData) -> list[Problem]:
        """Return the problems, and show how to write the files that lack a list or an object."""
        types = {self._location(each.path): each.cls for each in self._single_values}
        problems = [
            with_example(each, types.get(_words(each.key), Any))
            for each in conversion.problems_of(error)
        ]
        if has_crashed(error.__cause__):  # such an error names no field
            problems += [
                Problem(f"if a validator has failed on this single value, {advice}", each.path[1:])
                for each in self._single_values
                if each.is_number_for_model and (advice := how_to_write(each.cls, is_in_model=True))
            ]
        return problems

    def path_of(self, key: str) -> str:
        """After `read`, return the innermost file or folder that holds the key of a problem."""
        words = _words(key)
        locations = {self._location(path): path for path in ("/", *self._keys)}
        return locations[max((each for each in locations if each == words[: len(each)]), key=len)]

    def _location(self, path: str) -> tuple[str, ...]:
        if path == "/":
            return ()
        return self._location(parent_of(path)) + _words(str(self._keys[path]))

    def plain_value(self, cls: Any) -> Any:
        """Return the root's data as one value without quotes; None if they are meant as JSON."""
        data = self._files["/"]
        shape = self._shape_at("/", cls)
        if self._codec is not JSON or shape.needed is Any:
            return None
        if not data or data.lstrip().startswith((b'"', b"{", b"[")):
            return None
        if shape.needed is bytes and not (shape.is_named and self._has_own_spelling(data, shape)):
            return None
        if shape.is_nested and not self._is_text_for_hook("", data, shape):
            return None
        return self._value("/", cls)

    def _folder(self, path: str, cls: Any) -> Any:
        cls = self._shape(cls).needed
        outer, field = self._is_in_model, self._field
        self._is_in_model = outer or is_model(cls)
        try:
            names = self._names.get(path, [])
            if getattr(cls, "__pydantic_root_model__", False):
                return self._folder(path, cls.model_fields["root"].annotation)
            if is_many(cls):
                self._keys |= {child_of(path, name): at for at, name in enumerate(names)}
                items = ((*item_types(cls, at, len(names)), Any)[0] for at in range(len(names)))
                return [self._value(child_of(path, name), next(items)) for name in names]
            return self._keyed(path, names, cls)
        finally:
            self._is_in_model, self._field = outer, field

    def _keyed(self, path: str, names: list[str], cls: Any) -> dict[str, Any]:
        raw: dict[str, Any] = {}
        fields = self._shape(cls).fields
        item = (*get_args(cls), Any, Any)[1]
        for name in names:
            child = child_of(path, name)
            key = key_of(name, fields)
            if fields is not None:
                self._field = id(cls), key
            if fields is None or key in fields:
                kind = item if fields is None else fields[key]
                value = self._value(child, kind, has_default=key in self._shape(cls).defaulted)
            elif not self._has_data(child):  # skip an unknown folder without data, such as a lock's
                continue
            elif is_model(cls) and cls.model_config.get("extra") == "allow":
                key = key_of(name, None)
                value = self._extra(child, cls)
            else:
                value = self._unknown(child)
            if child in self._yaml_files and key not in (fields or ()):
                key = name.rpartition(".")[0]
            if key in raw:
                text = f"two znodes give the field {key!r}: remove this one or the other"
                self._problems.append(Problem(text, child[1:], fault=Fault.TWICE))
            raw[key] = value
            self._keys[child] = key
        if fields is None or (is_model(cls) and cls.model_config.get("extra") == "allow"):
            self._warn_of_mixed_keys(
                path, [each for each in names if key_of(each, fields) not in (fields or ())]
            )
        return {key: value for key, value in raw.items() if value is not _DEFAULT}

    def _warn_of_mixed_keys(self, path: str, names: list[str]) -> None:
        files = [name for name in names if name.lower().endswith((".yaml", ".yml"))]
        kept = [name for name in files if child_of(path, name) not in self._yaml_files]
        if 0 < len(kept) < len(files):
            _log.warning(
                "in %s, some YAML files lose their suffix as keys, but these keep it because they"
                " are empty, JSON or plain text: %s. With codec=client.YAML, every file for a"
                " class, dict or list loses its suffix",
                (self._root + path).rstrip("/") or "/",
                ", ".join(kept),
            )

    def _extra(self, path: str, model: Any) -> Any:
        if (kind := next(iter(extra_types(model)), Any)) is not Any:
            return self._value(path, kind)
        outer, self._is_in_extra = self._is_in_extra, True
        try:
            return self._value(path, Any)
        finally:
            self._is_in_extra = outer

    def _unknown(self, path: str) -> Any:
        """Read a file that matches no field, but only if a model's validator may rename its key."""
        count = len(self._problems)
        empty_files, self.empty_files = self.empty_files, {}
        try:
            return self._value(path, Any) if self._is_in_model else None
        except NoAuth:
            return None
        finally:
            del self._problems[count:]
            self.empty_files = empty_files

    def _has_data(self, path: str) -> bool:
        below = (child_of(path, name) for name in self._names.get(path, ()))
        return bool(self._files[path]) or any(map(self._has_data, below))

    def _value(self, path: str, cls: Any, *, has_default: bool = False) -> Any:
        data = self._files[path]
        shape = self._shape_at(path, cls)
        if data is None:
            raise NoAuth(self._root + path)
        suffix = path.rpartition(".")[2].lower()
        is_yaml_file = suffix in YAML_SUFFIXES and (data or path not in self._names)
        if is_yaml_file and self._is_yaml_codec and is_container(cls):
            self._yaml_files.add(path)
        meaning = Meaning.VALUE
        if (form := self._document_format(path, suffix, shape)) is not None:
            meaning = meaning_of_file(form, data, cls, has_default=has_default)
        if meaning in (Meaning.EMPTIED, Meaning.FOLDER_OR_EMPTIED):
            self.empty_files[path] = meaning
        if meaning in (Meaning.EMPTIED, Meaning.DEFAULTS):
            if is_yaml_file and data:
                self._yaml_files.add(path)  # its key in a dict stays the same
            may_be_typed = form == "toml" and not data  # until 0.7, `typed.put` wrote `{}` so
            if has_default and not may_be_typed and not (data and shape.may_be_none):
                return _DEFAULT
        if self._is_folder(path, suffix, data, shape):
            return self._folder(path, cls)
        value = self._with_marks(self._file(path, suffix, data, shape), suffix, data, cls)
        if shape.is_nested and not isinstance(value, list | dict):
            is_number_for_model = self._is_in_model and isinstance(value, int | float)
            self._single_values.append(SingleValue(path, cls, is_number_for_model))
        return value

    def _has_base85(self, cls: Any) -> bool:
        if id(cls) not in self._base85:  # `_shapes` keeps the id unique
            self._base85[id(cls)] = has_base85(cls)
        return self._base85[id(cls)]

    def _with_marks(self, value: Any, suffix: str, data: bytes, cls: Any) -> Any:
        """Mark the base85 that an older `zk.typed` has stored, so that a model gets its bytes.

        The file may also be a list of texts, for which the model wants their own bytes.
        """
        if not self._is_in_model or suffix == "txt" or not self._has_base85(cls):
            return value
        places = texts_for_bytes(holder := [value], GenericAlias(list, (cls,)))
        places = [(part, step) for part, step in places if not part[step].startswith(base85.MARK)]
        texts = [part[step] for part, step in places]
        is_base85 = all(map(base85.was_unmarked, texts)) and not all(map(are_words, texts))
        if is_base85 and typed_form(data, self._codec):
            for part, step in places:
                part[step] = base85.MARK + part[step]
        return holder[0]

    def _file(self, path: str, suffix: str, data: bytes, shape: Shape) -> Any:
        cls, needed = shape.given, shape.needed
        typed = [] if shape.is_nested else self._single_by_typed(suffix, data, shape)
        if needed is bytes and (found := self._bytes(suffix, data, shape, is_typed=bool(typed))):
            return found[0]
        try:
            if suffix in FORMATS:
                return self._parsed(FORMATS[suffix], data, cls)
            if typed:
                return typed[0]
            if shape.is_nested:
                return self._nested(path, suffix, data, shape)
            if suffix in YAML_SUFFIXES:
                return self._maybe_yaml(path, data, shape)
            flag = self._flag(text := decoded(data), shape)
            return self._scalar(text, shape) if flag is None else flag
        except (BadData, UnknownEncoding) as error:
            is_secret = self._is_in_model and needed is sys.modules["pydantic"].SecretBytes
            if isinstance(error, UnknownEncoding) and (self._is_in_extra or is_secret):
                return data
            fault = (
                conversion.problems_of(error)[0].fault
                if isinstance(error, BadData)
                else Fault.SYNTAX
            )
            self._problems.append(Problem(str(error), path[1:], fault=fault))
            return None

    def _bytes(self, suffix: str, data: bytes, shape: Shape, *, is_typed: bool) -> list[Any]:
        """Return a list with the value of a file for `bytes`; [] if a hook needs its text."""
        may_be_typed = shape.is_named or is_typed
        if may_be_typed and (written := self._written_by_typed(suffix, data, shape.given)):
            return written
        if shape.is_named and self._has_own_spelling(data, shape):
            return []
        return [data if self._is_in_model else self._codec.converter.unstructure(data)]

    def _single_by_typed(self, suffix: str, data: bytes, shape: Shape) -> list[Any]:
        """Return a list with a file's single value if `zk.typed` writes exactly these data for it.

        People and their tools end a file with a line end, which JSON from `zk.typed` lacks.
        """
        is_null = data == b"null" and shape.may_be_none
        forms = [JSON] if is_null or data.startswith(b'"') else []
        is_yaml = self._is_yaml_codec or suffix in YAML_SUFFIXES
        if is_yaml and (data.startswith((b'"', b"'")) or data.endswith(b"\n...\n")):
            forms.append(YAML)
        for form in forms if suffix != "txt" else ():
            with suppress(ValueError):
                value = self._parse(form, data)
                kinds = (str, NoneType) if shape.needed is str else (str, NoneType, int, float)
                if isinstance(value, kinds) and form.dumps(value) == data:
                    return [value]
        return []

    def _written_by_typed(self, suffix: str, data: bytes, cls: Any) -> list[Any]:
        """Return a list with the file's value if `zk.typed` writes these data, else []."""
        for form in (JSON, YAML if suffix in YAML_SUFFIXES else self._codec):
            codec = Codec(self._codec.converter, form.loads, form.dumps, form.name)
            # A hook may raise anything. A text that will be refused must not pass as raw data.
            with suppress(Exception), base85.accepting(None):
                value = codec.decode(data, cls)
                spellings = [raw := codec.converter.unstructure(value, unstructure_as=cls)]
                if isinstance(raw, str) and raw.startswith(base85.MARK):
                    spellings.append(raw.removeprefix(base85.MARK))
                for each in spellings:
                    if data.rstrip() == codec.dumps(each).rstrip():
                        is_base85 = each is raw or base85.was_unmarked(each)
                        if self._is_in_model and is_base85 and not is_encoded(cls):
                            return [value]  # pydantic knows no base85
                        return [self._parsed(codec, data, cls)]
        return []

    def _has_own_spelling(self, data: bytes, shape: Shape) -> bool:
        """Whether a hook reads a named `bytes` in its own way, as from hex. It needs the text."""
        if self._is_in_model:
            return False
        converter = self._codec.converter
        with suppress(Exception):  # a hook may raise anything
            return bool(converter.structure(converter.unstructure(data), shape.declared) != data)
        with suppress(UnknownEncoding):
            decoded(data)
            return True
        return False

    def _is_text_for_hook(self, suffix: str, data: bytes, shape: Shape) -> bool:
        """Whether a named list, dict or class has a text such as `a,b`, which its hook takes."""
        if not (shape.is_nested and (shape.is_named or Preprocessed in alternatives(shape.given))):
            return False
        codec = YAML if suffix in YAML_SUFFIXES else self._default_codec(shape.needed)
        with suppress(BadData):
            if isinstance(self._parse(codec, data), list | dict | None):
                return False
        with suppress(UnknownEncoding):
            # A model's own validators may take a text that the field's type refuses.
            return self._is_in_model or self._accepts(decoded(data).strip(), shape.declared)
        return False

    def _or_text(self, value: Any, text: Callable[[], str]) -> Any:
        """Return the value for a list, dict or class; a model may need `17` as text instead."""
        if self._is_in_model and isinstance(value, int | float | date):
            with suppress(BadData):
                value = AmbiguousFile(self._field, text(), value)
                self._ambiguous.append(value)
        return value

    def _nested(self, path: str, suffix: str, data: bytes, shape: Shape) -> Any:
        """Read the file of a list, dict or class, whose suffix is neither `json` nor `toml`."""
        if self._is_text_for_hook(suffix, data, shape):
            return self._or_text(self._scalar(decoded(data), shape), decoded(data).strip)
        if suffix in YAML_SUFFIXES:
            value = self._maybe_yaml(path, data, shape)
        else:
            value = self._parsed(self._default_codec(shape.needed), data, shape.given)
        if suffix in YAML_SUFFIXES or self._is_yaml_codec:  # there, `17,42` is a text too
            return self._or_text(value, partial(self._yaml, data, str))
        return value

    def _document_format(self, path: str, suffix: str, shape: Shape) -> str | None:
        """Return a file's format for `meaning_of_file`; None if its rules do not apply."""
        if self._allow_empty or path in self._names or shape.needed is bytes or suffix == "json":
            return None
        if suffix == "toml":
            return "toml"
        if not shape.is_nested:
            return None
        if suffix in YAML_SUFFIXES:
            return "yaml"
        return format_of(self._default_codec(shape.needed)) if self._files[path] else ""

    def _is_folder(self, path: str, suffix: str, data: bytes, shape: Shape) -> bool:
        """Whether a znode is read as a folder. An empty file is a folder without files."""
        if not data:
            return suffix != "json" and (path in self._names or shape.is_nested)
        is_yaml = suffix in YAML_SUFFIXES or (self._is_yaml_codec and suffix not in FORMATS)
        # For a field that may be None, YAML without a value is that None.
        return is_yaml and shape.is_nested and not shape.may_be_none and is_empty_yaml(data)

    def _parsed(self, codec: Codec, data: bytes, cls: Any) -> Any:
        return self._parse(codec, data, cls, is_in_model=self._is_in_model)

    def _default_codec(self, cls: Any) -> Codec:
        # A TOML document cannot be a list.
        return JSON if self._codec is TOML and is_many(cls) else self._codec

    def _maybe_yaml(self, path: str, data: bytes, shape: Shape) -> Any:
        if self._is_in_model and data and has_times(shape.given):
            self._refuse_misread(data, shape.given)
        if not shape.is_nested:
            plain = self._scalar(decoded(data), shape)
            if isinstance(plain, list | dict) and shape.needed is not Any:
                return self._as_written(plain, data, shape.given)
            if not isinstance(plain, str) or self._accepts(plain, shape.declared):
                return plain
            if (value := self._yaml(data, shape.given)) == plain.strip() or not data:
                return plain
        else:
            if self._codec is not YAML:
                with suppress(BadData):
                    usual = self._parse(self._default_codec(shape.needed), data, shape.given)
                    return self._as_written(usual, data, shape.given)
            value = self._yaml(data, shape.given)
        self._yaml_files.add(path)
        return value

    def _refuse_misread(self, data: bytes, cls: Any) -> None:
        """Raise BadData for a misread value, even if the file is also JSON or plain text."""
        try:
            self._parse(YAML, data)
        except BadData:
            return  # it is not YAML, or PyYAML is missing
        self._yaml(data, cls)

    def _yaml(self, data: bytes, cls: Any) -> Any:
        with_hooks = Codec(self._codec.converter, YAML.loads, YAML.dumps, YAML.name)
        return self._parsed(with_hooks, data, cls)

    def _as_written(self, value: Any, data: bytes, cls: Any) -> Any:
        """Parse a file that is both JSON and YAML as typed YAML, if both give the same value.

        That keeps the spelling: `[3.10]` for a `list[str]` becomes ["3.10"].
        """
        with suppress(BadData):
            if self._parse(YAML, data) == value:
                return self._yaml(data, cls)
        return value

    def _accepts(self, value: object, cls: Any) -> bool:
        try:
            if self._is_in_model:
                sys.modules["pydantic"].TypeAdapter(cls).validate_python(value)
            else:
                self._codec.converter.structure(value, cls)
        except Exception:  # noqa: BLE001  (a hook may raise anything)
            return False
        return True

    def _flag(self, text: str, shape: Shape) -> bool | None:
        """Read `True` or `FALSE`, as many tools write it, unless the field takes that text."""
        flag = FLAGS.get(text.strip().lower())
        if flag is None or self._is_in_model or self._accepts(text.strip(), shape.declared):
            return None
        return flag if self._accepts(flag, shape.declared) else None

    def _scalar(self, text: str, shape: Shape) -> Any:
        """Return the text if the field takes a text, else the number or truth that it spells."""
        if "\n" not in text.rstrip("\n"):
            text = text.rstrip("\n")
        if shape.needed is str or (shape.needed is time and self._is_in_model):
            return text
        cls = shape.needed if self._is_in_model else shape.declared  # pydantic uses no hooks
        try:
            if shape.needed is not Any:
                self._codec.converter.structure(text.strip(), cls)
                return text.strip()
        except Exception as error:  # noqa: BLE001  (a hook may raise anything)
            if hasattr(error, "type_"):  # cattrs has no hook, so pydantic will judge the text
                return text
        with suppress(BadData):
            return conversion.parsed(JSON, text.encode())
        return text


def fields_among(names: list[str], cls: Any) -> list[str] | None:
    """Return the znode names that match fields of `cls`; None if `cls` accepts any name."""
    needed = plain_type(cls)
    if (fields := key_types(needed)) is not None:
        return [name for name in names if key_of(name, fields) in fields]
    return None if needed is Any or is_many(needed) or is_mapping(needed) else []


def _words(location: str) -> tuple[str, ...]:
    """Split a location, which cattrs writes as `.a['b'][0]`, and pydantic as `.a.b.0`."""
    return tuple(re.findall(r"\w+", location))


def key_of(name: str, fields: Mapping[str, Any] | None) -> str:
    """Return the key that a znode's name gives in a class with these fields, or in a dict."""
    stem, dot, suffix = name.rpartition(".")
    if fields is None:
        return stem if dot and suffix.lower() in FORMATS else name
    spellings = [name, name.replace("-", "_").replace(".", "_")]
    if not re.fullmatch(SWITCHED_OFF, suffix):
        spellings += stem, stem.replace("-", "_")
    return next((each for each in spellings if each in fields), name)
