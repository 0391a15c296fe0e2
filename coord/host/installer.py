"""The command that adds a package to the running Python, for messages about a missing one."""

import sys
from importlib.util import find_spec
from pathlib import Path


def install_command(requirement: str) -> str:
    """Return pip's command, or uv's if uv has made this environment without pip."""
    word = f"'{requirement}'" if "[" in requirement else requirement
    if _is_made_by_uv() and find_spec("pip") is None:
        return f"uv pip install --python {sys.executable} {word}"
    return f"{sys.executable} -m pip install {word}"


def _is_made_by_uv() -> bool:
    try:
        settings = Path(sys.prefix, "pyvenv.cfg").read_bytes()
    except OSError:
        return False
    return any(line.startswith(b"uv =") for line in settings.splitlines())
