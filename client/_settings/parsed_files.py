"""Remembers what the files of a release were parsed to, so that the next parses only changed files.

Only the parser's result is reused. The program's hooks and validators run for every release.
"""

from contextlib import suppress
from functools import partial
from typing import Any, NamedTuple

from coord.client._settings.conversion import codec as conversion
from coord.client._settings.conversion.codec import Codec
from coord.client._settings.empty_documents import format_of


class _Parsed(NamedTuple):
    cls: Any
    value: Any
    refused: list[tuple[str, Any]]
    """The texts that a hook has refused for a class. `value` has YAML's guesses in their place."""


class ParsedFiles:
    """Parses the files of one release for one reader."""

    def __init__(self, before: ParsedFiles | None = None) -> None:
        """before: that of the previous release. What this release lacks is forgotten."""
        self._found: dict[object, _Parsed] = {}
        self._before = {} if before is None else before._found  # noqa: SLF001

    def parsed(
        self, codec: Codec, data: bytes, cls: Any = Any, *, is_in_model: bool = False
    ) -> Any:
        """Do as `conversion.parsed` does. The lists and dicts are new: a program may edit them."""
        # JSON is parsed as fast as it is copied. A program's own parser may read more than `data`.
        if not (form := format_of(codec)):
            return conversion.parsed(codec, data, cls, is_in_model=is_in_model)
        # Only YAML is parsed by type. A type may be unhashable, and `A | B` equals `B | A`.
        kind = cls if form == "yaml" else None
        key = form, data, repr(kind), is_in_model
        known = self._found.get(key) or self._before.get(key)
        if known is not None and known.cls == kind and _still_refuses(codec, known.refused):
            self._found[key] = known
            return _copied(known.value)
        refused: list[tuple[str, Any]] = []
        convert = partial(_convert, codec, refused)
        value = conversion.parsed(codec, data, cls, is_in_model=is_in_model, convert=convert)
        with suppress(RecursionError):  # TOML's dotted keys nest without a limit
            self._found[key] = _Parsed(kind, _copied(value), refused)
        return value


def _convert(codec: Codec, refused: list[tuple[str, Any]], value: Any, cls: Any) -> Any:
    try:
        return codec.converter.structure(value, cls)
    except Exception:
        if isinstance(value, str):
            refused.append((value, cls))
        raise


def _still_refuses(codec: Codec, refused: list[tuple[str, Any]]) -> bool:
    """A hook may fail for a while. It must get "3.10" afterwards, and not the guess 3.1."""
    for text, cls in refused:
        with suppress(Exception):
            codec.converter.structure(text, cls)
            return False
    return True


def _copied(value: Any) -> Any:
    """Faster than `deepcopy`. All other values of YAML and TOML are immutable."""
    if type(value) is dict:
        return {key: _copied(each) for key, each in value.items()}
    return [*map(_copied, value)] if type(value) is list else value
