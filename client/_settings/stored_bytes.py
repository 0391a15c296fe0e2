"""Recognises the bytes that `zk.typed` has stored as base85 without a mark, up to release 0.19.

1. The text is exactly what that release wrote for some bytes.
2. Its file is spelt byte for byte as a codec spells the values in it. That needs no class, so the
   class may have changed since.
3. People spell short TOML and YAML just so. There, a text of ten or more characters that consists
   of lower-case words and a number does not count. Such a text is the base85 of one in 60,000 keys
   of 8 bytes, and of one in four billion keys of 16 bytes.
"""

import re
from collections.abc import Iterable
from contextlib import suppress
from functools import cache, partial

from coord.base.lazy import lazy_pattern
from coord.client._settings.conversion.base85 import was_unmarked
from coord.client._settings.conversion.codec import JSON, TOML, YAML, Codec

WORDS_LETTERS_MIN = 10
_WORDS = lazy_pattern(r"[a-z]{4,}([-_][a-z]+)*[0-9]*")
_QUOTED_KEY = rb'"([\w-]+)"(?= = |\.|\]\n)'
"""TOML has quotes around a key that was an Enum, which the parsed values do not show."""


class StoredTexts:
    """The unmarked base85 in the files of one release."""

    def __init__(self, files: Iterable[bytes | None], codec: Codec) -> None:
        self._files = [data for data in files if data]
        self._codec = codec
        self._form_of = cache(partial(typed_form, codec=codec))

    def has(self, text: str) -> bool:
        """Whether `zk.typed` has written this text for bytes."""
        if not was_unmarked(text):
            return False
        spelt = text.encode()  # no format needs to escape a letter of base85
        forms = [self._form_of(data) for data in self._files if _has_value(data, spelt)]
        if not forms:  # a program's own format may be compressed or encrypted
            return _has_own_parser(self._codec)
        is_by_hand = len(text) >= WORDS_LETTERS_MIN and are_words(text)
        return any(form and not (is_by_hand and (form is TOML or form is YAML)) for form in forms)


def are_words(text: str) -> bool:
    """Whether a text looks like a password or a name that a person has chosen."""
    return _WORDS.fullmatch(text) is not None


def typed_form(data: bytes, codec: Codec) -> Codec | None:
    """Return the codec with which `zk.typed` writes exactly these data, if any (rule 2)."""
    # A list such as ["a"] in JSON or YAML would pass for the heading of a TOML table.
    forms = (JSON, TOML, YAML) if b" = " in data else (JSON, YAML)
    for form in (*forms, codec) if _has_own_format(codec) else forms:
        with suppress(Exception):  # a program's own codec may raise anything
            if not isinstance(raw := form.loads(data), str | list | dict):
                continue  # it has no text
            again = form.dumps(raw)
            if again == data or (form is TOML and _unquoted(again) == _unquoted(data)):
                return form
    return None


def _has_own_format(codec: Codec) -> bool:
    return type(codec) is not Codec or codec.dumps not in (JSON.dumps, TOML.dumps, YAML.dumps)


def _has_own_parser(codec: Codec) -> bool:
    return type(codec) is not Codec or codec.loads not in (JSON.loads, TOML.loads, YAML.loads)


def _unquoted(toml: bytes) -> bytes:
    return re.sub(_QUOTED_KEY, rb"\1", toml)


def _has_value(data: bytes, text: bytes) -> bool:
    """Whether a file has the text, other than within a longer word or number."""
    at, size = data.find(text), len(text)
    while at >= 0 and (data[at - 1 : at].isalnum() or data[at + size : at + size + 1].isalnum()):
        at = data.find(text, at + 1)
    return at >= 0
