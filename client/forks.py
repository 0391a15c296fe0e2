"""What a fork must forget of its parent: the library's thread, and the clients that run in it.

`os.fork` calls Python's hooks. A server that forks in C, as uWSGI does by default, calls none, so
the library also compares the process id before it uses any of those.
"""

import os
import threading
from collections.abc import Callable

FORGETTERS: list[Callable[[], object]] = []
"""Called once in each fork."""

_process = os.getpid()
_forgetting = threading.Lock()


def notice_fork() -> None:
    """Forget the parent's clients, if this process is a fork that has not done so yet."""
    global _process
    if _process != os.getpid():
        with _forgetting:
            if _process != os.getpid():
                for forget in FORGETTERS:
                    forget()
                _process = os.getpid()


if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=notice_fork)
