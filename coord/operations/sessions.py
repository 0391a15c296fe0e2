"""Sessions, and the writes that no client sends: a replica proposes them in its own name.

Rules for the end of a session

1. A session ends in one operation: from then on it cannot write, and nobody can resume it.
2. That operation deletes its ephemeral nodes, if they are at most `Budget.session`.
3. Of more, it deletes so many. The session stands in the table ENDING, and the leader proposes one
   SWEEP after the other until all are gone. Each deletes `Budget.entry` of them.
4. Once an entry has deleted `Budget.entry`, its further operations delete none. A session that ends
   then has all of rule 2 done by its first SWEEP.
5. The reply to closeSession waits for the last ephemeral node: see `Audience.swept`.
6. By the rules before format level 8, the end of a session deletes all.
"""

import hmac
from enum import IntEnum
from typing import Any

from coord import jute
from coord.frozen import frozen
from coord.jute import Bytes, Int, Long
from coord.operations.context import Context
from coord.operations.layout import Fields
from coord.operations.nodes import remove
from coord.operations.slices import work_of
from coord.state.genesis import EIGHTH_RULES, SEVENTH_RULES
from coord.state.sessions import BARRED, LOCAL_IDS, PASSWORD_SIZE, password_of, path_in
from coord.wire.errors import SessionExpired


class Internal(IntEnum):
    """Their op codes, beyond ZooKeeper's; refused when a client sends one."""

    ATTACH = -100
    EXPIRE = -101
    REAP = -102
    UPGRADE = -103
    SWEEP = -104
    COUNTED = -105


@frozen
class AttachRequest:
    """Begin a session, or take one over: the client's greeting, checked and negotiated."""

    session_id: Long
    """The session to resume; 0 for a new one."""
    password: Bytes
    """What the client showed for it; of no effect for a new one."""
    timeout_ms: Int
    """The session timeout, as negotiated."""


@frozen
class Attached:
    """Answers ATTACH: what the ConnectResponse says, and what the session's writes must name."""

    session_id: Long
    """The session."""
    attachment: Int
    """How often it was attached, this time included."""
    timeout_ms: Int
    """The session timeout."""
    password: Bytes
    """What resumes the session: 16 bytes."""


@frozen
class ExpireRequest:
    """End a session that was silent; of no effect when it was attached again meanwhile."""

    session_id: Long
    """The session."""
    attachment: Int
    """The attachment that was silent."""


@frozen
class ReapRequest:
    """Delete a container or TTL node that outlived its use; of no effect when it changed."""

    path: Bytes
    """Its path."""
    mzxid: Long
    """The last change of its data that was seen."""
    pzxid: Long
    """The last change of its children that was seen."""


@frozen
class UpgradeRequest:
    """Make a session of one replica alone one of the ensemble."""

    session_id: Long
    """Its id, which it keeps."""
    timeout_ms: Int
    """The session timeout."""


@frozen
class SweepRequest:
    """Delete more ephemeral nodes of a session that has ended; of no effect when none is left."""

    session_id: Long
    """The session."""


@frozen
class CountedRequest:
    """Add to a quota what was there before it; of no effect when it has begun anew meanwhile."""

    path: Bytes
    """The path that it limits."""
    began_zxid: Long
    """When it began."""
    nodes: Long
    """The znodes that it does not know of."""
    size: Long
    """The bytes that it does not know of."""


REQUESTS: dict[Internal, type[Any]] = {
    Internal.ATTACH: AttachRequest,
    Internal.EXPIRE: ExpireRequest,
    Internal.REAP: ReapRequest,
    Internal.UPGRADE: UpgradeRequest,
    Internal.SWEEP: SweepRequest,
    Internal.COUNTED: CountedRequest,
}
"""The request of each."""


def attach(context: Context, _needs: int, fields: Fields) -> bytes:
    """Begin a session, or take one over: the older connections of it can do no more."""
    session_id, shown, timeout_ms = fields
    sessions, key = context.sessions, context.settings.password_key
    if session_id == 0:
        session_id, attachment = sessions.open(timeout_ms), 1
    else:
        # Checked before anything is done: a wrong password must not cut the living connection.
        if not _is_password(key, session_id, shown):
            raise SessionExpired
        if session_id in LOCAL_IDS and session_id not in sessions.attachments:
            _bar(context, session_id, timeout_ms)
        attachment = sessions.resume(session_id, timeout_ms)
    context.audience.session_attached(session_id, attachment)
    password = password_of(key, session_id)
    return jute.encode(Attached(session_id, attachment, timeout_ms, password))


def _is_password(key: bytes, session_id: int, shown: bytes) -> bool:
    """Check a session's password.

    A backup lacks the key. Its log is replayed as if every plausible password had been right: else
    all writes of a client after its first reconnect would fail.
    """
    if not key:
        return len(shown) == PASSWORD_SIZE and any(shown)
    return hmac.compare_digest(password_of(key, session_id), shown)


def _bar(context: Context, session_id: int, timeout_ms: int) -> None:
    """Its client is about to hear that it is over: what it wrote at its own replica is too late."""
    if context.settings.format_level >= SEVENTH_RULES:
        context.sessions.bar(session_id, timeout_ms)
        context.audience.session_attached(session_id, BARRED)


def upgrade(context: Context, _needs: int, fields: Fields) -> bytes:
    """Take in a session that one replica knew alone, as attached for the first time."""
    session_id, timeout_ms = fields
    if session_id in context.sessions.attachments or session_id in context.sessions.ending:
        raise SessionExpired
    context.sessions.adopt(session_id, timeout_ms)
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
    """Forget a session that lives, and delete its ephemeral nodes, or the first of them."""
    context.sessions.end(session_id)
    _sweep(context, session_id)
    context.audience.ended(session_id)


def sweep(context: Context, _needs: int, fields: Fields) -> bytes:
    """Delete the next ephemeral nodes of a session that has ended."""
    session_id = fields[0]
    if session_id in context.sessions.ending and context.deleted < context.budget.entry:
        _sweep(context, session_id)
        if session_id not in context.sessions.ending:
            context.audience.swept(session_id)
    return b""


def _sweep(context: Context, session_id: int) -> None:
    """Delete as many ephemeral nodes as the rules allow, in the order of their paths."""
    sessions, budget = context.sessions, context.budget
    last = sessions.ending.get(session_id, b"")
    room = budget.entry if last else budget.session
    if context.deleted >= budget.entry:
        room = 0
    is_bounded = context.settings.format_level >= EIGHTH_RULES
    paths, work, is_all = [], 0, True
    for key, row in sessions.ephemerals_left(session_id):
        if is_bounded and work >= room:
            is_all = False
            break
        path = path_in(row)
        record = context.tree.store.get(path)
        assert record is not None, path
        paths.append(path)
        last, work = key, work + work_of(len(path) + len(record))
    context.deleted += work
    sessions.swept(session_id, None if is_all else last)
    for path in sorted(paths):
        remove(context, path)
    context.tree.write_deferred()
