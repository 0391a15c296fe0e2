"""Formats a znode's data and Stat, as text in zkCli.sh's style or as JSON."""

import base64
import sys
from typing import Any

from coord.base.text.difference import visible
from coord.client import Stat, Znode


def for_terminal(data: bytes) -> bytes:
    """Escape control characters if standard output is a terminal; else return the data as is."""
    if not sys.stdout.isatty():
        return data
    lines = data.decode(errors="backslashreplace").replace("\r\n", "\n").split("\n")
    return "\n".join(map(visible, lines)).encode()


def print_line(data: bytes) -> None:
    """Write bytes and a newline to standard output."""
    print_bytes(data + b"\n")


def print_bytes(data: bytes) -> None:
    """Write exactly these bytes to standard output."""
    sys.stdout.flush()
    while data:  # with PYTHONUNBUFFERED a write may take only a part
        data = data[sys.stdout.buffer.write(data) or 0 :]
    sys.stdout.buffer.flush()


def data_record(data: bytes) -> dict[str, str]:
    """Return data for JSON: under "data" where it is text, else under "data_base64"."""
    try:
        return {"data": data.decode()}
    except UnicodeDecodeError:
        return {"data_base64": base64.b64encode(data).decode()}


def stat_record(stat: Stat) -> dict[str, Any]:
    """Return a Stat for JSON, under zkCli.sh's names; times in ms since 1970."""
    return {
        "cZxid": stat.czxid,
        "ctime": stat.ctime_ms,
        "mZxid": stat.mzxid,
        "mtime": stat.mtime_ms,
        "pZxid": stat.pzxid,
        "cversion": stat.cversion,
        "dataVersion": stat.version,
        "aclVersion": stat.aversion,
        "ephemeralOwner": stat.ephemeral_owner,
        "dataLength": stat.data_length,
        "numChildren": stat.num_children,
    }


def stat_text(stat: Stat) -> list[str]:
    """Return a Stat's lines as zkCli.sh prints them, but with ISO 8601 times."""
    words: dict[str, Any] = stat_record(stat)
    for name in ("cZxid", "mZxid", "pZxid", "ephemeralOwner"):
        words[name] = f"0x{words[name]:x}"
    words["ctime"] = stat.ctime.isoformat(timespec="milliseconds")
    words["mtime"] = stat.mtime.isoformat(timespec="milliseconds")
    return [f"{name} = {word}" for name, word in words.items()]


def record(path: str, state: Znode | None) -> dict[str, Any]:
    """Return a state of a znode for JSON; "exists" is false while it is missing."""
    if state is None:
        return {"path": path, "exists": False}
    data, stat = data_record(state.data), stat_record(state.stat)
    return {"path": path, "exists": True, **data, "stat": stat}
