"""Reports the running code's commit, and whether it is compiled from the current sources.

Python imports a compiled module instead of its source. After a `git pull` without a new
installation, a process would silently mix old modules with new ones.
"""

import json
import os
import platform
import subprocess
from hashlib import blake2b
from importlib.machinery import EXTENSION_SUFFIXES
from pathlib import Path
from typing import Final

import coord

PACKAGE: Final = Path(coord.__file__).resolve().parent
COMMIT: Final = "commit.txt"
COMPILED: Final = "compiled.json"
"""Maps each source (coord/...) to its BLAKE2b digest at build time."""
NOT_COMPILED: Final = "not_compiled.txt"
"""Why the build could not compile; absent with COORD_PURE=1. The build writes all three files."""
DESCRIBE: Final = ("git", "describe", "--always", "--dirty", "--exclude=*", "--abbrev=12")
"""The same command as in .build/backend.py."""


def version(package: Path = PACKAGE) -> str:
    """Return one line: `coord 0.8.0 (commit 0123456789ab, compiled, Python 3.15.1)`."""
    found = commit(package)
    facts = (found and f"commit {found}", _build(package), f"Python {platform.python_version()}")
    return f"coord {coord.__version__} ({', '.join(filter(None, facts))})"


def commit(package: Path) -> str:
    """Return the commit, with `-dirty` if files have changed since, or "" if it is unknown.

    In a checkout, such as an editable installation, this is the commit that is checked out now.
    """
    if (package.parent / ".git").exists():
        try:
            found = subprocess.run(
                DESCRIBE, cwd=package.parent, capture_output=True, text=True, timeout=10, check=True
            )
        except OSError, subprocess.SubprocessError:
            return ""
        return found.stdout.strip()
    return _recorded(package / COMMIT).strip()


def _recorded(file: Path) -> str:
    return file.read_text(encoding="utf-8") if file.exists() else ""


def _build(package: Path) -> str:
    if not _compiled_files(package):
        reason = _recorded(package / NOT_COMPILED)
        return f"not compiled: {reason}" if reason else "not compiled"
    return "compiled from other sources: install it again" if outdated(package) else "compiled"


def _compiled_files(package: Path) -> list[Path]:
    # This runs at every start of a replica, and `rglob` is five times slower than `os.walk`.
    found: list[Path] = []
    for folder, folders, names in os.walk(package, followlinks=True):  # a checkout links client/
        folders[:] = (each for each in folders if each != "__pycache__")
        found += (Path(folder, name) for name in names if name.endswith(EXTENSION_SUFFIXES[-1]))
    return sorted(found)


def outdated(package: Path = PACKAGE) -> list[str]:
    """Return the modules whose source has changed since they were compiled."""
    digests = json.loads(_recorded(package / COMPILED) or "{}")
    found = []
    for path in _compiled_files(package):
        name, dot, suffix = path.name.partition(".")
        # The library that all compiled modules share has no source of its own.
        if dot + suffix in EXTENSION_SUFFIXES and not name.endswith("__mypyc"):
            source = path.with_name(f"{name}.py")
            text = source.read_bytes() if source.exists() else b""
            module = source.relative_to(package.parent).as_posix()
            if blake2b(text).hexdigest() != digests.get(module):
                found.append(module)
    return found
