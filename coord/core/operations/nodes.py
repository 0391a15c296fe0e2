"""Creating, deleting and changing znodes.

The checks run in ZooKeeper's order, since the first failure is the reply. Every path in the tree is
legal, so a path's syntax is checked only if no znode was found.

Each operation is an `Apply`. It returns the body of the reply, or raises the reply's error before
it has changed anything.
"""

from typing import Final

from coord.base.wire.errors import (
    BadArguments,
    BadVersion,
    EphemeralOnLocalSession,
    NoChildrenForEphemerals,
    NodeExists,
    NoNode,
    NotEmpty,
    Unimplemented,
    ZooKeeperError,
)
from coord.base.wire.numbers import AS_WRITTEN, CreateFlag, EventType, OpCode
from coord.base.wire.reservations import OWNERS
from coord.core.operations import quotas
from coord.core.operations.context import Context, ForeignDelete
from coord.core.operations.request_fields import Fields
from coord.core.state import record as znode
from coord.core.state.genesis import (
    CHECKED_MZXID_LEVEL,
    LEADERS_TIME_LEVEL,
    QUOTA_PATH,
    SASL_ACLS_LEVEL,
    SPECIAL_PATHS,
)
from coord.core.state.paths import ROOT, is_name, is_path, last_slash, parent_of
from coord.core.state.permissions import fixed_acl, identities_of
from coord.core.state.record import (
    KIND_AT,
    OPEN_ACL,
    STAT_SIZE,
    NodeKind,
    new_head,
)
from coord.core.state.report_accounts import charge
from coord.core.state.reservations import ReservationTable
from coord.core.state.ttl_and_containers import is_reapable

TTL_MAX_MS: Final = (1 << 40) - 1
DEFERRABLE: Final = frozenset(
    int(opcode)
    for opcode in (
        OpCode.CREATE,
        OpCode.CREATE2,
        OpCode.CREATE_CONTAINER,
        OpCode.CREATE_TTL,
        OpCode.DELETE,
    )
)
"""The operations that can run while the tree defers the update of a parent."""

_ACCOUNT_AT: Final = 4
"""The index of an extra field of a create: the account that is charged for the znode.
`grant_checks` appends it when a client with only a read grant creates a report."""

_CREATED: Final = int(EventType.NODE_CREATED)
_DELETED: Final = int(EventType.NODE_DELETED)
_DATA_CHANGED: Final = int(EventType.NODE_DATA_CHANGED)
_CHILDREN_CHANGED: Final = int(EventType.NODE_CHILDREN_CHANGED)

# Plain numbers: reading an enum member costs a dictionary lookup.
_PERSISTENT: Final = int(NodeKind.PERSISTENT)
_EPHEMERAL: Final = int(NodeKind.EPHEMERAL)
_CONTAINER_KIND: Final = int(NodeKind.CONTAINER)
_TTL_KIND: Final = int(NodeKind.TTL)
_RESERVED: Final[int] = OWNERS.start >> 56  # the top byte of a reservation's ephemeralOwner

# Aliases: compiled code finds a Final of its own module without a lookup.
_QUOTA_PATH: Final = QUOTA_PATH
_SPECIAL_PATHS: Final = SPECIAL_PATHS
_OPEN_HEADS: Final = [new_head(kind, 0, OPEN_ACL) for kind in NodeKind]
_LENGTHS: Final = [length.to_bytes(4, "big") for length in range(256)]  # `to_bytes` is slow


# For each family of op codes: flags -> (kind, is sequential). Other flags get a `_refusal`.
_PLAIN: Final[dict[int, tuple[int, bool]]] = {
    int(CreateFlag.PERSISTENT): (_PERSISTENT, False),
    int(CreateFlag.EPHEMERAL): (_EPHEMERAL, False),
    int(CreateFlag.PERSISTENT_SEQUENTIAL): (_PERSISTENT, True),
    int(CreateFlag.EPHEMERAL_SEQUENTIAL): (_EPHEMERAL, True),
    int(CreateFlag.CONTAINER): (_PERSISTENT, False),
}
_CONTAINER: Final[dict[int, tuple[int, bool]]] = {
    flag: (int(NodeKind.CONTAINER), is_sequential) for flag, (_, is_sequential) in _PLAIN.items()
}
_TTL: Final[dict[int, tuple[int, bool]]] = {
    int(CreateFlag.PERSISTENT_WITH_TTL): (_TTL_KIND, False),
    int(CreateFlag.PERSISTENT_SEQUENTIAL_WITH_TTL): (_TTL_KIND, True),
}


def create(context: Context, needs: int, fields: Fields) -> bytes:
    """Answer with the path."""
    path, _ = _create(context, needs, fields, _PLAIN)
    return _with_length(path)


def create2(context: Context, needs: int, fields: Fields) -> bytes:
    """Answer with path and Stat."""
    return _path_and_stat(_create(context, needs, fields, _PLAIN))


def create_container(context: Context, needs: int, fields: Fields) -> bytes:
    """Create a container, whatever kind the flags name; answer with path and Stat."""
    return _path_and_stat(_create(context, needs, fields, _CONTAINER))


def create_ttl(context: Context, needs: int, fields: Fields) -> bytes:
    """Create a TTL node; answer with path and Stat."""
    return _path_and_stat(_create(context, needs, fields, _TTL))


def _path_and_stat(created: tuple[bytes, bytes]) -> bytes:
    path, record = created
    return _with_length(path) + record[-STAT_SIZE:]


def _with_length(path: bytes) -> bytes:
    length = len(path)
    return (_LENGTHS[length] if length < len(_LENGTHS) else length.to_bytes(4, "big")) + path


def _create(
    context: Context, needs: int, fields: Fields, modes: dict[int, tuple[int, bool]]
) -> tuple[bytes, bytes]:
    path: bytes = fields[0]
    data: bytes = fields[1]
    acl: bytes = fields[2]
    flags: int = fields[3]
    mode = modes.get(flags)
    if mode is None:
        raise _refusal(flags, context)
    kind, is_sequential = mode
    ttl_ms = _ttl(context, fields[4]) if kind == _TTL_KIND else 0
    if kind == _EPHEMERAL and context.session_id not in context.sessions.attachments:
        raise EphemeralOnLocalSession
    cut = last_slash(path)
    if cut < 0 or 0 in path:
        raise BadArguments
    if acl != OPEN_ACL:
        acl = _fixed(context, acl)
        head = new_head(kind, ttl_ms, acl)
    else:
        head = new_head(kind, ttl_ms, OPEN_ACL) if ttl_ms else _OPEN_HEADS[kind]
    owner = context.session_id if kind == _EPHEMERAL else 0
    account: int = fields[_ACCOUNT_AT] if len(fields) > _ACCOUNT_AT and not ttl_ms else 0
    if account:  # a report folder becomes a container, so it is deleted once it is empty
        head = znode.charged_head(_EPHEMERAL if owner else _CONTAINER_KIND, account, acl)
    new = head, acl, data, owner, account
    return _place(context, needs, path, cut, new, is_sequential=is_sequential)


def create_owned(
    context: Context, needs: int, paths: list[bytes], data: bytes, acl: bytes, owner: int
) -> None:
    """Create the ephemeral znodes of a reservation."""
    acl = acl if acl == OPEN_ACL else _fixed(context, acl)
    new = new_head(_EPHEMERAL, 0, acl), acl, data, owner, 0
    for path in paths:
        _place(context, needs, path, last_slash(path), new, is_sequential=False)


def _place(
    context: Context,
    needs: int,
    path: bytes,
    cut: int,
    new: tuple[bytes, bytes, bytes, int, int],
    *,
    is_sequential: bool,
) -> tuple[bytes, bytes]:
    """Check the parent and the name, and create the znode.

    `cut` is the position of the path's last `/`. `new` is (head, ACL, data, owner, account).
    """
    tree = context.tree
    head, acl, data, owner, account = new
    above = path[:cut]
    parent_path = above or ROOT
    parent = tree.parent(parent_path)
    if parent is None:
        raise NoNode
    parent_acl = znode.acl_of(parent)
    context.require(needs, parent_acl)
    if is_sequential:
        path += b"%010d" % tree.creates_under(parent_path, parent)
    name = path[cut + 1 :]
    # The parent exists, so its path is legal, except in "//name", where cut is 1.
    if (cut == 1 or not is_name(name)) and path != ROOT:
        raise BadArguments
    if not tree.store.lacks(path, above, name):
        raise NodeExists
    if parent[KIND_AT] == _EPHEMERAL:
        raise NoChildrenForEphemerals
    if account:
        charge(tree, account, 1, len(path) + len(acl) + len(data) - 4)
    elif tree.quotas:
        quotas.check(context, path, 1, len(data) - 4)
    record = tree.create(path, (parent_path, parent), head, data, owner)
    if path.startswith(_QUOTA_PATH):
        quotas.created(context, path)
    if tree.quotas and not account:
        quotas.count(context, path, 1, len(data) - 4)
    context.changed(_CREATED, path, acl, b"", record)
    context.changed(_CHILDREN_CHANGED, parent_path, parent_acl, b"", b"")
    return path, record


def _fixed(context: Context, acl: bytes) -> bytes:
    knows_sasl = context.settings.format_level >= SASL_ACLS_LEVEL
    return fixed_acl(acl, identities_of(context.identities), knows_sasl=knows_sasl)


def _refusal(flags: int, context: Context) -> ZooKeeperError:
    if flags in _TTL and not context.settings.ttl_nodes:
        return Unimplemented()
    return BadArguments(
        f"the flags {flags} are not a create mode that this request allows: use 0 to 3 with create,"
        " 4 with createContainer, and 5 or 6 with createTTL"
    )


def _ttl(context: Context, ttl_ms: int) -> int:
    if not context.settings.ttl_nodes:
        raise Unimplemented
    if not 0 < ttl_ms <= TTL_MAX_MS:
        raise BadArguments(f"the time to live must be from 1 to {TTL_MAX_MS} ms, not {ttl_ms}")
    return ttl_ms


def delete(context: Context, needs: int, fields: Fields) -> bytes:
    """Delete a childless znode. The parent's ACL must permit it."""
    path: bytes
    path, version = fields
    cut = last_slash(path)
    if cut < 0 or path in _SPECIAL_PATHS or 0 in path:
        raise BadArguments
    tree = context.tree
    parent_path = path[:cut] or ROOT
    record = tree.child(path)
    parent = tree.parent(parent_path)
    if parent is None:
        raise NoNode
    context.require(needs, znode.acl_of(parent))
    if record is None:
        raise NoNode
    _demand_version(version, znode.version_of(record))
    if znode.children_of(record):
        raise NotEmpty
    _remove(context, path, record, (parent_path, parent))
    if record[len(record) - STAT_SIZE + znode.OWNER] == _RESERVED:
        ReservationTable(tree).end_after_delete(znode.owner_of(record))
    elif record[znode.KIND_AT] == _EPHEMERAL and znode.owner_of(record) != context.session_id:
        acl, parent_acl = znode.acl_of(record), znode.acl_of(parent)
        context.deleted_by_other(ForeignDelete(znode.owner_of(record), path, acl, parent_acl))
    return b""


def remove(context: Context, path: bytes) -> None:
    """Delete a childless znode that has expired, without any check."""
    parent_path = parent_of(path)
    record = context.tree.child(path)
    parent = context.tree.parent(parent_path)
    assert record is not None, path
    assert parent is not None, parent_path
    _remove(context, path, record, (parent_path, parent))


def _remove(context: Context, path: bytes, record: bytes, parent: tuple[bytes, bytes]) -> None:
    tree = context.tree
    tree.delete(path, record, parent)
    acl = znode.acl_of(record)
    if account := znode.account_of(record):
        charge(tree, account, -1, -(len(path) + len(acl) + znode.data_length_of(record)))
    elif tree.quotas:
        quotas.deleted(context, path, znode.data_length_of(record))
    context.changed(_DELETED, path, acl, record, b"")
    context.changed(_CHILDREN_CHANGED, parent[0], znode.acl_of(parent[1]), b"", b"")


def reap(context: Context, _needs: int, fields: Fields) -> bytes:
    """Delete a container or TTL node that is due, unless it has changed since."""
    path, mzxid, pzxid = fields
    record = context.tree.node(path)
    # Above format level 1, the leader has judged the age by a monotonic clock.
    time_ms = context.tree.time_ms if context.settings.format_level < LEADERS_TIME_LEVEL else None
    if record is not None and is_reapable(record, (mzxid, pzxid), time_ms):
        if context.tree.is_kept(record):
            context.tree.keep(path, record)
        else:
            remove(context, path)
    return b""


def set_data(context: Context, needs: int, fields: Fields) -> bytes:
    """Replace the data; answer with the Stat."""
    path: bytes = fields[0]
    data: bytes = fields[1]
    version: int = fields[2]
    tree = context.tree
    record = tree.node(path)
    if record is None:
        raise _missing(path)
    acl = znode.acl_of(record)
    context.require(needs, acl)
    account = znode.account_of(record)
    more_bytes = 0
    if tree.quotas and not account:
        more_bytes = len(data) - 4 - znode.data_length_of(record)
        quotas.check(context, path, 0, more_bytes)
    if version not in (-1, znode.version_of(record)):
        raise BadVersion
    if account:
        charge(tree, account, 0, len(data) - 4 - znode.data_length_of(record))
    new, stat = tree.set_data(path, record, data)
    if more_bytes:
        quotas.count(context, path, 0, more_bytes)
    context.changed(_DATA_CHANGED, path, acl, record, new)
    return stat


def set_acl(context: Context, needs: int, fields: Fields) -> bytes:
    """Replace the ACL; answer with the Stat. This triggers no watch."""
    path, acl, version = fields
    record = context.tree.node(path)
    if record is None and not is_path(path):
        raise BadArguments
    acl = _fixed(context, acl)
    if record is None:
        raise NoNode
    context.require(needs, znode.acl_of(record))
    _demand_version(version, znode.aversion_of(record))
    if account := znode.account_of(record):
        charge(context.tree, account, 0, len(acl) - len(znode.acl_of(record)))
    stat = context.tree.set_acl(path, record, acl)
    context.record(path, record, context.tree.node(path) or b"")
    return stat


def check(context: Context, needs: int, fields: Fields) -> bytes:
    """Check the version, and change nothing."""
    path, version = fields
    record = context.tree.node(path)
    if record is None:
        return _check_written(context, needs, path, version)
    context.require(needs, znode.acl_of(record))
    _demand_version(version, znode.version_of(record))
    return b""


def _check_written(context: Context, needs: int, named: bytes, version: int) -> bytes:
    """Run a check of the form `PATH//mzxid=N`, which also requires the znode's mzxid to be N.

    Older format levels reject it as an invalid path.
    """
    path, mark, mzxid = named.partition(AS_WRITTEN.encode())
    if not (path and mark) or context.settings.format_level < CHECKED_MZXID_LEVEL:
        raise _missing(named)
    check(context, needs, [path, version])
    if str(znode.mzxid_of(context.tree.node(path) or b"")).encode() != mzxid:
        raise BadVersion
    return b""


def _missing(path: bytes) -> BadArguments | NoNode:
    return NoNode() if is_path(path) else BadArguments()


def _demand_version(demanded: int, version: int) -> None:
    if demanded not in (-1, version):
        raise BadVersion
