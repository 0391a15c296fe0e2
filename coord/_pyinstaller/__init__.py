"""Hooks for PyInstaller, which finds them by the entry point in pyproject.toml."""

import os


def hook_folders() -> list[str]:
    """Return this folder."""
    return [os.path.dirname(__file__)]
