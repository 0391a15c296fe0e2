"""The console's view of sessions: where each is connected, and its ephemeral znodes."""

from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import closing
from typing import Any, Final, NamedTuple

from coord.console.answers import Steps, in_hex
from coord.console.tree import text_of
from coord.operations.slices import SLICE_NAMES
from coord.status.status import Status

SESSIONS_MAX: Final = 200
PATHS_MAX: Final = 20
"""This many ephemeral znodes of a session are named; the others are counted."""
NAMES_AT_ONCE: Final = 500
"""A listing yields to other work after this many paths or clients."""
LONG_PATH_BYTES: Final = 1000
"""This many bytes of paths count as one more path towards the limit of a listing."""


class Whereabouts(NamedTuple):
    """A session's connection."""

    replica: int | None
    client: str
    requests: int | None


def whereabouts(clients: Mapping[int, Whereabouts], session: int) -> dict[str, Any]:
    """Describe a session's connection; the fields are empty if no replica reports one."""
    return clients.get(session, Whereabouts(None, "", None))._asdict()


def first_ephemerals(status: Status) -> Iterator[tuple[int, Sequence[bytes]]]:
    """Yield sessions with their ephemeral paths, up to SLICE_NAMES of both together."""
    left = SLICE_NAMES
    with closing(status.ephemerals()) as listing:
        for session, paths in listing:
            yield session, paths[:left]
            left -= 1 + len(paths) + sum(map(len, paths)) // LONG_PATH_BYTES
            if left <= 0:
                return


def sessions(
    status: Status, clients: Mapping[int, Whereabouts], timeout_ms: Callable[[int], int | None]
) -> Steps:
    """Describe the first sessions."""
    owned: dict[int, list[bytes]] = {}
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
        "is_cut_off": sum(map(len, owned.values())) < status.ephemeral_count,
        "sessions": [
            {
                "id": in_hex(session),
                "timeout_ms": timeout_ms(session),
                **whereabouts(clients, session),
                "count": len(paths),
                "ephemerals": [text_of(path) for path in sorted(paths)[:PATHS_MAX]],
            }
            for session, paths in owned.items()
        ],
    }
