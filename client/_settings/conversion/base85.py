"""Tells base85, in which a codec writes `bytes`, from a key that somebody wrote in base64 or hex.

Most base64 and all hex are valid base85 too, of other bytes.

1. A text is *doubtful* if it is well-formed base64 or hex, and long enough for a key of 16 bytes.
2. `zk.config` refuses a doubtful text, because people and other programs write what it reads.
3. A codec writes "base85:" before a doubtful text. No base85 has a colon.
4. Every other reader takes a doubtful text for base85: releases up to 0.18 stored it unmarked.
"""

import re
from collections.abc import Iterator
from contextlib import contextmanager
from contextvars import ContextVar

from coord.client._settings.conversion.problems import Misfit

MARK = "base85:"
KEY_LETTERS_MIN = 22

_BASE64 = "([A-Za-z0-9+/]+|[A-Za-z0-9_-]+)={0,2}"  # which includes hex
_DOUBTFUL = (
    "the text for bytes may be base64 or hex, but this field is read as base85. For base64, pass"
    ' codec=client.Codec(client.strict_converter(bytes_as="base64")). For hex, declare a str. If it'
    f' is base85, write "{MARK}" before it'
)
_REFUSES_DOUBTFUL = ContextVar("_REFUSES_DOUBTFUL", default=False)
"""A converter's hooks take no options."""


@contextmanager
def doubting(*, refuses: bool) -> Iterator[None]:
    """Choose between rules 2 and 4 for the conversions in a block."""
    token = _REFUSES_DOUBTFUL.set(refuses)
    try:
        yield
    finally:
        _REFUSES_DOUBTFUL.reset(token)


def marked(text: str) -> str:
    """Return base85 as a codec writes it."""
    return MARK + text if _is_doubtful(text) else text


def unmarked(text: object) -> object:
    """Return the base85 in a value of the data; raise ValueError by rule 2."""
    if not isinstance(text, str):
        return text
    if _REFUSES_DOUBTFUL.get() and _is_doubtful(text):
        raise Misfit(_DOUBTFUL, _DOUBTFUL)
    return text.removeprefix(MARK)


def _is_doubtful(text: str) -> bool:
    is_whole = len(text) % 4 == 0 if text.endswith("=") else len(text) % 4 != 1
    return len(text) >= KEY_LETTERS_MIN and is_whole and bool(re.fullmatch(_BASE64, text))
