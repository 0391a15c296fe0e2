"""Tells whether a process group has nothing left but `sleep` commands, on Unix.

A shell that is killed in a loop leaves its `sleep` behind. That can do no work, because no process
is left that would go on after it.
"""

import re
import subprocess
from contextlib import suppress
from pathlib import Path
from typing import Final

from coord.cli.child import descendants

_SLEEP: Final = (
    rb"(\S*/)?(busybox |coreutils --coreutils-prog-shebang=sleep \S*/)?sleep"
    rb"( ([\d.]+[smhd]?|inf|infinity))+"
)
"""A command line, because a process's name proves nothing: a script may be called `sleep`."""
_PS_WITHIN_S: Final = 0.5


def are_all_of(group: int) -> bool:
    """Whether each live process of a group is a `sleep`; False if that cannot be told."""
    listed = _by_proc if descendants.can_be_found() else _by_ps
    with suppress(OSError, ValueError, subprocess.SubprocessError):
        lines = listed(group)
        sleeps = [re.fullmatch(_SLEEP, line) for line in lines.values() if line is not None]
        # A listing is no snapshot: a process may have forked and exited meanwhile.
        return bool(sleeps) and all(sleeps) and listed(group) == lines
    return False


def _by_proc(group: int) -> dict[int, bytes | None]:
    """Return the command line of each process in a group; None for a zombie."""
    return {
        pid: Path(f"/proc/{pid}/cmdline").read_bytes().replace(b"\0", b" ").strip()
        if descendants.describe([pid])
        else None
        for pid in descendants.members(group)
    }


def _by_ps(group: int) -> dict[int, bytes | None]:
    """The same without /proc."""
    columns = [word for name in ("pid", "pgid", "stat", "args") for word in ("-o", f"{name}=")]
    done = subprocess.run(
        ["ps", "-Aww", *columns], capture_output=True, check=True, timeout=_PS_WITHIN_S
    )
    rows = (line.split() for line in done.stdout.splitlines())
    return {
        int(pid): None if state.startswith(b"Z") else b" ".join(words)
        for pid, its, state, *words in rows
        if int(its) == group
    }
