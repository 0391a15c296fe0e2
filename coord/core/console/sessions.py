"""The console's view of sessions: where each is connected, and what it holds and owns."""

from collections.abc import Callable, Generator, Sequence
from contextlib import closing
from typing import Any, Final

from coord.core.console.answers import Steps, in_hex
from coord.core.console.clients import SESSIONS_AT_ONCE, ClientFacts, ClientTexts
from coord.core.console.labels import LABELS_AT_ONCE, SearchIndex, searchable
from coord.core.console.lock_counts import QueueReader
from coord.core.console.paging import ROWS_ALONE, Pager, Query, descending, inner_size
from coord.core.console.possessions import Possessions, owners, possessions
from coord.core.console.scans import ReusedScan
from coord.core.console.search import PathFilter
from coord.core.console.tree import VisibleTree
from coord.core.operations.queries import next_slice
from coord.core.replica.clients.load_sample import NO_LOGIN, Load
from coord.core.replica.replica import Replica
from coord.core.state.sessions import path_in

_TRIED_ZNODES: Final = 100
_ID_DIGITS: Final = 16
_IDLE: Final = descending(0)


class SessionView:
    """Builds the answer for one visitor.

    A visitor who is restricted by grants sees only the znodes that it may read, the sessions that
    own these znodes, and the sessions of its own user.
    """

    def __init__(
        self,
        replica: Replica,
        tree: VisibleTree,
        clients: ClientFacts,
        index: Callable[[], Generator[None, None, SearchIndex]],
        *,
        is_admitted: bool,
    ) -> None:
        """Without `is_admitted`, the visitor lacks a required login, and sees no user or figure."""
        assert tree.visitor is not None
        self._replica = replica
        self._table = replica.machine.session_table
        self._tree = tree
        self._visitor = tree.visitor
        self._clients = clients
        self._index = index
        self._is_admitted = is_admitted
        self._rates = self._replica.surveys.sessions(self._visitor.rights) if is_admitted else {}

    def sessions(self, query: Query, reader: QueueReader, scans: ReusedScan[Any]) -> Steps:
        """Describe a page of the sessions that match `id` or `text`; see `order` in `_key`."""
        machine, watches = self._replica.machine, self._replica.clients.watches
        pager = Pager(query, ROWS_ALONE)
        is_complete = yield from self._select(query, pager, scans)
        listed = [_id_in(key) for key in pager.keys]
        steps = possessions(self._replica, reader, self._visitor, listed, query, inner_size(pager))
        asked = self._visitor.cache_key, frozenset(listed), frozenset(query.items())
        owned: Possessions = yield from scans.result(steps, asked)
        described = []
        for session in listed:
            described.append(self._session(session) | owned.by_session[session])
            yield
        return {
            "count": machine.session_count,
            "ephemerals": machine.ephemeral_count,
            "watches": watches.count,
            "watched_paths": watches.path_count,
            "watchers": watches.watcher_count,
            "is_cut_off": not (is_complete and owned.is_complete),
            "has_load": bool(self._rates),
            "sessions": described,
            "page": pager.described(),
        }

    def _select(
        self, query: Query, pager: Pager, scans: ReusedScan[Any]
    ) -> Generator[None, None, bool]:
        """Give the pager the matching sessions. Return False if a scan was cut off."""
        every = self._candidates(query.get("id", ""))
        text = searchable(query.get("text", ""))
        is_complete = True
        if self._visitor.is_confined:
            owning, is_complete = yield from self._owners("", scans)
            every = yield from _filtered(every, lambda e: e in owning or self._shows_user(e))
        if text:
            found: set[int] = set()
            if "/" in text:
                found, is_complete = yield from self._owners(query["text"], scans)
            if not text.startswith("/"):
                found = found | (yield from self._mentioning(every, text))
            every = [each for each in every if each in found]
        is_by_id = query.get("order") == "id"
        yield from pager.fill(self._key(each, is_by_id=is_by_id) for each in every)
        return is_complete

    def _owners(
        self, path: str, scans: ReusedScan[Any]
    ) -> Generator[None, None, tuple[set[int], bool]]:
        wanted = PathFilter(path)
        steps = owners(self._replica, self._visitor, wanted)
        return scans.result(steps, (self._visitor.cache_key, wanted.text))

    def _candidates(self, wanted_id: str) -> Sequence[int]:
        every = self._clients.sessions()
        if not wanted_id:
            return [*every]
        try:
            return [*every & {_signed(int(wanted_id, 16))}]
        except ValueError:
            return []

    def _key(self, session: int, *, is_by_id: bool) -> bytes:
        """Order by present load and then by id, or with `order=id` by id alone."""
        rank = _IDLE
        if not is_by_id and (row := self._rates.get(session)):
            load = Load()
            load.add(row)
            rank = descending(load.rank()[0])
        return b"%b%0*x" % (rank, _ID_DIGITS, session % (1 << 64))

    def _mentioning(self, sessions: Sequence[int], text: str) -> Generator[None, None, set[int]]:
        """Return the sessions of whose client or labels the visitor sees this text."""
        roster, labels = yield from self._index()

        def mentions(session: int) -> bool:
            return self._mentions(
                session, roster.get(session) or self._clients.texts(session), text
            )

        found = {*(yield from _filtered(sessions, mentions))}
        for count, each in enumerate(labels if self._is_admitted else (), 1):
            if text in each.text and each.session not in found and each.is_visible(self._tree):
                found.add(each.session)
            if count % LABELS_AT_ONCE == 0:
                yield
        return found

    def _mentions(self, session: int, texts: ClientTexts, text: str) -> bool:
        row = self._rates.get(session)
        login = row.user if row else texts.login
        user = f"{login.lower()} from " if login != NO_LOGIN and self._shows_login(login) else ""
        if text in user + texts.public:
            return True
        return text in user + texts.private and self._shows_process(session)

    def _session(self, session: int) -> dict[str, Any]:
        record = self._table.get(session)
        rates = self._rates.get(session)
        login = self._login(session)
        shows_user = self._shows_login(login)
        return {
            "id": in_hex(session),
            "timeout_ms": record and record.timeout_ms,
            **self._clients.connection(session),
            **(self._clients.process(session) if self._shows_process(session) else {}),
            "user": login if shows_user and login != NO_LOGIN else None,
            "requests": self._clients.whereabouts(session).requests if shows_user else None,
            "reads": rates and rates.reads,
            "writes": rates and rates.writes,
        }

    def _login(self, session: int) -> str:
        row = self._rates.get(session)
        return row.user if row else self._clients.login(session)

    def _shows_user(self, session: int) -> bool:
        return self._shows_login(self._login(session))

    def _shows_login(self, login: str) -> bool:
        """Whether the visitor may see a user's name and figures, by the rule of `coord top`."""
        return self._is_admitted and self._replica.surveys.shows(self._visitor.rights, login)

    def _shows_process(self, session: int) -> bool:
        """Whether the visitor may see a host and pid. As for a client, ACLs can hide them."""
        if not self._is_admitted:
            return False
        with closing(self._table.ephemeral_listing(session)) as listing:
            paths = [*map(path_in, next_slice(listing, _TRIED_ZNODES))]
        if self._login(session) in self._visitor.rights.grantees:
            return True
        return any(map(self._tree.readable, paths)) if paths else self._shows_user(session)


def _filtered(
    sessions: Sequence[int], is_wanted: Callable[[int], bool]
) -> Generator[None, None, list[int]]:
    kept: list[int] = []
    for start in range(0, len(sessions), SESSIONS_AT_ONCE):
        kept += filter(is_wanted, sessions[start : start + SESSIONS_AT_ONCE])
        yield
    return kept


def _id_in(key: bytes) -> int:
    return _signed(int(key[-_ID_DIGITS:], 16))


def _signed(number: int) -> int:
    return number - (1 << 64) if number >> 63 == 1 else number
