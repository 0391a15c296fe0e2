"""The console's view of sessions: where each is connected, and what it holds and owns."""

from collections.abc import Callable, Generator, Mapping, Sequence
from typing import Any, Final, NamedTuple

import attrs

from coord.console.answers import in_hex
from coord.console.contenders import semaphore_of
from coord.console.lock_counts import QueueReader
from coord.console.scans import SCANNED_MAX, scan
from coord.console.tree import text_of
from coord.operations.sessions import in_force
from coord.replica.clients.load_sample import NO_LOGIN, Load, user_of
from coord.replica.replica import Replica
from coord.state.access import TO_READ
from coord.state.paths import ROOT, child_of
from coord.status.status import Status
from coord.status.viewer import Viewer
from coord.wire.locks.stored_names import contender, is_kazoos_permit, is_twin

SESSIONS_MAX: Final = 200
PATHS_MAX: Final = 20
"""This many holds and this many ephemeral znodes of a session are named; the others are counted."""


class Whereabouts(NamedTuple):
    """A session's connection."""

    replica: int | None
    client: str
    requests: int | None


class Possessions(NamedTuple):
    """What the first sessions own."""

    by_session: dict[int, dict[str, Any]]
    is_complete: bool


@attrs.define
class _FirstPaths:
    count: int = 0
    paths: list[bytes] = attrs.field(factory=list)

    def add(self, paths: Sequence[bytes]) -> None:
        self.count += len(paths)
        self.paths = sorted([*self.paths, *paths])[:PATHS_MAX]


def whereabouts(clients: Mapping[int, Whereabouts], session: int) -> dict[str, Any]:
    """Describe a session's connection; the fields are empty if no replica reports one."""
    return clients.get(session, Whereabouts(None, "", None))._asdict()


class SessionLoads:
    """The user name and request rates of each session, as far as one visitor may see them."""

    def __init__(self, replica: Replica, viewer: Viewer | None) -> None:
        """Pass None as `viewer` if the visitor lacks a required login. That hides all values."""
        self._replica = replica
        self._viewer = viewer
        self._rows = replica.surveys.sessions(viewer.rights) if viewer else {}

    def busiest(self, clients: Mapping[int, Whereabouts]) -> list[int]:
        """Order sessions by their present load, then by their requests since they connected."""
        measured = sorted(self._rows, key=lambda each: self._load(each).rank(), reverse=True)
        others = sorted(clients, key=lambda each: clients[each].requests or 0, reverse=True)
        return [*dict.fromkeys([*measured, *others])]

    def described(self, session: int) -> dict[str, Any]:
        """Return a session's user and rates; None for what is hidden or not measured."""
        if row := self._rows.get(session):
            user = None if row.user == NO_LOGIN else row.user
            return {"user": user, "reads": row.reads, "writes": row.writes}
        return {"user": self._user(session), "reads": None, "writes": None}

    def _user(self, session: int) -> str | None:
        replica = self._replica
        if connection := replica.clients.activity.connections.get(session):
            user = user_of(connection.identities)
        else:
            user = user_of(in_force(replica.machine.session_table.logins(session)))
        is_shown = self._viewer is not None and replica.surveys.shows(self._viewer.rights, user)
        return user if is_shown and user != NO_LOGIN else None

    def _load(self, session: int) -> Load:
        load = Load()
        load.add(self._rows[session])
        return load


def possessions(
    status: Status, reader: QueueReader, viewer: Viewer, loads: SessionLoads, busiest: Sequence[int]
) -> Generator[None, None, Possessions]:
    """Scan the ephemeral znodes of up to SESSIONS_MAX sessions, busiest first, and classify them.

    A znode is a contender for a lock, a contender's twin (a copy for kazoo or Curator), or neither.
    A viewer who is restricted by grants sees only the znodes that it may read, the sessions that
    own these znodes, and the sessions of its own user.
    """
    owned: dict[int, tuple[_FirstPaths, _FirstPaths, _FirstPaths]] = {}

    def is_queued(path: bytes) -> bool:
        parent, _, name = path.rpartition(b"/")
        if is_kazoos_permit(name):
            return semaphore_of(reader.store, parent or ROOT) is not None
        return name[-10:].isdigit() and contender(name) is not None

    def visit(session: int, paths: Sequence[bytes]) -> None:
        if viewer.is_confined:
            paths = [path for path in paths if viewer.may(path, TO_READ)]
            is_shown = paths or loads.described(session)["user"]
            if not is_shown or (session not in owned and len(owned) >= SESSIONS_MAX):
                return
        every, queued, others = owned.setdefault(
            session, (_FirstPaths(), _FirstPaths(), _FirstPaths())
        )
        places = {*filter(is_queued, paths)}
        every.add(paths)
        queued.add([*places])
        others.add([p for p in paths if p not in places and not is_twin(p.rpartition(b"/")[2])])

    is_complete = yield from scan(
        status,
        visit,
        SCANNED_MAX if viewer.is_confined else SESSIONS_MAX,
        of_reservations=False,
        first=busiest,
    )
    states = yield from _states(
        reader, {p for _, queued, _ in owned.values() for p in queued.paths}
    )
    return Possessions(_described(owned, states), is_complete)


def _described(
    owned: Mapping[int, tuple[_FirstPaths, _FirstPaths, _FirstPaths]],
    states: Mapping[bytes, dict[str, Any]],
) -> dict[int, dict[str, Any]]:
    described = {}
    for session, (every, queued, others) in owned.items():
        places = [states[path] for path in queued.paths if path in states]
        described[session] = {
            "count": every.count,
            "ephemerals": [*map(text_of, every.paths)],
            "place_count": queued.count - len(queued.paths) + len(places),
            "places": places,
            "other_count": others.count,
            "others": [*map(text_of, others.paths)],
        }
    return described


def _states(
    reader: QueueReader, wanted: set[bytes]
) -> Generator[None, None, dict[bytes, dict[str, Any]]]:
    """Say of these queued znodes to which queue each belongs, and whether it holds; None: unknown.

    A znode that is gone is left out. So is the lease that a waiter of Curator's semaphore creates.
    """
    by_parent: dict[bytes, list[bytes]] = {}
    for path in wanted:
        by_parent.setdefault(path.rpartition(b"/")[0] or ROOT, []).append(path)
    states = {}
    for parent, paths in by_parent.items():
        queue = yield from reader.read(parent)
        holds: dict[bytes, bool | None] = {}
        if queue.is_complete:
            holds |= {child_of(queue.waiters_at, each.name): False for each in queue.waiters}
            holds |= {child_of(queue.holders_at, each.znode.name): True for each in queue.holders}
        for path in paths:
            if path in holds or any(queue.unlisted):
                is_held = holds.get(path, None if queue.unlisted[0] else False)
                state = is_held if queue.is_complete else None
                states[path] = {"path": text_of(queue.path), "what": queue.what, "holds": state}
        yield
    return states


def sessions(
    status: Status,
    owned: Possessions,
    clients: Mapping[int, Whereabouts],
    timeout_ms: Callable[[int], int | None],
    loads: SessionLoads,
) -> dict[str, Any]:
    """Describe the busiest sessions."""
    counted = sum(each["count"] for each in owned.by_session.values())
    return {
        "count": status.session_count,
        "ephemerals": status.ephemeral_count,
        "watches": status.watches,
        "watched_paths": status.watched_paths,
        "watchers": status.watchers,
        "is_cut_off": not owned.is_complete and counted < status.ephemeral_count,
        "sessions": [
            {
                "id": in_hex(session),
                "timeout_ms": timeout_ms(session),
                **whereabouts(clients, session),
                **loads.described(session),
                **described,
            }
            for session, described in owned.by_session.items()
        ],
    }
