"""The variable COORD_ENV_FILE, which names a file with a client's addresses, authority and login.

Every client imports this module. Only one that is given such a file loads `env_file_reader`.
"""

import os
from collections.abc import Mapping
from typing import Final

ENV_FILE: Final = "COORD_ENV_FILE"


def env_file_in(environ: Mapping[str, str]) -> str:
    """Return the file's name, without quotes and blanks around it; "" if none is named."""
    return environ.get(ENV_FILE, "").strip().strip("\"'")


def advice(plain: str, *, with_file: str) -> str:
    """Choose a message's words. A variable that `plain` advises would conflict with a file."""
    return with_file if env_file_in(os.environ) else plain
