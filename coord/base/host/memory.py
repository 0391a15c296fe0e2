"""Finds out how much memory this process may use, on its host and in its cgroups."""

import mmap
import os
import re
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Final, NamedTuple

PROC: Final = Path("/proc")
_LIMITS: Final = ("memory.max", "memory.high", "memory.limit_in_bytes")
"""The kernel evicts pages at each of these limits. The last is that of cgroup v1."""


class Memory(NamedTuple):
    """The memory of a host, or of a cgroup."""

    total_bytes: int
    available_bytes: int
    """What is free, or holds caches that the kernel can reclaim; 0 if the system does not tell."""
    is_cgroup: bool = False
    """Whether `total_bytes` is the limit of a cgroup."""
    tells_available: bool = True
    """Whether the system tells `available_bytes`. A full cgroup has 0 available too."""


def measure_memory(proc: Path = PROC) -> Memory:
    """Return the least total and the least available memory of the host and all cgroups.

    Raises OSError for a passing failure, as when no descriptor is left.
    """
    host = _of_host(proc)
    found = [host, *map(_of_cgroup, _cgroups(proc))]
    smallest = min(found, key=lambda each: each.total_bytes)
    available = min(each.available_bytes for each in found)
    return Memory(smallest.total_bytes, available, smallest.is_cgroup, host.tells_available)


def _of_host(proc: Path) -> Memory:
    kib = _figures(proc / "meminfo")
    if "MemTotal" in kib:
        available = kib.get("MemAvailable", 0) << 10
        return Memory(kib["MemTotal"] << 10, available, tells_available="MemAvailable" in kib)
    try:
        pages = os.sysconf("SC_PHYS_PAGES")  # type: ignore[attr-defined,unused-ignore]
    except OSError, ValueError:
        pages = 0
    return Memory(pages * mmap.PAGESIZE if pages > 0 else sys.maxsize, 0, tells_available=False)


def _of_cgroup(folder: Path) -> Memory:
    stat = _figures(folder / "memory.stat")
    # Only v1 tells the limit of the ancestors that a container cannot see.
    inherited = stat.get("hierarchical_memory_limit", sys.maxsize)
    limit = min([inherited, *_numbers(folder, *_LIMITS)])
    used = sum(_numbers(folder, "memory.current", "memory.usage_in_bytes"))
    # In v1, only the figures with this prefix include the descendants.
    prefix = "total_" if "total_active_file" in stat else ""
    cached = stat.get(f"{prefix}active_file", 0) + stat.get(f"{prefix}inactive_file", 0)
    cached += stat.get("slab_reclaimable", 0)  # v1 does not tell which slabs are reclaimable
    return Memory(limit, max(0, limit - used + cached), is_cgroup=True)


def _cgroups(proc: Path) -> Iterator[Path]:
    """Yield the folders of this process's memory cgroup and of its visible ancestors."""
    memberships = _text(proc / "self/cgroup")
    if own := re.search(r"(?m)^\d+:[^:]*\bmemory\b[^:]*:(.+)", memberships):
        kind = r"cgroup \S* \S*\bmemory\b"
    elif own := re.search(r"(?m)^0::(.+)", memberships):
        kind = "cgroup2 "
    else:
        return
    path = Path(own[1])
    if ".." in path.parts:  # the process has left its namespace's cgroup, and that one's limits
        return
    mounts = _text(proc / "self/mountinfo")
    for fields in re.findall(rf"(?m)^\S+ \S+ \S+ (\S+) (\S+) .* - {kind}", mounts):
        # A container may have only its own part of the hierarchy mounted.
        root, mount_point = map(_unescaped, fields)
        for each in (path, *path.parents):
            if each.is_relative_to(root):
                yield mount_point / each.relative_to(root)


def _unescaped(field: str) -> Path:
    return Path(re.sub(r"\\([0-7]{3})", lambda octal: chr(int(octal[1], 8)), field))


def _numbers(folder: Path, *names: str) -> list[int]:
    """Return the numbers in these files. A file may be missing, or say `max`."""
    texts = (_text(folder / name).strip() for name in names)
    return [int(text) for text in texts if text.isdecimal()]


def _figures(file: Path) -> dict[str, int]:
    return {name: int(value) for name, value in re.findall(r"(?m)^(\w+):? +(\d+)", _text(file))}


def _text(file: Path) -> str:
    try:
        return os.fsdecode(file.read_bytes())
    except FileNotFoundError, PermissionError:
        return ""
