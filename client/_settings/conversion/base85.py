"""Tells base85, in which a codec writes `bytes`, from a text that a person or a tool has written.

Most passwords, most base64 and all hex are valid base85 too, of other bytes.

1. A codec writes "base85:" before the text. No base85 has a colon.
2. `zk.typed` takes unmarked text for base85, because releases up to 0.19 stored it so.
3. `zk.config` refuses unmarked text, unless such a release has stored it (see `stored_bytes`).
"""

import binascii
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from contextvars import ContextVar

from coord.base.lazy import lazy_pattern
from coord.client._settings.conversion.problems import Misfit

MARK = "base85:"
KEY_LETTERS_MIN = 22
"""Release 0.19 marked a text of this length if it was base64 or hex too."""

_BASE64 = lazy_pattern("([A-Za-z0-9+/]+|[A-Za-z0-9_-]+)={0,2}")  # which includes hex
_UNMARKED = (
    "the text for bytes does not say how it is encoded. For plain text or hex, declare a str, or"
    " put the bytes into a file of their own. For base64, pass"
    ' codec=client.Codec(client.strict_converter(bytes_as="base64")). For base85, write'
    f' "{MARK}" before it'
)
_IS_STORED: ContextVar[Callable[[str], bool] | None] = ContextVar("_IS_STORED", default=None)
"""A converter's hooks take no options."""


@contextmanager
def accepting(is_stored: Callable[[str], bool] | None) -> Iterator[None]:
    """Let the conversions in a block take only these unmarked texts, or with None all."""
    token = _IS_STORED.set(is_stored)
    try:
        yield
    finally:
        _IS_STORED.reset(token)


def unmarked(text: object) -> object:
    """Return the base85 in a value of the data; raise ValueError by rule 3."""
    if not isinstance(text, str):
        return text
    is_stored = _IS_STORED.get()
    if text and not text.startswith(MARK) and is_stored is not None and not is_stored(text):
        raise Misfit(_UNMARKED, _UNMARKED)
    return text.removeprefix(MARK)


def bytes_in(text: str) -> bytes | None:
    """Return the bytes for which a codec writes this text after the mark, if there are any."""
    try:
        data = binascii.a2b_base85(text)
    except ValueError:
        return None
    return data if binascii.b2a_base85(data).decode() == text else None


def was_unmarked(text: str) -> bool:
    """Whether release 0.19 wrote some bytes as exactly this text."""
    is_whole = len(text) % 4 == 0 if text.endswith("=") else len(text) % 4 != 1
    is_key = len(text) >= KEY_LETTERS_MIN and is_whole and _BASE64.fullmatch(text)
    return not is_key and bytes_in(text) is not None
