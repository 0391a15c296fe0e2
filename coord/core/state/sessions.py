"""The replicated sessions, with their timeouts and attachments.

A session's attachment starts at 1 and rises each time a client resumes the session. Every write
names its attachment, so writes from an older connection are refused.

A *barred* session can neither write nor be resumed, and keeps its ephemeral znodes until it
expires. A session is barred when it loses a right. So is a *local* session, which only one replica
knows, if its client tries to resume it at another.
"""

import hmac
from collections.abc import Iterator
from itertools import islice
from struct import Struct
from typing import Any, Final

import attrs

from coord.base import jute
from coord.base.frozen import frozen
from coord.base.wire.errors import SessionExpired
from coord.base.wire.records import Id
from coord.core.state import rows
from coord.core.state.access_rows import Whereabouts
from coord.core.state.paths import child_of
from coord.core.state.store import Listing, Store, Table
from coord.core.state.tree import DataTree
from coord.core.state.undeleted_ephemerals import Remains

PASSWORD_SIZE: Final = 16
LOCAL_IDS: Final = range(1 << 61, 1 << 62)
"""The ids of sessions that began as local ones: see `coord.core.replica.clients.local_sessions`."""
OWNERS_AT_ONCE: Final = 500
_PAGE_ROWS: Final = 100
BARRED: Final = (1 << 31) - 1
"""The attachment of a barred session."""

_VALUE: Final = Struct(">Ii")


@frozen
class SessionRecord:
    """One row of SESSIONS."""

    attachment: int
    timeout_ms: int


def password_of(password_key: bytes, session_id: int) -> bytes:
    """Return the password that resumes a session."""
    return hmac.digest(password_key, rows.number_key(session_id), "sha256")[:PASSWORD_SIZE]


def reserved_owners(store: Store) -> Iterator[int]:
    """Yield each reservation's ephemeralOwner id. The store may change during the iteration."""
    least = b""
    while some := list(islice(store.rows(Table.RESERVATIONS, b"", least), OWNERS_AT_ONCE)):
        for key, _value in some:
            yield rows.number_in(key)
        least = some[-1][0] + b"\0"


def path_in(row: bytes) -> bytes:
    """Return the path in a row of EPHEMERALS, which stands behind the checksum."""
    return row[4:]


class SessionTable:
    """The table SESSIONS, with a copy in memory because every write checks it.

    The limits on connections bound the number of sessions, and so the size of the copy.
    """

    def __init__(self, tree: DataTree) -> None:
        self._tree = tree
        self.attachments: dict[int, int] = {}
        self._timeouts_ms: dict[int, int] = {}
        self._barred: set[int] = set()
        self._whereabouts: dict[int, bytes] = {}
        for key, value in tree.store.rows(Table.SESSIONS):
            session_id = rows.number_in(key)
            attachment, self._timeouts_ms[session_id] = _VALUE.unpack_from(value, 4)
            if rest := value[4 + _VALUE.size :]:
                self._whereabouts[session_id] = rest
            self.attachments[session_id] = attachment
            if attachment == BARRED:
                self._barred.add(session_id)
        self.ending: dict[int, bytes] = {
            rows.number_in(key): value[4:] for key, value in tree.store.rows(Table.ENDING)
        }
        """A copy of the table ENDING: ended session -> key of its last deleted ephemeral znode.
        Before the first deletion that is empty, or the session's id if the session is *announced*
        as large. The session that has waited longest for more deletions comes first."""
        self.large = Remains(tree)
        """The ended sessions that are announced, or have lost a part of their znodes."""
        self.partial = Remains(tree)
        """Those among them that have lost a part."""
        for session_id, last in self.ending.items():
            self._note_remains(session_id, last)

    @property
    def living_count(self) -> int:
        """The number of sessions that are not barred."""
        return len(self.attachments) - len(self._barred)

    def living(self) -> Iterator[int]:
        """Yield the ids of the sessions that are not barred."""
        return (session_id for session_id in self.attachments if session_id not in self._barred)

    def get(self, session_id: int) -> SessionRecord | None:
        """Return a session, or None if it is closed, expired or unknown."""
        attachment = self.attachments.get(session_id)
        if attachment is None:
            return None
        return SessionRecord(attachment, self._timeouts_ms[session_id])

    def is_living(self, session_id: int) -> bool:
        """Return whether a session exists and may still write and be resumed."""
        return self.attachments.get(session_id, BARRED) != BARRED

    def whereabouts(self, session_id: int) -> Whereabouts | None:
        """Return the recorded address, host, pid and logins of a session, or None."""
        encoded = self._whereabouts.get(session_id)
        return None if encoded is None else jute.decode_all(Whereabouts, encoded)

    def logins(self, session_id: int) -> tuple[Id, ...]:
        """Return the identities that a session has recorded."""
        known = self.whereabouts(session_id)
        return () if known is None else known.logins

    def record(self, session_id: int, **changes: Any) -> None:
        """Change fields of a session's `Whereabouts`."""
        changed = attrs.evolve(self.whereabouts(session_id) or Whereabouts(), **changes)
        self._whereabouts[session_id] = jute.encode(changed)
        self._put(session_id, self.attachments[session_id], self._timeouts_ms[session_id])

    def open(self, timeout_ms: int) -> int:
        """Create a session and return its id."""
        self._tree.last_session += 1
        self.adopt(self._tree.last_session, timeout_ms)
        return self._tree.last_session

    def adopt(self, session_id: int, timeout_ms: int) -> None:
        """Add a session that already has an id."""
        self._put(session_id, 1, timeout_ms)

    def bar(self, session_id: int, timeout_ms: int) -> None:
        """Refuse further writes and handshakes of a session, until it expires."""
        self._barred.add(session_id)
        self._put(session_id, BARRED, timeout_ms)

    def resume(self, session_id: int, timeout_ms: int) -> int:
        """Return the session's next attachment; raises SessionExpired."""
        attachment = self.attachments.get(session_id)
        if attachment is None or attachment == BARRED:
            raise SessionExpired
        self._put(session_id, attachment + 1, timeout_ms)
        return attachment + 1

    def end(self, session_id: int) -> None:
        """Remove a session. The caller deletes its ephemeral znodes."""
        del self.attachments[session_id]
        del self._timeouts_ms[session_id]
        self._barred.discard(session_id)
        self._whereabouts.pop(session_id, None)
        self._tree.delete_row(Table.SESSIONS, rows.number_key(session_id))

    def ephemerals_left(self, session_id: int) -> Iterator[tuple[bytes, bytes]]:
        """Yield a session's remaining rows of EPHEMERALS, in the same order on all replicas."""
        least = self.ending.get(session_id, b"")
        return self._tree.store.rows(Table.EPHEMERALS, rows.number_key(session_id), least)

    def ephemerals_near(self, session_id: int, parent: bytes) -> Iterator[bytes]:
        """Yield a session's ephemeral children of a znode; with hashed keys, all its ephemerals.

        The tree may change between steps: the iterator holds no cursor of the store.
        """
        prefix = rows.siblings_prefix(rows.listed_key(session_id, child_of(parent, b"")))
        if self._tree.may_have_hashed_keys(session_id):
            prefix = rows.number_key(session_id)
        least = b""
        while page := self._page_of_ephemerals(prefix, least):
            least = page[-1][0] + b"\0"
            for _, row in page:
                yield path_in(row)

    def _page_of_ephemerals(self, prefix: bytes, least: bytes) -> list[tuple[bytes, bytes]]:
        return list(islice(self._tree.store.rows(Table.EPHEMERALS, prefix, least), _PAGE_ROWS))

    def swept(self, session_id: int, last: bytes | None) -> None:
        """Record that a session's ephemeral znodes are deleted up to the key `last`; None: all."""
        was_ending = self.ending.pop(session_id, None) is not None
        if last is not None:
            self.ending[session_id] = last
            self._tree.put_row(Table.ENDING, rows.number_key(session_id), last)
        elif was_ending:
            self._tree.delete_row(Table.ENDING, rows.number_key(session_id))
        if last or was_ending:
            self._note_remains(session_id, last)

    def announce(self, session_id: int) -> None:
        """Record that an ended session is large, before any of its znodes is deleted."""
        self.swept(session_id, rows.number_key(session_id))

    def _note_remains(self, session_id: int, last: bytes | None) -> None:
        self.large.put(session_id, last or None)
        is_partial = last and last != rows.number_key(session_id)
        self.partial.put(session_id, last if is_partial else None)

    def ephemeral_listing(self, session_id: int) -> Listing:
        """List a session's rows of EPHEMERALS, which `path_in` decodes."""
        return self._tree.store.row_listing(Table.EPHEMERALS, rows.number_key(session_id))

    def _put(self, session_id: int, attachment: int, timeout_ms: int) -> None:
        self.attachments[session_id] = attachment
        self._timeouts_ms[session_id] = timeout_ms
        key = rows.number_key(session_id)
        value = _VALUE.pack(attachment, timeout_ms) + self._whereabouts.get(session_id, b"")
        self._tree.put_row(Table.SESSIONS, key, value)
