"""The replicated sessions: who they are, how long they live, where they are attached.

A session's *attachment* counts how often it was attached, new or resumed. Every write names the
attachment it was made under, so a connection that was overtaken by a newer one can do no more.
"""

import hmac
from collections.abc import Iterator
from struct import Struct
from typing import Final

from coord.frozen import frozen
from coord.state import rows
from coord.state.record import CHECKSUM
from coord.state.store import Listing, Table
from coord.state.tree import DataTree
from coord.wire.errors import SessionExpired

PASSWORD_SIZE: Final = 16
LOCAL_IDS: Final = range(1 << 61, 1 << 62)
"""Of sessions that one replica knows alone, or did at first: see `coord.replica.local_sessions`."""
BARRED: Final = (1 << 31) - 1
"""An attachment that no connection has: the session is over, and nothing is written under it."""

_SESSION_ID: Final = Struct(">q")
_VALUE: Final = Struct(">Ii")
"""attachment, timeout_ms"""


@frozen
class SessionRecord:
    """What is known of a session that lives."""

    attachment: int
    """How often it was attached, from 1."""
    timeout_ms: int
    """How long it outlives the last sign of its client; negotiated."""


def password_of(password_key: bytes, session_id: int) -> bytes:
    """Return what resumes a session; only who has the key can tell."""
    return hmac.digest(password_key, _SESSION_ID.pack(session_id), "sha256")[:PASSWORD_SIZE]


def path_in(row: bytes) -> bytes:
    """Return the path in a row of EPHEMERALS, which stands behind the checksum."""
    return row[CHECKSUM.size :]


class SessionTable:
    """The table SESSIONS, and a copy of it in memory: every write looks into it.

    The copy is bounded as the sessions are: by the connections that the replicas admit.
    """

    def __init__(self, tree: DataTree) -> None:
        self._tree = tree
        self.attachments: dict[int, int] = {}
        """Session id -> current attachment."""
        self._timeouts_ms: dict[int, int] = {}
        self._barred: set[int] = set()
        for key, value in tree.store.rows(Table.SESSIONS):
            session_id = rows.session_id_of(key)
            attachment, self._timeouts_ms[session_id] = _VALUE.unpack(value[4:])
            self.attachments[session_id] = attachment
            if attachment == BARRED:
                self._barred.add(session_id)
        self.ending: dict[int, bytes] = {
            rows.session_id_of(key): value[4:] for key, value in tree.store.rows(Table.ENDING)
        }
        """A copy of the table ENDING. The session that has waited longest comes first."""

    def __len__(self) -> int:
        return len(self.attachments)

    def __iter__(self) -> Iterator[int]:
        return iter(self.attachments)

    @property
    def living_count(self) -> int:
        """Number of those that are not barred."""
        return len(self.attachments) - len(self._barred)

    def living(self) -> Iterator[int]:
        """Go through the ids of those that are not barred."""
        return (session_id for session_id in self.attachments if session_id not in self._barred)

    def get(self, session_id: int) -> SessionRecord | None:
        """Return a session, or None when it is closed, expired or never was."""
        attachment = self.attachments.get(session_id)
        if attachment is None:
            return None
        return SessionRecord(attachment, self._timeouts_ms[session_id])

    def open(self, timeout_ms: int) -> int:
        """Begin a session, attached for the first time; return its id."""
        self._tree.last_session += 1
        session_id = self._tree.last_session
        self._put(session_id, 1, timeout_ms)
        return session_id

    def adopt(self, session_id: int, timeout_ms: int) -> None:
        """Take in a session that began elsewhere, with its id."""
        self._put(session_id, 1, timeout_ms)

    def bar(self, session_id: int, timeout_ms: int) -> None:
        """Refuse what is still written under a session that one replica knew, until it expires."""
        self._barred.add(session_id)
        self._put(session_id, BARRED, timeout_ms)

    def resume(self, session_id: int, timeout_ms: int) -> int:
        """Attach a session once more; return the attachment. Raises SessionExpired."""
        attachment = self.attachments.get(session_id)
        if attachment is None or attachment == BARRED:
            raise SessionExpired
        self._put(session_id, attachment + 1, timeout_ms)
        return attachment + 1

    def end(self, session_id: int) -> None:
        """Forget a session that lives; its ephemeral nodes stay."""
        del self.attachments[session_id]
        del self._timeouts_ms[session_id]
        self._barred.discard(session_id)
        self._tree.delete_row(Table.SESSIONS, rows.session_key(session_id))

    def ephemerals_left(self, session_id: int) -> Iterator[tuple[bytes, bytes]]:
        """Go through the rows of a session's ephemeral nodes, in the same order at all replicas."""
        least = self.ending.get(session_id, b"")
        return self._tree.store.rows(Table.EPHEMERALS, rows.session_key(session_id), least)

    def swept(self, session_id: int, last: bytes | None) -> None:
        """The ephemeral nodes of a session are deleted up to this key; None: all of them."""
        was_ending = self.ending.pop(session_id, None) is not None
        if last is not None:
            self.ending[session_id] = last
            self._tree.put_row(Table.ENDING, rows.session_key(session_id), last)
        elif was_ending:
            self._tree.delete_row(Table.ENDING, rows.session_key(session_id))

    def ephemeral_listing(self, session_id: int) -> Listing:
        """Return the rows of a session's ephemeral nodes, which `path_in` reads, over time."""
        return self._tree.store.row_listing(Table.EPHEMERALS, rows.session_key(session_id))

    def _put(self, session_id: int, attachment: int, timeout_ms: int) -> None:
        self.attachments[session_id] = attachment
        self._timeouts_ms[session_id] = timeout_ms
        key = rows.session_key(session_id)
        self._tree.put_row(Table.SESSIONS, key, _VALUE.pack(attachment, timeout_ms))
