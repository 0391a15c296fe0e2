"""One row for each operation. Whatever depends on a request's op code is derived from the rows.

To add an operation, add its request and reply to `coord.base.wire.requests`, a line to
`coord.base.wire.opcodes.EXCHANGES`, a function to a module of this package, and a row here.
"""

from typing import Final

from coord.base.frozen import frozen
from coord.base.wire.numbers import CreateFlag, OpCode, Permission
from coord.base.wire.opcodes import EXCHANGES
from coord.core.operations import (
    acls,
    ensemble,
    forgetting,
    multi,
    multi_read,
    nodes,
    placing,
    queries,
    quotas,
    recent_changes,
    reservations,
    sessions,
    users,
    watching,
)
from coord.core.operations.context import Answer, Apply
from coord.core.operations.grant_checks import Grant
from coord.core.operations.request_fields import BODY_AT, MultiLayout, RequestLayout
from coord.core.operations.sessions import Internal

READ = Permission.READ
WRITE = Permission.WRITE
ADMIN = Permission.ADMIN
CREATE = Permission.CREATE
DELETE = Permission.DELETE
NOTHING: Final = Permission(0)
"""For an operation that checks no permission, or not that of a single znode."""


@frozen
class Write:
    """A request that is replicated, then applied by every replica in the same order."""

    opcode: int
    """An `OpCode`, or an `Internal`."""
    grant: Grant
    needs: Permission
    """What the ACL of the znode must permit; for create and delete, the ACL of its parent."""
    apply: Apply
    is_public: bool = True
    """Whether a client may send it outside a multi."""
    takes_room: bool = False
    """Whether it may need disk space. Such a write is refused while the disk is nearly full."""
    internal: type | None = None
    """The request's record, if only a replica may propose this write."""


@frozen
class Read:
    """A request that the client's own replica answers."""

    opcode: OpCode
    grant: Grant
    needs: Permission
    answer: Answer


def _internal(opcode: Internal, apply: Apply, request: type) -> Write:
    return Write(opcode, Grant.NONE, NOTHING, apply, internal=request)


IN_MULTI: Final = (
    Write(OpCode.CREATE, Grant.WRITE, CREATE, nodes.create, takes_room=True),
    Write(OpCode.CREATE2, Grant.WRITE, CREATE, nodes.create2, takes_room=True),
    Write(OpCode.CREATE_CONTAINER, Grant.WRITE, CREATE, nodes.create_container, takes_room=True),
    Write(OpCode.CREATE_TTL, Grant.WRITE, CREATE, nodes.create_ttl, takes_room=True),
    Write(OpCode.DELETE, Grant.WRITE, DELETE, nodes.delete),
    Write(OpCode.SET_DATA, Grant.WRITE, WRITE, nodes.set_data, takes_room=True),
    Write(OpCode.CHECK, Grant.READ, READ, nodes.check, is_public=False),
)

_MULTI: Final = multi.applying({r.opcode: (r.apply, int(r.needs), int(r.grant)) for r in IN_MULTI})

WRITES: Final = (
    *IN_MULTI,
    Write(OpCode.MULTI, Grant.EACH_PART, NOTHING, _MULTI),
    Write(OpCode.SET_ACL, Grant.WRITE, ADMIN, nodes.set_acl, takes_room=True),
    Write(OpCode.PLACE, Grant.SUPER, NOTHING, placing.place, takes_room=True),
    Write(OpCode.CLOSE_SESSION, Grant.NONE, NOTHING, sessions.close_session),
    Write(OpCode.INTRODUCE, Grant.NONE, NOTHING, sessions.introduce),
    Write(OpCode.CHANGE_USER, Grant.SUPER, NOTHING, users.change_user),
    Write(OpCode.FORGET, Grant.WRITE, ADMIN, forgetting.forget),
    Write(OpCode.RESERVE, Grant.WRITE, CREATE, reservations.reserve, takes_room=True),
    Write(OpCode.CHANGE_RESERVATION, Grant.WRITE, NOTHING, reservations.change),
    _internal(Internal.ATTACH, sessions.attach, sessions.AttachRequest),
    _internal(Internal.EXPIRE, sessions.expire, sessions.ExpireRequest),
    _internal(Internal.REAP, nodes.reap, sessions.ReapRequest),
    _internal(Internal.UPGRADE, sessions.upgrade, sessions.UpgradeRequest),
    _internal(Internal.SWEEP, sessions.sweep, sessions.SessionRequest),
    _internal(Internal.COUNTED, quotas.counted, sessions.CountedRequest),
    _internal(Internal.LOG_IN, sessions.log_in, sessions.SessionRequest),
    _internal(Internal.BAR, sessions.bar, sessions.SessionRequest),
    _internal(Internal.ELAPSE, reservations.elapse, sessions.ElapseRequest),
)
READS: Final = (
    Read(OpCode.GET_DATA, Grant.READ, READ, queries.get_data),
    Read(OpCode.GET_CHILDREN, Grant.READ, READ, queries.get_children),
    Read(OpCode.MULTI_READ, Grant.EACH_PART, READ, multi_read.multi_read),
    Read(OpCode.EXISTS, Grant.EXIST, READ, queries.exists),
    Read(OpCode.GET_CHILDREN2, Grant.READ, READ, queries.get_children2),
    Read(OpCode.GET_ALL_CHILDREN_NUMBER, Grant.READ, READ, queries.get_all_children_number),
    Read(OpCode.GET_EPHEMERALS, Grant.NONE, NOTHING, queries.get_ephemerals),
    Read(OpCode.GET_ACL, Grant.READ, READ | ADMIN, acls.get_acl),
    Read(OpCode.AUTH, Grant.NONE, NOTHING, acls.auth),
    Read(OpCode.SASL, Grant.NONE, NOTHING, acls.sasl),
    Read(OpCode.WHO_AM_I, Grant.NONE, NOTHING, acls.who_am_i),
    Read(OpCode.SET_WATCHES, Grant.EACH_PART, NOTHING, watching.set_watches),
    Read(OpCode.SET_WATCHES2, Grant.EACH_PART, NOTHING, watching.set_watches2),
    Read(OpCode.ADD_WATCH, Grant.READ, NOTHING, watching.add_watch),
    Read(OpCode.CHECK_WATCHES, Grant.NONE, NOTHING, watching.check_watches),
    Read(OpCode.REMOVE_WATCHES, Grant.NONE, NOTHING, watching.remove_watches),
    Read(OpCode.CHANGES, Grant.READ, READ, recent_changes.changes),
    Read(OpCode.SYNC, Grant.NONE, NOTHING, ensemble.sync),
    Read(OpCode.PING, Grant.NONE, NOTHING, ensemble.ping),
    Read(OpCode.TOP, Grant.NONE, NOTHING, ensemble.top),
    Read(OpCode.RECONFIG, Grant.ENSEMBLE, WRITE, ensemble.reconfig),
    Read(OpCode.ALTER, Grant.ENSEMBLE, WRITE, ensemble.alter),
    Read(OpCode.BACKUP, Grant.SUPER, READ | ADMIN, ensemble.backup),
    Read(OpCode.HISTORY, Grant.READ, READ, ensemble.history),
    Read(OpCode.ENTRIES, Grant.SUPER, READ | ADMIN, ensemble.entries),
    Read(OpCode.WHEREABOUTS, Grant.READ, READ, queries.whereabouts),
    Read(OpCode.USERS, Grant.SUPER, NOTHING, users.list_users),
    Read(OpCode.GET_RESERVATION, Grant.READ, READ, reservations.get),
)


def _layout(row: Write) -> RequestLayout:
    if row.opcode == OpCode.MULTI:
        return MultiLayout({part.opcode: _layout(part) for part in IN_MULTI})
    return RequestLayout(row.internal or EXCHANGES[OpCode(row.opcode)][0])


ANSWERS: Final[dict[int, tuple[Answer, int]]] = {r.opcode: (r.answer, int(r.needs)) for r in READS}
APPLIES: Final = {row.opcode: (row.apply, int(row.needs), _layout(row)) for row in WRITES}
LAYOUTS: Final = {r.opcode: APPLIES[r.opcode][2] for r in WRITES if r.is_public and not r.internal}
"""The writes that a client may send. An op code that is neither here nor in ANSWERS is answered
with Unimplemented, and its connection is closed."""
GRANTS: Final = {int(row.opcode): int(row.grant) for row in WRITES + READS}
TAKE_ROOM: Final = frozenset(row.opcode for row in WRITES if row.takes_room)

_FLAGS: Final = 3
_EPHEMERAL: Final = (CreateFlag.EPHEMERAL, CreateFlag.EPHEMERAL_SEQUENTIAL)

NEED_NO_SESSION: Final = frozenset(Internal)
"""The writes that a replica proposes in its own name, under no session."""


def takes_room(opcode: int, frame: bytes) -> bool:
    """Tell whether a checked write may need disk space."""
    if opcode == OpCode.MULTI:
        return any(part in TAKE_ROOM for part, _ in LAYOUTS[opcode].fields(frame, BODY_AT))
    return opcode in TAKE_ROOM


def sets_quota(opcode: int, frame: bytes) -> bool:
    """Return whether all parts of a write that need disk space only create or set quota znodes."""
    fields = LAYOUTS[opcode].fields(frame, BODY_AT)
    parts = fields if opcode == OpCode.MULTI else [(opcode, fields)]
    return all(
        part in (OpCode.CREATE, OpCode.CREATE2, OpCode.SET_DATA)
        and quotas.can_define_quota(its[0], its[1])
        for part, its in parts
        if part in TAKE_ROOM
    )


def wants_owner(opcode: int, frame: bytes) -> bool:
    """Tell whether a checked write creates an ephemeral znode."""
    if opcode not in (OpCode.CREATE, OpCode.CREATE2, OpCode.MULTI):
        return False
    fields = LAYOUTS[opcode].fields(frame, BODY_AT)
    parts = fields if opcode == OpCode.MULTI else [(opcode, fields)]
    return any(
        part in (OpCode.CREATE, OpCode.CREATE2) and its[_FLAGS] in _EPHEMERAL for part, its in parts
    )
