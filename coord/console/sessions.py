"""The sessions of the ensemble, with what ends when they do."""

from collections.abc import Callable, Iterator
from typing import Final

from coord.console.answers import Steps
from coord.operations.slices import SLICE_NAMES
from coord.status.status import Status

SESSIONS_MAX: Final = 200
PATHS_MAX: Final = 20
"""Ephemeral znodes of one session that are named; the others are counted."""


NAMES_AT_ONCE: Final = 500
"""Are gone through in one step."""
LONG_PATH_BYTES: Final = 1000
"""So many bytes of paths count as one more path."""


def first_ephemerals(status: Status) -> Iterator[tuple[int, list[str]]]:
    """Go through sessions and ephemeral paths, up to SLICE_NAMES of both together."""
    left, listing = SLICE_NAMES, status.ephemerals()
    try:
        for session, paths in listing:
            yield session, [path.decode(errors="replace") for path in paths[:left]]
            left -= 1 + len(paths) + sum(map(len, paths)) // LONG_PATH_BYTES
            if left <= 0:
                return
    finally:
        listing.close()


def sessions(status: Status, timeout_ms: Callable[[int], int | None]) -> Steps:
    """Describe the first sessions."""
    here = {each.session_id: each for each in status.connections}
    owned: dict[int, list[str]] = {}
    listed = 0
    for session, paths in first_ephemerals(status):
        if session not in owned and len(owned) == SESSIONS_MAX:
            break
        owned.setdefault(session, []).extend(paths)
        listed += 1 + len(paths)
        if listed >= NAMES_AT_ONCE:
            listed = 0
            yield
    return {
        "count": status.session_count,
        "ephemerals": status.ephemeral_count,
        "watches": status.watches,
        "watched_paths": status.watched_paths,
        "watchers": status.watchers,
        "sessions": [
            {
                "id": f"0x{session & (1 << 64) - 1:x}",
                "timeout_ms": timeout_ms(session),
                "client": here[session].address if session in here else "",
                "requests": here[session].received if session in here else None,
                "count": len(paths),
                "ephemerals": sorted(paths)[:PATHS_MAX],
            }
            for session, paths in owned.items()
        ],
    }
