"""Reads text files as editors save them.

It accepts UTF-8 with or without a byte order mark, UTF-16 and UTF-32 with one (Notepad,
PowerShell), and all three kinds of line ends. Other encodings cannot be detected reliably, so they
are refused with the number of the first bad line.
"""

import codecs
import re
import unicodedata
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any, BinaryIO, Final

from coord.base.lazy import lazy_pattern, tomllib

_WIDE: Final = {  # UTF-32 first: its little-endian mark begins with that of UTF-16
    codecs.BOM_UTF32_LE: "utf-32",
    codecs.BOM_UTF32_BE: "utf-32",
    codecs.BOM_UTF16_LE: "utf-16",
    codecs.BOM_UTF16_BE: "utf-16",
}
_LINE_END: Final = lazy_pattern("\r\n?")


class UnknownEncoding(ValueError):  # noqa: N818 - says what is wrong
    """A text is in no supported encoding."""


def read_text(path: Path) -> str:
    """Return the text with Unix line ends; raises UnknownEncoding or OSError."""
    return decoded(path.read_bytes())


def read_toml(path: Path) -> dict[str, Any]:
    """Read a TOML file; raises OSError, or ValueError with the line of the fault."""
    return toml_of(read_text(path))


def toml_of(text: str, parse_float: Callable[[str], float] = float) -> dict[str, Any]:
    """Parse TOML; raises ValueError with the line of the fault."""
    try:
        return tomllib.loads(text, parse_float=parse_float)
    except tomllib.TOMLDecodeError as error:
        place = re.search(r"at line (\d+)", str(error))
        line = text.split("\n")[int(place[1]) - 1] if place else ""
        strange = [f"{char!r} ({unicodedata.name(char, '?')})" for char in line if _misleads(char)]
        hint = f"; that line has {strange[0]}" if strange else ""
        raise ValueError(
            f"the text is not valid TOML: {error}{hint}; correct it at that place"
        ) from None


def decoded(data: bytes, first_line: int = 1) -> str:
    """Decode a text's bytes, as `read_text` does."""
    encoding = next((name for bom, name in _WIDE.items() if data.startswith(bom)), "utf-8-sig")
    try:
        text = data.decode(encoding)
    except UnicodeDecodeError as error:
        before = data[: error.start].decode(encoding, errors="ignore")
        name = encoding.removesuffix("-sig").upper()
        found = f"{name}: it has the byte 0x{data[error.start]:02x}"
        raise _unknown(before, first_line, found) from None
    if "\0" in text:
        found = "UTF-8: it has a zero byte, as UTF-16 without a byte order mark"
        raise _unknown(text[: text.index("\0")], first_line, found)
    return _LINE_END.sub("\n", text)


def lines_of(stream: BinaryIO) -> Iterator[str]:
    """Yield each line as soon as it arrives; raises UnknownEncoding."""
    number = 1
    while data := stream.readline():
        if number == 1 and data.startswith(tuple(_WIDE)):
            data += stream.read()
        yield from decoded(data, number).removesuffix("\n").split("\n")
        number += 1


def _misleads(char: str) -> bool:
    return char not in " \t" and unicodedata.category(char) in ("Zs", "Cf", "Pi", "Pf")


def _unknown(before: str, first_line: int, found: str) -> UnknownEncoding:
    number = first_line + _LINE_END.sub("\n", before).count("\n")
    return UnknownEncoding(f"line {number} is not in {found}; save the text as UTF-8 and try again")
