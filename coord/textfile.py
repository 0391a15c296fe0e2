"""Texts that people write, as their editors save them: read here, wherever a file is read.

UTF-8 with or without a byte order mark; UTF-16 and UTF-32 with one, as Windows' Notepad and
PowerShell write them; lines that end as on Unix, on Windows or on old Macs. Any other encoding
cannot be told from its neighbours, so it is refused, with the line that shows it.
"""

import codecs
import re
import unicodedata
from collections.abc import Iterator
from pathlib import Path
from typing import TYPE_CHECKING, Any, BinaryIO, Final

from coord.lazy import LazyModule

if TYPE_CHECKING:
    import tomllib
else:
    tomllib = LazyModule("tomllib")

_WIDE: Final = {  # the marks of UTF-32 first: one of them begins as that of UTF-16 does
    codecs.BOM_UTF32_LE: "utf-32",
    codecs.BOM_UTF32_BE: "utf-32",
    codecs.BOM_UTF16_LE: "utf-16",
    codecs.BOM_UTF16_BE: "utf-16",
}
_LINE_END: Final = re.compile("\r\n?")


class UnknownEncoding(ValueError):  # noqa: N818 - says what is wrong
    """A text is in no encoding that can be told; one sentence with its line, and what to do."""


def read_text(path: Path) -> str:
    """Return the text of a file, each line with one newline; raises UnknownEncoding, OSError."""
    return decoded(path.read_bytes())


def read_toml(path: Path) -> dict[str, Any]:
    """Return what a TOML file holds; raises OSError, and ValueError with the line of the fault."""
    return toml_of(read_text(path))


def toml_of(text: str) -> dict[str, Any]:
    """Return what a text in TOML says; raises ValueError with the line of the fault."""
    try:
        return tomllib.loads(text)
    except tomllib.TOMLDecodeError as error:
        place = re.search(r"at line (\d+)", str(error))
        line = text.split("\n")[int(place[1]) - 1] if place else ""
        strange = [f"{char!r} ({unicodedata.name(char, '?')})" for char in line if _misleads(char)]
        hint = f"; that line has {strange[0]}" if strange else ""
        raise ValueError(f"not TOML: {error}{hint}") from None


def decoded(data: bytes, first_line: int = 1) -> str:
    """Return what the bytes of a text say, as `read_text` does."""
    encoding = next((name for mark, name in _WIDE.items() if data.startswith(mark)), "utf-8-sig")
    try:
        text = data.decode(encoding)
    except UnicodeDecodeError as error:
        before = data[: error.start].decode(encoding, errors="ignore")
        found = (
            f"{encoding.removesuffix('-sig').upper()}: it has the byte 0x{data[error.start]:02x}"
        )
        raise _unknown(before, first_line, found) from None
    if "\0" in text:
        found = "UTF-8: it has a zero byte, as UTF-16 without a byte order mark"
        raise _unknown(text[: text.index("\0")], first_line, found)
    return _LINE_END.sub("\n", text)


def lines_of(stream: BinaryIO) -> Iterator[str]:
    """Go through the lines of a text, each as soon as it is there; raises UnknownEncoding."""
    number = 1
    while data := stream.readline():
        if number == 1 and data.startswith(tuple(_WIDE)):
            data += stream.read()
        yield from decoded(data, number).removesuffix("\n").split("\n")
        number += 1


def _misleads(char: str) -> bool:
    """Whether this looks like a blank, a quote or nothing at all, and is none to a program."""
    return char not in " \t" and unicodedata.category(char) in ("Zs", "Cf", "Pi", "Pf")


def _unknown(before: str, first_line: int, found: str) -> UnknownEncoding:
    number = first_line + _LINE_END.sub("\n", before).count("\n")
    return UnknownEncoding(f"line {number} is not in {found}; save the text as UTF-8 and try again")
