"""Which paths a znode may have. Paths are UTF-8 bytes here."""

import re
from typing import Final

from mypy_extensions import i64

ROOT: Final = b"/"
_SLASH: Final = ord("/")
_LOOKED_AT: Final = 64
"""`last_slash` scans this many bytes before it calls `rfind`. Compiled, a scan is 4 times
faster."""

# Printable ASCII without the slash.
_is_plain: Final = re.compile(rb"[ -.0-~]+").fullmatch
# ZooKeeper forbids these UTF-16 units. Characters beyond 16 bits are pairs from d800-dfff there.
_is_printable: Final = re.compile(
    r"[^/\0-\x1f\x7f-\x9f\ud800-\uf8ff\ufff0-\uffff\U00010000-\U0010ffff]+"
).fullmatch


def is_name(name: bytes) -> bool:
    """Tell whether this may be the last part of a path."""
    if name.isalnum():
        return True
    if _is_plain(name):
        return name not in (b".", b"..")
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
    at: i64 = len(path) - 1
    least = at - _LOOKED_AT
    while at >= 0 and path[at] != _SLASH:
        at -= 1
        if at < least:
            return path.rfind(b"/")
    return at


def parent_of(path: bytes) -> bytes:
    """Return the path of the parent; the root's is the root."""
    return path[: last_slash(path)] or ROOT


def child_of(parent: bytes, name: bytes) -> bytes:
    """Return the path of a child."""
    return b"%b/%b" % (b"" if parent == ROOT else parent, name)
