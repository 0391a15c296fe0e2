"""Keeps the flavours and the test kit from loading into a program of another release.

They load at their first use, and need the private names of their own release. This module may load
into a program of any release, so it imports no other part of the client.
"""

import re
from contextlib import suppress
from importlib import import_module
from pathlib import Path

import coord


def refuse_after_upgrade() -> None:
    """Raise ImportError unless the installed files are of the release that this process runs."""
    import_module("coord.client")  # waits if another thread is still importing the package
    installed = None
    with suppress(OSError):  # a frozen program has no sources, and is not upgraded in place
        installed = re.search(rb'__version__ = "(.+)"', Path(coord.__file__).read_bytes())
    if installed is not None and installed[1].decode() != coord.__version__:
        raise ImportError(
            "another release of coord was installed while this program ran: restart the program."
            " To avoid this, import its flavour at the top, as in `import coord.client.blocking`"
        )
