"""Tells PyInstaller where coord is: it does not follow the finder of an editable installation."""

import os
from typing import Any

import coord


def pre_find_module_path(api: Any) -> None:
    """Search last in the folder from which Python imports coord."""
    api.search_dirs = [*api.search_dirs, os.path.dirname(coord.__path__[0])]
