"""Sessions, and the internal writes, which a replica proposes in its own name.

An *attachment* numbers a session's connections. A *local* session is known to one replica only.
`Budget` limits the work of one log entry, so that no entry blocks a replica for long.

Rules for the end of a session

1. A session ends in one operation. After that it can neither write nor be resumed.
2. That operation deletes all its ephemeral znodes, if they are at most `Budget.session`.
3. Otherwise the session is *large*. The operation deletes nothing, and *announces* the session in
   the table ENDING. From then on, replicas hold back the requests that touch its znodes, and all
   news of its end: see `coord.core.replica.clients.session_endings`. The leader proposes one SWEEP
   write after another, each of which deletes `Budget.entry` znodes.
4. A write may have left its replica before the announcement arrived there. If it touches the znodes
   of a session that has lost a part of them, it first deletes all the rest. So a write sees all of
   a session's znodes, or none.
5. Once an entry has deleted `Budget.entry` znodes, its later operations delete none, except by rule
   4. A session that ends then is noted in ENDING, and its first SWEEP follows rule 2 or 3.
6. Before format level 10, rule 3 deletes `Budget.session` znodes instead of announcing, and rule 4
   does not apply. Before level 8, the end of a session deletes all its ephemeral znodes.
"""

import hmac
from enum import IntEnum
from functools import reduce
from typing import Final

from coord.base import jute
from coord.base.frozen import frozen
from coord.base.jute import Bytes, Int, Long
from coord.base.wire.errors import SessionExpired
from coord.base.wire.records import Id
from coord.core.operations.context import Context
from coord.core.operations.ephemeral_conflicts import write_touches
from coord.core.operations.nodes import remove
from coord.core.operations.request_fields import Fields
from coord.core.operations.slices import UNBOUNDED, work_of
from coord.core.state.access import grantee_of
from coord.core.state.genesis import (
    ACCESS_LEVEL,
    ATOMIC_SESSION_END_LEVEL,
    BOUNDED_ENTRIES_LEVEL,
    LASTING_TIMEOUTS_LEVEL,
    LOCAL_SESSIONS_LEVEL,
)
from coord.core.state.permissions import (
    ANONYMOUS,
    IDENTITIES_MAX,
    SUPER,
    IdList,
    identities_of,
    with_login,
)
from coord.core.state.sessions import BARRED, LOCAL_IDS, PASSWORD_SIZE, password_of, path_in
from coord.core.state.undeleted_ephemerals import Remains

ADDRESS: Final = "address"
"""A pseudo identity scheme, which carries the client's host:port in an ATTACH or UPGRADE write."""
HOST_BYTES_MAX: Final = 255
_SHED: Final = Id(ANONYMOUS, "")
_SHED_SUPER: Final = Id(ANONYMOUS, "super")
"""Markers among a session's recorded logins. The first says that the session has dropped its
certificate's identity. The second says that it has also logged in as a super user afterwards."""


class Internal(IntEnum):
    """The op codes of internal writes. A client may not send them."""

    ATTACH = -100
    EXPIRE = -101
    REAP = -102
    UPGRADE = -103
    SWEEP = -104
    COUNTED = -105
    LOG_IN = -106
    BAR = -107
    ELAPSE = -108


@frozen
class AttachRequest:
    """Begin a session (`session_id` 0) or resume one, as the client's handshake asks."""

    session_id: Long
    password: Bytes
    timeout_ms: Int


@frozen
class Attached:
    """Answers ATTACH."""

    session_id: Long
    attachment: Int
    """The number that the connection's writes must name."""
    timeout_ms: Int
    password: Bytes


@frozen
class ExpireRequest:
    """End a session whose client was silent, unless it has reconnected since."""

    session_id: Long
    attachment: Int


@frozen
class ReapRequest:
    """Delete a container or TTL node that is due, unless it changed after the leader saw it."""

    path: Bytes
    mzxid: Long
    pzxid: Long


@frozen
class UpgradeRequest:
    """Turn a local session into a replicated one, with the same id."""

    session_id: Long
    timeout_ms: Int


@frozen
class SessionRequest:
    """The body of the internal writes SWEEP, LOG_IN and BAR: the session that they apply to."""

    session_id: Long


@frozen
class CountedRequest:
    """Add the znodes and bytes that a quota's usage lacks, unless it was recreated since."""

    path: Bytes
    began_zxid: Long
    nodes: Long
    size: Long


@frozen
class ElapseRequest:
    """Advances the replicated clock by which reservations expire.

    The leader had applied the log up to `seen_zxid` when it measured `elapsed_ms`, the time since
    the previous ELAPSE.
    """

    seen_zxid: Long
    elapsed_ms: Long


def attach(context: Context, _needs: int, fields: Fields) -> bytes:
    """Begin or resume a session. Its older connections can no longer write."""
    session_id, shown, timeout_ms = fields
    sessions = context.sessions
    key = context.settings.password_key
    if session_id == 0:
        session_id = sessions.open(timeout_ms)
        attachment = 1
    else:
        # Check first: a wrong password must not cut the session's current connection.
        if not _is_password(key, session_id, shown):
            raise SessionExpired
        if session_id in LOCAL_IDS and session_id not in sessions.attachments:
            _bar(context, session_id, timeout_ms)
        _bar_if_stale(context, session_id)
        known = sessions.get(session_id)
        if known is not None and context.settings.format_level >= LASTING_TIMEOUTS_LEVEL:
            # The client may never get the answer, and would go on trusting the longer timeout.
            timeout_ms = max(timeout_ms, known.timeout_ms)
        attachment = sessions.resume(session_id, timeout_ms)
    _record_address(context, session_id)
    context.audience.session_attached(session_id, attachment)
    password = password_of(key, session_id)
    return jute.encode(Attached(session_id, attachment, timeout_ms, password))


def _record_address(context: Context, session_id: int) -> None:
    if context.settings.format_level >= ACCESS_LEVEL:
        # Bypass the cache of `identities_of`: every port differs, and would evict useful entries.
        for each in jute.decode_all(IdList, context.identities).ids or ():
            if each.scheme == ADDRESS:
                context.sessions.record(session_id, address=each.id)


def introduce(context: Context, _needs: int, fields: Fields) -> bytes:
    """Store the host name and pid that a client reports, unless its session is local."""
    if context.session_id in context.sessions.attachments:
        host = fields[0][:HOST_BYTES_MAX].decode(errors="replace")
        context.sessions.record(context.session_id, host=host, pid=fields[1])
    return b""


def verified_among(identities: tuple[Id, ...]) -> tuple[Id, ...]:
    """Return the verified identities, in the form that is stored as a session's logins."""
    verified = tuple(each for each in identities if each == SUPER or grantee_of(each))
    if any(each.scheme == ANONYMOUS for each in identities):
        return (*verified, _SHED_SUPER if SUPER in verified else _SHED)
    return verified


def in_force(logins: tuple[Id, ...]) -> tuple[Id, ...]:
    """Return a session's recorded logins, without a certificate that it has dropped since."""
    if not any(each.scheme == ANONYMOUS for each in logins):
        return logins
    kept = tuple(each for each in logins if each.scheme != "x509" and each != SUPER)
    return (*kept, SUPER) if _SHED_SUPER in logins else kept


def log_in(context: Context, _needs: int, fields: Fields) -> bytes:
    """Add the write's identities to a session's recorded logins."""
    session_id = fields[0]
    sessions = context.sessions
    if sessions.is_living(session_id):
        logins = reduce(with_login, identities_of(context.identities), sessions.logins(session_id))
        sessions.record(session_id, logins=logins[-IDENTITIES_MAX:])
        _bar_if_stale(context, session_id)
    return b""


def _bar_if_stale(context: Context, session_id: int) -> None:
    access = context.access
    if access.is_used and any(map(access.is_stale, context.sessions.logins(session_id))):
        bar(context, 0, [session_id])


def bar(context: Context, _needs: int, fields: Fields) -> bytes:
    """Block a session's writes and reconnects. Its ephemeral znodes stay until it expires."""
    session = context.sessions.get(fields[0])
    if session is not None and session.attachment != BARRED:
        _bar(context, fields[0], session.timeout_ms)
    return b""


def _is_password(key: bytes, session_id: int, shown: bytes) -> bool:
    """Check a session's password.

    A backup lacks the key that derives passwords. A restore therefore replays the log as if every
    plausible password had been right: else all writes of a client after its first reconnect would
    fail.
    """
    if not key:
        return len(shown) == PASSWORD_SIZE and any(shown)
    return hmac.compare_digest(password_of(key, session_id), shown)


def _bar(context: Context, session_id: int, timeout_ms: int) -> None:
    """Refuse further writes of a session whose client is about to hear that it expired.

    Writes from its old replica may still be in flight, and must fail.
    """
    if context.settings.format_level >= LOCAL_SESSIONS_LEVEL:
        context.sessions.bar(session_id, timeout_ms)
        context.audience.session_attached(session_id, BARRED)


def upgrade(context: Context, _needs: int, fields: Fields) -> bytes:
    """Turn a local session into a replicated one, with attachment 1."""
    session_id, timeout_ms = fields
    if session_id in context.sessions.attachments or session_id in context.sessions.ending:
        raise SessionExpired
    context.sessions.adopt(session_id, timeout_ms)
    _record_address(context, session_id)
    context.audience.session_attached(session_id, 1)
    return b""


def close_session(context: Context, _needs: int, _fields: Fields) -> bytes:
    """End the session that asks for it."""
    end(context, context.session_id)
    return b""


def expire(context: Context, _needs: int, fields: Fields) -> bytes:
    """End a silent session, unless it was attached again before this was applied."""
    session_id, attachment = fields
    if context.sessions.attachments.get(session_id) == attachment:
        end(context, session_id)
    return b""


def end(context: Context, session_id: int) -> None:
    """End a session, and delete its ephemeral znodes as far as the budget allows."""
    context.sessions.end(session_id)
    _sweep(context, session_id)
    context.audience.ended(session_id)


def sweep(context: Context, _needs: int, fields: Fields) -> bytes:
    """Delete the next ephemeral znodes of a session that has ended."""
    session_id = fields[0]
    if session_id in context.sessions.ending and context.deleted < context.budget.entry:
        _sweep(context, session_id)
    return b""


def finish_touched(context: Context, opcode: int, fields: Fields) -> None:
    """Before a write, delete the rest of each partly deleted session that it touches (rule 4)."""
    if context.settings.format_level < ATOMIC_SESSION_END_LEVEL:
        return
    partial = context.sessions.partial
    context.tree.write_deferred()
    if not write_touches(partial, opcode, fields):
        return
    for session_id, last in sorted(partial.sessions.items()):
        own = Remains(context.tree)
        own.put(session_id, last)
        if write_touches(own, opcode, fields):
            _delete(context, session_id, *_next_paths(context, session_id, UNBOUNDED.session))


def _sweep(context: Context, session_id: int) -> None:
    """Delete as many ephemeral znodes as the rules allow."""
    budget = context.budget
    level = context.settings.format_level
    is_large = session_id in context.sessions.large.sessions
    room = budget.entry if is_large else budget.session
    if context.deleted >= budget.entry:
        room = 0
    if level < BOUNDED_ENTRIES_LEVEL:
        room = UNBOUNDED.session
    paths, last = _next_paths(context, session_id, room)
    if last and not is_large and level >= ATOMIC_SESSION_END_LEVEL:
        context.sessions.announce(session_id)
    else:
        _delete(context, session_id, paths, last)


def _next_paths(context: Context, session_id: int, room: int) -> tuple[list[bytes], bytes | None]:
    """Return the next znodes to delete, and the key of the last one; None if no others remain."""
    last = context.sessions.ending.get(session_id, b"")
    paths: list[bytes] = []
    most = context.deleted + room
    for key, row in context.sessions.ephemerals_left(session_id):
        if context.deleted >= most:
            return paths, last
        path = path_in(row)
        last = key
        record = context.tree.store.get(path)
        if record is None:
            assert context.tree.store.may_be_stale(), path
            continue
        paths.append(path)
        context.deleted += work_of(len(path) + len(record))
    return paths, None


def _delete(context: Context, session_id: int, paths: list[bytes], last: bytes | None) -> None:
    is_last_of_several = last is None and session_id in context.sessions.ending
    context.sessions.swept(session_id, last)
    for path in sorted(paths):
        remove(context, path)
    context.tree.write_deferred()
    if is_last_of_several:
        context.audience.swept(session_id)
