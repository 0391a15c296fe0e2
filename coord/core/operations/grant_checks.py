"""Checks each request against the grants, before its operation runs and checks the ACL.

A *report* is an ephemeral znode in `PATH.coord-readers`, in which a client publishes its status as
a reader of the configuration at PATH.

Each row of `table` names a `Grant`. `Rights.allow` decides; this module finds the request's path,
and adds the rules by which a team needs nothing but its grant:

1. A create of a znode above a granted path fails with NodeExists, which `ensure_path` expects.
2. The reports of a configuration above a granted path do not exist. `coord config` asks for them.
3. A client that may read a configuration may report: it may create the empty folder of the reports,
   and create, change and delete its own ephemeral znodes there. Not among the quotas: a report
   could define one.
   The folder gets the open ACL, so that its maker cannot keep other readers from reporting.
4. From format level 13 on, such a client may create the folder only beside a znode that can be a
   configuration. Among the contenders of a lock or the items of a queue, the folder would block
   their clients. The client's account pays for its znodes: see `coord.core.state.report_accounts`.

While access is `warn`, a request without its grant is counted, and served.
"""

import re
from enum import IntEnum
from typing import Final

from coord.base.wire.errors import NoAuth, NodeExists, NoNode
from coord.base.wire.numbers import CreateFlag, OpCode
from coord.base.wire.requests import BELL
from coord.core.operations.context import Caller, Context, ReadView
from coord.core.operations.request_fields import BODY_AT, Fields, first_path
from coord.core.state import record as znode
from coord.core.state.access import (
    EVERYBODY,
    REPORTS,
    TO_EXIST,
    TO_READ,
    TO_WRITE,
    AccessTable,
    Rights,
)
from coord.core.state.genesis import BOUNDED_REPORTS_LEVEL, QUOTA_PATH
from coord.core.state.paths import ROOT, last_slash, parent_of
from coord.core.state.report_accounts import account_for
from coord.core.state.tree import DataTree
from coord.core.state.watches import WatchKind


class Grant(IntEnum):
    """The kind of grant that an operation requires while the access mode is `closed`."""

    NONE = 0
    """No grant is required: the request affects only the client's session, or is internal."""
    EXIST = TO_EXIST
    READ = TO_READ
    WRITE = TO_WRITE
    """EXIST, READ and WRITE require that right on the path in the request's first field."""
    EACH_PART = 5
    """The request has several paths, and the operation itself checks the grant for each."""
    ENSEMBLE = 6
    """The operation checks the right to write /zookeeper/config."""
    SUPER = 7
    """The operation serves only a super user."""


_CREATES: Final = frozenset(
    map(int, (OpCode.CREATE, OpCode.CREATE2, OpCode.CREATE_CONTAINER, OpCode.CREATE_TTL))
)
_SEQUENTIAL: Final = frozenset(int(each) for each in CreateFlag if "SEQUENTIAL" in each.name)
_EPHEMERAL: Final = (CreateFlag.EPHEMERAL, CreateFlag.EPHEMERAL_SEQUENTIAL)
_ANY_NUMBER: Final = b"\0"
"""A placeholder for the number of a sequential znode. It never matches a granted path."""
_LENGTH_BYTES: Final = 4
_SEQUENCE_DIGITS: Final = 10
_OF_A_RECIPE: Final = re.compile(
    rb"/((term|op|op-once)-[0-9a-f]{32}|lease_holder|dead/\d{10}(/[^/]+)?)\Z"
)
"""Matches the persistent, non-sequential znodes that recipes create internally: a lease's term, a
write's retry marker, kazoo's lease holder, and a queue's dead letters."""
_REPORT_NAME_BYTES_MAX: Final = 255
"""The longest name of a reader's report. Longer names could make the folder's listing exceed the
reply size that the configuration's owner can receive."""
_BELL: Final = BELL.encode()


def check_write(context: Context, grant: int, opcode: int, fields: Fields) -> None:
    """Raise NoAuth unless the client's grants allow a write.

    Creating an existing ancestor of a granted path raises NodeExists instead (rule 1). When a
    client with only a read grant creates a report (rule 3), this function modifies `fields`.
    """
    access = context.access
    rights = access.rights_in(context.identities)
    if rights.is_stale:
        raise NoAuth
    if access.is_open or not TO_EXIST <= grant <= TO_WRITE:
        return
    path: bytes = fields[0]
    is_create = opcode in _CREATES
    named = _created_path(fields) if is_create else path
    if rights.allow(named, grant):
        return
    is_reporting = _is_reporting(context, named, opcode, fields)
    if is_reporting and rights.allow(named, TO_READ):
        if is_create and access.is_closed:
            _require_place_for_report(context, named)
            _adapt_readers_create(context, rights, named, fields)
        return
    is_there = is_create and rights.allow(named, TO_EXIST) and context.tree.node(named or ROOT)
    if not is_there and context.origin == context.refusals.replica:
        context.refusals.lacks_grant(access, rights, path, TO_READ if is_reporting else grant)
    if access.is_closed:
        raise NodeExists if is_there else NoAuth


def is_ungranted(tree: DataTree, rights: Rights, grant: int, opcode: int, fields: Fields) -> bool:
    """Predict whether a write will fail with NoAuth while the access mode is `closed`.

    A reader's write to a report is assumed to pass, although `check_write` may still reject it.
    """
    if not TO_EXIST <= grant <= TO_WRITE:
        return grant == Grant.SUPER and not rights.is_super
    path: bytes = fields[0]
    is_create = opcode in _CREATES
    named = _created_path(fields) if is_create else path
    if rights.allow(named, grant):
        return False
    if is_create and rights.allow(named, TO_EXIST) and tree.node(named or ROOT):
        return False  # it fails with NodeExists instead, as `ensure_path` expects
    is_report = _is_report_folder(named) or right_to_own(named) == TO_READ
    return not (is_report and rights.allow(named, TO_READ))


def _created_path(fields: Fields) -> bytes:
    path: bytes = fields[0]
    return path + _ANY_NUMBER if fields[3] in _SEQUENTIAL else path


def _is_reporting(context: Context, path: bytes, opcode: int, fields: Fields) -> bool:
    """Return whether a write only maintains a reader's report, so a read grant suffices."""
    is_plain_create = opcode in (OpCode.CREATE, OpCode.CREATE2)
    if _is_report_folder(path):
        is_create = is_plain_create or opcode == OpCode.CREATE_CONTAINER
        return is_create and len(fields[1]) == _LENGTH_BYTES and fields[3] not in _EPHEMERAL
    if right_to_own(path) != TO_READ:
        return False
    if opcode in (OpCode.SET_DATA, OpCode.DELETE):
        record = context.tree.node(path)
        return record is None or znode.owner_of(record) == context.session_id
    return is_plain_create and fields[3] in _EPHEMERAL


def _require_place_for_report(context: Context, path: bytes) -> None:
    """Raise NoAuth if a reader's report has too long a name, or its folder has no configuration.

    This is not logged as a missing grant: the reader may just have started before its configuration
    was created.
    """
    if context.settings.format_level < BOUNDED_REPORTS_LEVEL:
        return
    if _is_report_folder(path):
        tree = context.tree
        if tree.node(path) is None and not _can_be_configuration(tree, path[: -len(REPORTS)]):
            raise NoAuth
    elif len(path) - last_slash(path) - 1 > _REPORT_NAME_BYTES_MAX:
        raise NoAuth


def _can_be_configuration(tree: DataTree, path: bytes) -> bool:
    """Return whether a znode exists and is neither ephemeral, sequential nor part of a recipe."""
    record = tree.node(path)
    if record is None or znode.owner_of(record):
        return False
    if path.endswith(REPORTS) or _OF_A_RECIPE.search(path):
        return False
    number = path[-_SEQUENCE_DIGITS:]
    if not number.isdigit():
        return True
    # Znodes have no "sequential" flag, so compare the number with the parent's sequence counter.
    parent_path = parent_of(path)
    parent = tree.parent(parent_path)
    assert parent is not None, parent_path
    return int(number) >= tree.creates_under(parent_path, parent)


def _adapt_readers_create(context: Context, rights: Rights, path: bytes, fields: Fields) -> None:
    """Give a new report folder the open ACL, and charge the new znode to the reader's account."""
    if _is_report_folder(path):
        fields[2] = znode.OPEN_ACL
    if context.settings.format_level >= BOUNDED_REPORTS_LEVEL:
        fields.append(account_for(rights.grantees[0] if rights.grantees else EVERYBODY))


def _is_report_folder(path: bytes) -> bool:
    is_beside_a_znode = path.endswith(REPORTS) and not path.endswith(ROOT + REPORTS)
    return is_beside_a_znode and REPORTS + ROOT not in path and not path.startswith(QUOTA_PATH)


def right_to_own(path: bytes) -> int:
    """Return the right required to own an ephemeral znode: read for a report, otherwise write."""
    return TO_READ if _is_report_folder(path[: last_slash(path)]) else TO_WRITE


def right_to_watch(path: bytes, kinds: int) -> tuple[bytes, int]:
    """Return the path and the right that a watch needs; `kinds` are the bits of `WatchKind`."""
    if path.startswith(_BELL):
        return path[len(_BELL) :] or ROOT, TO_READ
    return path, TO_EXIST if kinds == WatchKind.DATA else TO_READ


def check_read(view: ReadView, caller: Caller, grant: int, frame: bytes) -> None:
    """Raise NoAuth unless the client's grants allow a read.

    An `exists` on the report folder of a granted path's ancestor raises NoNode instead (rule 2).
    """
    access = view.access_table
    rights = rights_of(access, caller)
    if rights.is_stale:
        raise NoAuth
    if access.is_open or not TO_EXIST <= grant <= TO_WRITE:
        return
    path = first_path(frame, BODY_AT)
    if rights.allow(path, grant):
        return
    is_plain_exists = grant == TO_EXIST and frame[BODY_AT + _LENGTH_BYTES + len(path) :] == b"\0"
    if (
        is_plain_exists
        and path.endswith(REPORTS)
        and rights.is_ancestor_of_grant(path[: -len(REPORTS)])
    ):
        if access.is_closed:
            raise NoNode
        return
    require_grant(view, caller, path, grant)


def require_grant(view: ReadView, caller: Caller, path: bytes, right: int) -> None:
    """Raise NoAuth if access is closed, and the grants do not give a caller the right."""
    access = view.access_table
    if access.is_open:
        return
    rights = rights_of(access, caller)
    if not rights.allow(path, right):
        view.refusals.lacks_grant(access, rights, path, right)
        if access.is_closed:
            raise NoAuth


def rights_of(access: AccessTable, caller: Caller) -> Rights:
    """Return a connection's rights, cached until its logins or the access table change."""
    rights = caller.rights
    identities = caller.identities
    if rights is None or rights.version != access.version or rights.identities is not identities:
        rights = caller.rights = access.rights_of(identities)
    return rights
