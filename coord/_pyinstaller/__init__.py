"""Hooks for PyInstaller, which finds them by the entry point in pyproject.toml.

PyInstaller sees a `LazyModule` by the plain import under `if TYPE_CHECKING` beside it.
"""

import os


def hook_folders() -> list[str]:
    """Return this folder."""
    return [os.path.dirname(__file__)]
