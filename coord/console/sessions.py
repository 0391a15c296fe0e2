"""The console's view of sessions: where each is connected, and what it holds and owns."""

from collections.abc import Generator, Mapping, Sequence
from contextlib import closing
from typing import Any, Final, NamedTuple

from coord.console.answers import Steps, in_hex
from coord.console.lock_counts import QueueReader
from coord.console.paging import ROWS_ALONE, Pager, Query, descending, inner_size
from coord.console.possessions import Possessions, owners, possessions
from coord.console.scans import ReusedScan
from coord.console.search import PathFilter
from coord.console.tree import VisibleTree
from coord.operations.queries import next_slice
from coord.operations.sessions import in_force
from coord.replica.clients.load_sample import NO_LOGIN, Load, user_of
from coord.state.sessions import LOCAL_IDS, SessionTable, path_in
from coord.status.status import Status

SESSIONS_AT_ONCE: Final = 50
_TRIED_ZNODES: Final = 100
_ID_DIGITS: Final = 16


class Whereabouts(NamedTuple):
    """A session's connection."""

    replica: int | None
    client: str
    requests: int | None


_UNCONNECTED: Final = Whereabouts(None, "", None)


def connection_of(clients: Mapping[int, Whereabouts], session: int) -> dict[str, Any]:
    """Describe a session's connection; the fields are empty if no replica reports one."""
    replica, client, _requests = clients.get(session, _UNCONNECTED)
    return {"replica": replica, "client": client}


def process_of(table: SessionTable, session: int) -> dict[str, str]:
    """Return a session's last address, and the host name and pid reported by its client."""
    if (known := table.whereabouts(session)) is None:
        return {}
    return {"address": known.address, "host": known.host, "pid": str(known.pid or "")}


class SessionView:
    """Builds the answer for one visitor.

    A visitor who is restricted by grants sees only the znodes that it may read, the sessions that
    own these znodes, and the sessions of its own user.
    """

    def __init__(
        self,
        status: Status,
        tree: VisibleTree,
        clients: Mapping[int, Whereabouts],
        *,
        is_admitted: bool,
    ) -> None:
        """Without `is_admitted`, the visitor lacks a required login, and sees no user or figure."""
        assert tree.visitor is not None
        self._status = status
        self._replica = status.replica
        self._table = status.replica.machine.session_table
        self._tree = tree
        self._visitor = tree.visitor
        self._clients = clients
        self._is_admitted = is_admitted
        self._rates = self._replica.surveys.sessions(self._visitor.rights) if is_admitted else {}

    def sessions(self, query: Query, reader: QueueReader, scans: ReusedScan[Any]) -> Steps:
        """Describe a page of the sessions that match `id` or `text`; see `order` in `_key`."""
        status = self._status
        pager = Pager(query, ROWS_ALONE)
        is_complete = yield from self._select(query, pager, scans)
        listed = [_id_in(key) for key in pager.keys]
        steps = possessions(status, reader, self._visitor, listed, query, inner_size(pager))
        asked = self._visitor.cache_key, frozenset(listed), frozenset(query.items())
        owned: Possessions = yield from scans.result(steps, asked)
        described = []
        for session in listed:
            described.append(self._session(session) | owned.by_session[session])
            yield
        return {
            "count": status.session_count,
            "ephemerals": status.ephemeral_count,
            "watches": status.watches,
            "watched_paths": status.watched_paths,
            "watchers": status.watchers,
            "is_cut_off": not (is_complete and owned.is_complete),
            "sessions": described,
            "page": pager.described(),
        }

    def _select(
        self, query: Query, pager: Pager, scans: ReusedScan[Any]
    ) -> Generator[None, None, bool]:
        """Give the pager the matching sessions. Return False if a scan was cut off."""
        visitor = self._visitor
        text = query.get("text", "").strip().lower()
        is_by_path = "/" in text
        owning: set[int] = set()
        is_complete = True
        if is_by_path or visitor.is_confined:
            steps = owners(self._status, visitor, PathFilter(text if is_by_path else ""))
            owning, is_complete = yield from scans.result(steps, (visitor.cache_key, text))

        def matches(session: int) -> bool:
            if is_by_path:
                return session in owning
            if visitor.is_confined and session not in owning and not self._shows_user(session):
                return False
            return not text or self._mentions(session, text)

        every = self._candidates(query.get("id", ""))
        is_by_id = query.get("order") == "id"
        for start in range(0, len(every), SESSIONS_AT_ONCE):
            some = filter(matches, every[start : start + SESSIONS_AT_ONCE])
            pager.add(self._key(each, is_by_id=is_by_id) for each in some)
            yield
        return is_complete

    def _candidates(self, wanted_id: str) -> Sequence[int]:
        local = (each for each in self._clients if each in LOCAL_IDS)  # they are in no table
        every = {*self._table.living(), *local}
        if not wanted_id:
            return [*every]
        try:
            return [*every & {_signed(int(wanted_id, 16))}]
        except ValueError:
            return []

    def _key(self, session: int, *, is_by_id: bool) -> bytes:
        """Order by present load and then by id, or with `order=id` by id alone."""
        load = Load()
        if not is_by_id and (row := self._rates.get(session)):
            load.add(row)
        return b"%b%0*x" % (descending(load.rank()[0]), _ID_DIGITS, session % (1 << 64))

    def _mentions(self, session: int, text: str) -> bool:
        """Whether a text occurs in something that the visitor sees of a session."""
        client = self._clients.get(session, _UNCONNECTED).client
        if text in in_hex(session) or text in client or text in (self._user(session) or "").lower():
            return True
        process = process_of(self._table, session)
        names = (*process.values(), f"{process.get('host', '')}:{process.get('pid', '')}")
        return any(text in each.lower() for each in names) and self._shows_process(session)

    def _session(self, session: int) -> dict[str, Any]:
        record = self._table.get(session)
        rates = self._rates.get(session)
        requests = self._clients.get(session, _UNCONNECTED).requests
        return {
            "id": in_hex(session),
            "timeout_ms": record and record.timeout_ms,
            **connection_of(self._clients, session),
            **(process_of(self._table, session) if self._shows_process(session) else {}),
            "user": self._user(session),
            "requests": requests if self._shows_user(session) else None,
            "reads": rates and rates.reads,
            "writes": rates and rates.writes,
        }

    def _login(self, session: int) -> str:
        if row := self._rates.get(session):
            return row.user
        if connection := self._replica.clients.activity.connections.get(session):
            return user_of(connection.identities)
        return user_of(in_force(self._table.logins(session)))

    def _user(self, session: int) -> str | None:
        user = self._login(session)
        return user if user != NO_LOGIN and self._shows_user(session) else None

    def _shows_user(self, session: int) -> bool:
        """Whether the visitor may see a session's user and figures, by the rule of `coord top`."""
        surveys = self._replica.surveys
        return self._is_admitted and surveys.shows(self._visitor.rights, self._login(session))

    def _shows_process(self, session: int) -> bool:
        """Whether the visitor may see a host and pid. As for a client, ACLs can hide them."""
        if not self._is_admitted:
            return False
        with closing(self._table.ephemeral_listing(session)) as listing:
            paths = [*map(path_in, next_slice(listing, _TRIED_ZNODES))]
        if self._login(session) in self._visitor.rights.grantees:
            return True
        return any(map(self._tree.readable, paths)) if paths else self._shows_user(session)


def _id_in(key: bytes) -> int:
    return _signed(int(key[-_ID_DIGITS:], 16))


def _signed(number: int) -> int:
    return number - (1 << 64) if number >> 63 == 1 else number
