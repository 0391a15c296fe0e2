"""Expands `~`, `$NAME` and `${NAME}` in paths, as a shell does. `$$` is a dollar sign.

An unknown user or variable is refused. Otherwise a folder named "~" or "$DATA" would appear in the
working directory, and its data would seem lost after a start from another directory.
"""

import os
import re
from pathlib import Path
from typing import Final

from coord.base.lazy import lazy_pattern

_VARIABLE: Final = lazy_pattern(r"\$(\$|\w+|\{[^}]*\})")


def located(text: str) -> Path:
    """Return the expanded path; raises ValueError."""
    if not text.strip() or "\0" in text:
        raise ValueError(
            f"a path must not be blank or hold a zero byte, but it is {text!r}: name a file or a"
            " folder"
        )
    path = os.path.expanduser(_VARIABLE.sub(_value, text))
    if path.startswith("~"):
        user = path.partition("/")[0]
        raise ValueError(f"{text!r}: no home folder is known for {user}; write the whole path")
    literal = Path(text).absolute()
    # an older release did not expand, and may have data there
    if path != text and literal.exists():
        raise ValueError(
            f"the path {text!r} expands to {path}, but {literal} exists too, and may hold data of"
            " an older release: move it there, or remove it"
        )
    return Path(path)


def _value(found: re.Match[str]) -> str:
    name = found[1].strip("{}")
    if name == "$":
        return name
    value = os.environ.get(name, "")
    if not value:
        raise ValueError(
            f"{found.string!r}: the variable {name} is not set; set it, or write the whole path"
        )
    return value
