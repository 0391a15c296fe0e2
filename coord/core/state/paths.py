"""Which paths a znode may have. Paths are UTF-8 bytes here."""

import re
from typing import Final

from librt.strings import read_i64_be
from mypy_extensions import i64

ROOT: Final = b"/"
_SLASH: Final = ord("/")
_WORD_BYTES: Final = 8
_ONES: Final[i64] = 0x0101_0101_0101_0101
_SLASHES: Final[i64] = 0x2F2F_2F2F_2F2F_2F2F
_LOOKED_AT: Final = 256
"""`last_slash` scans this many bytes before it calls `rfind`. Compiled, the call costs more."""

_TO_PLAIN: Final = re.sub(rb"[^ -.0-~]", b"_", bytes(range(256)))
"""A table for `translate` that changes every byte except printable ASCII without the slash."""
# ZooKeeper forbids these UTF-16 units. Characters beyond 16 bits are pairs from d800-dfff there.
_is_printable: Final = re.compile(
    r"[^/\0-\x1f\x7f-\x9f\ud800-\uf8ff\ufff0-\uffff\U00010000-\U0010ffff]+"
).fullmatch


def is_name(name: bytes) -> bool:
    """Tell whether this may be the last part of a path."""
    if name.translate(_TO_PLAIN) == name:
        return len(name) > len(b"..") or name not in (b"", b".", b"..")
    try:
        return _is_printable(name.decode()) is not None
    except UnicodeDecodeError:
        return False


def is_path(path: bytes) -> bool:
    """Tell whether a znode may have this path."""
    if path == ROOT:
        return True
    first, *names = path.split(b"/")
    return not first and bool(names) and all(map(is_name, names))


def last_slash(path: bytes) -> int:
    """Return the position of the last `/`, or -1."""
    end: i64 = len(path)
    least = end - _LOOKED_AT
    while end >= _WORD_BYTES and not _has_slash(read_i64_be(path, end - _WORD_BYTES)):
        end -= _WORD_BYTES
        if end < least:
            return path.rfind(b"/")
    at = end - 1
    while at >= 0 and path[at] != _SLASH:
        at -= 1
    return at


def _has_slash(word: i64) -> bool:
    """Test eight bytes at once, as `memchr` does: only a zero byte borrows its high bit."""
    word ^= _SLASHES
    return ((word - _ONES) & ~word) >> 7 & _ONES != 0


def parent_of(path: bytes) -> bytes:
    """Return the path of the parent; the root's is the root."""
    return path[: last_slash(path)] or ROOT


def child_of(parent: bytes, name: bytes) -> bytes:
    """Return the path of a child."""
    return b"%b/%b" % (b"" if parent == ROOT else parent, name)
