"""Kills a Redis that hangs, and might wake up as a primary. systemd starts it again."""

import os
from pathlib import Path
from typing import Final

from coord.base.host import unix
from coord.programs.failover.driver import StepError

DEBIANS_PIDFILES: Final = (
    Path("/run/redis/redis-server.pid"),
    Path("/run/valkey/valkey-server.pid"),
)
DEBIANS_PORT: Final = 6379
_PROGRAMS: Final = ("redis-server", "valkey-server")


def kill(pidfile: Path | None, known_pid: str, port: int) -> None:
    """Send SIGKILL to the server, by its pidfile or the pid that it has told. Raises StepError."""
    defaults = DEBIANS_PIDFILES if port == DEBIANS_PORT else ()
    pids = [_text_of(pidfile)] if pidfile else [known_pid, *map(_text_of, defaults)]
    for pid in filter(str.isdecimal, pids):
        # The pid may be outdated, or one inside a container.
        if _text_of(Path("/proc", pid, "comm")).startswith(_PROGRAMS):
            try:
                os.kill(int(pid), unix.SIGKILL)
            except ProcessLookupError:
                pass
            except PermissionError:
                raise StepError("Redis hangs, and may be killed only by its user or root") from None
            return
    raise StepError("Redis hangs, and its process is not found: kill it, and give --pidfile")


def _text_of(file: Path) -> str:
    try:
        return file.read_text(encoding="ascii", errors="replace").strip()
    except OSError:
        return ""
