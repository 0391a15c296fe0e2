"""How a worker of `multiprocessing` recognises its parent, and the holds of that parent.

A worker imports the main script before it gets anything from its parent. So the holds themselves
show their process: each marker in a hold's znode ends with a *tag*, a hash of the host and the pid.
The servers name the znodes of a reservation. Its block therefore binds a local socket instead.
"""

import atexit
import logging
import os
import signal
import socket
import sys
import threading
import zlib
from contextlib import suppress
from functools import cache
from pathlib import Path
lazy from multiprocessing import current_process, parent_process

from coord.client._base.znodes import new_marker
from coord.client._session import introduction

SIGNAL_GAP_SECONDS = 0.3
"""Workers fail together. The parent ends the others before a second signal can hit its cleanup."""

_log = logging.getLogger("coord.client.standstill")


def new_hold_marker(*, dashes: bool = False) -> str:
    """Return a unique marker that ends with the tag of this process."""
    return new_marker(dashes=dashes)[:-8] + tag_of(introduction.reported_pid or os.getpid())


@cache
def tag_of(pid: int) -> str:
    """Return eight hexadecimal digits for a process of this host."""
    place = socket.gethostname()
    with suppress(OSError):  # containers and cloned machines may share both name and pid
        place += str(Path("/proc/self/ns/pid").readlink())
        place += Path("/proc/sys/kernel/random/boot_id").read_text("utf-8")
    return f"{zlib.crc32(ascii((place, pid)).encode()):08x}"


def show_reservation(token: int) -> socket.socket | None:
    """Show a reservation to this process's workers, if it has any, until the socket is closed."""
    if sys.platform == "linux" and "multiprocessing.spawn" in sys.modules:
        with suppress(OSError), socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as sign:
            sign.bind(_address(os.getpid(), token))
            return sign.dup()
    return None


def shows_reservation(pid: int, token: int) -> bool:
    """Whether a process of this host is in the block of that reservation."""
    if sys.platform == "linux":
        with suppress(OSError), socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as probe:
            probe.connect(_address(pid, token))
            return True
    return False


def _address(pid: int, token: int) -> str:
    return f"\0coord reservation {tag_of(pid)} {token}"  # an abstract address leaves no file


def is_importing_script() -> bool:
    """Whether `multiprocessing` runs the main script again. Later both names are one module."""
    again = sys.modules.get("__mp_main__")
    if again is None or again is sys.modules.get("__main__"):
        return False
    return again.__name__ == "__mp_main__"  # a debugger replaces `__main__` too


def parent_pid() -> int:
    """Return the process for which this one imports the script."""
    pid = os.getppid()
    has_fork_server = any("multiprocessing.forkserver" in each for each in sys.orig_argv)
    if has_fork_server and _worker_name() != "MainProcess":  # the server itself imports it too
        with suppress(OSError):
            return int(Path(f"/proc/{pid}/stat").read_bytes().rpartition(b")")[2].split()[1])
    return pid


def explain_failed_import(text: str) -> None:
    """If this worker dies before it has begun its work, print `text`, and end a parent's `Pool`."""
    if _worker_name() != "MainProcess":  # a fork server ignores the error
        atexit.unregister(_explain)
        atexit.register(_explain, text, parent_pid())


def _explain(text: str, parent: int) -> None:
    if parent_process() is not None:  # the script has caught the error, and the worker has run
        return
    _log.error("%s", text)
    # A `Pool` replaces its dead workers for ever, and only a signal ends the wait for its results.
    if (number := _worker_name().partition("PoolWorker-")[2]).isdecimal():
        threading.Event().wait((int(number) - 1) % 16 * SIGNAL_GAP_SECONDS)
        # The parent has the same handler. A shell's background job ignores SIGINT.
        is_deaf = signal.getsignal(signal.SIGINT) is not signal.default_int_handler
        if parent_pid() == parent:
            with suppress(OSError):
                os.kill(parent, signal.SIGTERM if is_deaf else signal.SIGINT)


def _worker_name() -> str:
    return current_process().name
