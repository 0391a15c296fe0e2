"""Says why a child command cannot be started. The kernel's reason often hides the cause."""

import codecs
import errno
import os
import shutil
import sys
from collections.abc import Sequence
from typing import Final

from coord.base.host import unix
from coord.cli.output import warn

NOT_FOUND: Final = 127
NOT_EXECUTABLE: Final = 126
"""These two are a shell's exit statuses for a command that cannot be started."""
_BOMS: Final = (codecs.BOM_UTF8, codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE)
_CRLF: Final = "its lines end with CRLF, as on Windows; convert it with dos2unix"


def refuse_missing(command: Sequence[str]) -> None:
    """Exit if the program is sure not to start, before any server is asked."""
    if (file := shutil.which(command[0])) is None:
        number = errno.ENOENT if _file_of(command[0]) is None else errno.EACCES
        sys.exit(start_failure(command, OSError(number, os.strerror(number))))
    # `env` does start, and then misses "bash\r" without showing the "\r".
    words = _first_line(file).split(b" ")
    if unix.IS_HERE and words[0].endswith(b"/env") and len(words) == 2 and words[1][-1:] == b"\r":
        warn(f"cannot start {command[0]}: {_CRLF}")
        sys.exit(NOT_FOUND)


def start_failure(command: Sequence[str], error: OSError) -> int:
    """Say why a command could not be started; return the exit status for it."""
    name = command[0] if command[0].isprintable() else repr(command[0])
    if cause := _cause(command[0], error):
        warn(f"cannot start {name}: {cause}")
    else:
        warn(f"cannot start {name}: {error.strerror}; check that this user can run it on this host")
    return NOT_FOUND if isinstance(error, FileNotFoundError) else NOT_EXECUTABLE


def _file_of(name: str) -> str | None:
    if os.path.dirname(name):
        return name if os.path.exists(name) else None
    return shutil.which(name) or shutil.which(name, os.F_OK)


def _first_line(file: str) -> bytes:
    try:
        if not os.path.isfile(file):  # opening a pipe would wait
            return b""
        with open(file, "rb") as opened:
            return opened.readline(256).removesuffix(b"\n")
    except OSError:
        return b""


def _cause(name: str, error: OSError) -> str | None:
    if (file := _file_of(name)) is None:
        if " " in name and shutil.which(name.split(" ")[0]):
            return "no program has this name. To run a shell line, write: sh -c 'LINE'"
        if os.path.isfile(name):
            return f"it is not on PATH; write ./{name}"
        return f"{error.strerror}; check the program's name, and that it is installed"
    if os.path.isdir(file):
        return "it is a directory; name a program instead"
    if os.path.isfile(file) and not os.stat(file).st_mode & 0o111:
        return f"{error.strerror}: it is not executable; run chmod +x {file}"
    if error.errno in (errno.ENOENT, errno.ENOEXEC, errno.EACCES) and (line := _first_line(file)):
        return _fault_of(line, error)
    return None


def _fault_of(line: bytes, error: OSError) -> str | None:
    """Return what is wrong with a program whose file begins with this line."""
    if line.startswith(_BOMS):
        return "it begins with a byte order mark; save it as UTF-8 without one"
    if line.startswith(b"#!"):
        interpreter = os.fsdecode(line[2:].replace(b"\t", b" ").strip(b" ").partition(b" ")[0])
        if interpreter.endswith("\r"):
            return _CRLF
        if shutil.which(interpreter) is None:
            fault = "is not executable" if os.path.exists(interpreter) else "does not exist"
            return f"its interpreter {interpreter!r} {fault}; correct the line with #!"
    elif error.errno == errno.ENOENT:
        return (
            "it exists, but its loader does not; it was built for another system or C library, so"
            " install a build for this one"
        )
    elif error.errno == errno.ENOEXEC and b"\0" not in line:
        return "its first line names no interpreter; begin it with #!/bin/sh"
    return None
