"""The command that adds a package to the running Python, for messages about a missing one."""

import sys
from importlib.util import find_spec
from pathlib import Path
from typing import Final

EXTRAS: Final = {
    "coord[server]": (
        "lmdb>=3.1.0,<3.2 click>=8.5.1 rich>=15.0.0 h11>=0.16.0 prompt_toolkit>=3.0.53"
        " cryptography>=51.0.1 cramjam>=2.16.0 uvicorn>=0.59.1 starlette>=1.11.2 httptools>=0.9.0"
    ),
    "coord[postgres]": "psycopg[binary]>=3.3.11",
    "coord[redis]": "redis>=8.2.1",
    "coord[srv]": "dnspython>=2.9.2",
}
"""What each extra needs on every system, as in pyproject.toml.

A command names these, and never coord: an index may have a stranger's package of that name. pip
even replaces an installed coord with it, if one of the extra's packages cannot be had.
"""


def install_command(requirement: str) -> str:
    """Return pip's command, or uv's if uv has made this environment without pip."""
    packages = EXTRAS.get(requirement, requirement).split()
    # Windows' shell knows only double quotes.
    words = " ".join(each if each.isidentifier() else f'"{each}"' for each in packages)
    if _is_made_by_uv() and find_spec("pip") is None:
        return f"uv pip install --python {sys.executable} {words}"
    return f"{sys.executable} -m pip install {words}"


def _is_made_by_uv() -> bool:
    try:
        settings = Path(sys.prefix, "pyvenv.cfg").read_bytes()
    except OSError:
        return False
    return any(line.startswith(b"uv =") for line in settings.splitlines())
