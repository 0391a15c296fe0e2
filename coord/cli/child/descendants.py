"""Finds and signals all processes below one process, on Linux.

A process that adopts orphans (a subreaper) stays an ancestor of all that it has started, whatever
group or session they move to. The guardian imports this module, so it imports little itself.
"""

import ctypes
import os
import sys
from collections.abc import Callable, Container, Iterable, Iterator
from contextlib import suppress

assert sys.platform != "win32"

_SET_PARENT_DEATH_SIGNAL = 1
_SET_SUBREAPER = 36
_GET_SUBREAPER = 37
_KILL = 9
_NAMED_MAX = 8


def _prctl(what: int, argument: object) -> bool:
    call = getattr(ctypes.CDLL(None), "prctl", None)
    return call is not None and call(what, argument, 0, 0, 0) == 0


def can_be_found() -> bool:
    """Whether this system has subreapers, and a /proc that uses this process's ids."""
    with suppress(OSError):
        is_ours = os.readlink("/proc/self") == str(os.getpid())
        return is_ours and _prctl(_GET_SUBREAPER, ctypes.byref(ctypes.c_int()))
    return False


def adopt_orphans(*, adopts: bool = True) -> None:
    """Become the parent of each descendant whose parent exits, or stop doing so."""
    _prctl(_SET_SUBREAPER, int(adopts))


def die_with_parent() -> None:
    """Have the kernel kill this process when its parent exits."""
    _prctl(_SET_PARENT_DEATH_SIGNAL, _KILL)


def has_children() -> bool:
    """Whether this process has a child, be it a zombie."""
    with suppress(ChildProcessError):
        _zombie()
        return True
    return False


def _zombie() -> int:
    """Return a child that has exited, without reaping it, or 0. Raises ChildProcessError."""
    found = None
    if sys.platform == "linux":
        found = os.waitid(os.P_ALL, 0, os.WEXITED | os.WNOHANG | os.WNOWAIT)
    return 0 if found is None else found.si_pid


def has_members(group: int) -> bool:
    """Whether any process is left in a process group."""
    try:
        os.killpg(group, 0)
    except ProcessLookupError:
        return False
    except PermissionError:
        pass  # it runs as another user, as under sudo
    return True


def reap(awaited: Container[int] = ()) -> None:
    """Remove this process's zombies, until one comes whose status somebody else awaits."""
    with suppress(ChildProcessError):
        while (pid := _zombie()) and pid not in awaited:
            os.waitpid(pid, 0)


def parent_of(pid: int) -> int | None:
    """Return the parent of a process, or None if the process is gone."""
    with suppress(OSError, IndexError), open(f"/proc/{pid}/stat", "rb") as file:
        return int(file.read().rpartition(b")")[2].split()[1])
    return None


def _listed_children(pid: int) -> list[int]:
    found: list[int] = []
    with suppress(OSError):
        for thread in os.listdir(f"/proc/{pid}/task"):
            with suppress(OSError), open(f"/proc/{pid}/task/{thread}/children", "rb") as file:
                found += map(int, file.read().split())
    return found


def _scanned_children() -> Callable[[int], list[int]]:
    """Read all processes. That is slow on a large host, but some kernels list no children."""
    children: dict[int | None, list[int]] = {}
    for pid in map(int, filter(str.isdecimal, os.listdir("/proc"))):
        children.setdefault(parent_of(pid), []).append(pid)
    return lambda pid: children.pop(pid, [])


def below(root: int) -> Iterator[int]:
    """Yield the descendants of `root`. A process's children are read before it is yielded."""
    is_listed = os.path.exists("/proc/thread-self/children")
    children_of = _listed_children if is_listed else _scanned_children()
    waiting = children_of(root)
    while waiting:
        pid = waiting.pop()
        waiting += children_of(pid)
        yield pid


def members(group: int) -> Iterator[int]:
    """Yield the pids in a process group, as far as /proc lists them."""
    for pid in map(int, filter(str.isdecimal, os.listdir("/proc"))):
        with suppress(OSError):
            if os.getpgid(pid) == group:
                yield pid


def is_forbidden(pid: int) -> bool:
    """Whether a process exists that this user may not signal, such as one started by `sudo`.

    A negative `pid` means a process group.
    """
    try:
        os.kill(pid, 0)
    except OSError as error:
        return isinstance(error, PermissionError)
    return False


def describe_unkillable(pids: Iterable[int]) -> str:
    """Describe the live processes among `pids` that this user lacks the permission to signal."""
    return describe(filter(is_forbidden, pids))


def describe(pids: Iterable[int]) -> str:
    """Describe the live processes among `pids`.

    The result is part of a message, such as "process 8 (tar)". It is "" if there are none.
    """
    names = []
    for pid in sorted(pids):
        try:
            with open(f"/proc/{pid}/stat", "rb") as file:
                name, _, rest = file.read().partition(b"(")[2].rpartition(b")")
        except OSError:  # the process has just exited, or /proc hides other users' processes
            names += [str(pid)] * is_forbidden(pid)
            continue
        state, threads = rest.split()[0:18:17]
        if state != b"Z" or int(threads) > 1:
            names.append(f"{pid} ({repr(os.fsdecode(name))[1:-1]})")
    more = f" and {len(names) - _NAMED_MAX} more" * (len(names) > _NAMED_MAX)
    return f"process {', '.join(names[:_NAMED_MAX])}{more}" if names else ""


def signal_all(root: int, group: int, number: int) -> None:
    """Send a signal once to the process group `group` and to each other descendant of `root`.

    Whole groups are signalled where they hold only descendants, because no fork escapes that. A
    process that moves meanwhile may be missed, so a caller that kills must repeat the call.
    """
    # A process that may catch the signal can react by forking or exiting: list them all first.
    found = below(root) if number == _KILL else iter([*below(root)])
    seen = set()
    signalled = {group}
    session = os.getsid(0)
    with suppress(ProcessLookupError, PermissionError):
        os.killpg(group, number)
    for pid in found:
        seen.add(pid)
        with suppress(ProcessLookupError, PermissionError):
            if (its := os.getpgid(pid)) in signalled:
                continue
            if its in seen or os.getsid(pid) != session:
                signalled.add(its)
                os.killpg(its, number)
            else:
                os.kill(pid, number)
