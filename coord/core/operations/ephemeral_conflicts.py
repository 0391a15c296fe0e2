"""Tells whether a request *touches* the remains of ended sessions (`state.undeleted_ephemerals`).

A request touches them if its outcome may differ once they are deleted: it names one of them, or its
reply lists or counts one, or a quota that counts one may refuse it. For writes, this is part of the
rules of format level 10: see `coord.core.operations.sessions`.
"""

from collections.abc import Iterable
from typing import Final

from coord.base.wire.errors import MarshallingError
from coord.base.wire.numbers import AS_WRITTEN, CreateFlag, OpCode
from coord.base.wire.requests import ChangesRequest, GetAllChildrenNumberRequest
from coord.core.operations.multi_read import MULTI_READ_LAYOUT
from coord.core.operations.quotas import USED
from coord.core.operations.request_fields import BODY_AT, Fields, RequestLayout, decoded
from coord.core.operations.watching import watches_in
from coord.core.state.genesis import QUOTA_PATH
from coord.core.state.paths import ROOT
from coord.core.state.undeleted_ephemerals import Remains
from coord.core.state.watches import WatchKind

WATCHES_MAX: Final = 100_000
"""More watches than this are not looked at, and count as touching."""
LOOKED_UP: Final = 50
"""A watch counts as this many if its path alone does not show that it is far from the remains."""
PARTS_MAX: Final = 5_000
"""More parts of a multiRead than this count as touching."""

_CREATES: Final = (OpCode.CREATE, OpCode.CREATE2, OpCode.CREATE_CONTAINER, OpCode.CREATE_TTL)
_SEQUENTIAL: Final = (
    CreateFlag.PERSISTENT_SEQUENTIAL,
    CreateFlag.EPHEMERAL_SEQUENTIAL,
    CreateFlag.PERSISTENT_SEQUENTIAL_WITH_TTL,
)
_SHOW_A_ZNODE: Final = (
    OpCode.EXISTS,
    OpCode.GET_DATA,
    OpCode.GET_ACL,
    OpCode.GET_CHILDREN,
    OpCode.GET_CHILDREN2,
)
_SET_WATCHES: Final = (OpCode.SET_WATCHES, OpCode.SET_WATCHES2, OpCode.ADD_WATCH)
_PATH: Final = RequestLayout(GetAllChildrenNumberRequest)
_HEAR_OF_CHILDREN: Final = int(WatchKind.CHILDREN | WatchKind.PERSISTENT)
_RECURSIVE: Final = int(WatchKind.RECURSIVE)


def write_touches(remains: Remains, opcode: int, fields: Fields) -> bool:
    """Tell whether a write touches the remains."""
    if opcode == OpCode.MULTI:
        return any(write_touches(remains, part, its) for part, its in fields)
    if opcode == OpCode.CHECK:
        return remains.include(fields[0].partition(AS_WRITTEN.encode())[0])
    if opcode in (OpCode.DELETE, OpCode.SET_ACL):
        return _is_shown(remains, fields[0])
    if opcode == OpCode.SET_DATA:
        return _is_shown(remains, fields[0]) or _share_a_quota(remains, fields[0])
    if opcode == OpCode.RESERVE:
        is_near = _is_shown(remains, fields[0]) or remains.include(_parent(fields[0]))
        return is_near or _share_a_quota(remains, fields[0])
    if opcode not in _CREATES and opcode != OpCode.PLACE:
        return False
    path = fields[0]
    parent = _parent(fields[0])
    if remains.include(path) or remains.include(parent) or _share_a_quota(remains, path):
        return True
    # The name of a sequential znode is not known yet, and may be taken.
    return opcode in _CREATES and fields[3] in _SEQUENTIAL and remains.are_children_of(parent)


def read_touches(remains: Remains, opcode: int, frame: bytes) -> bool:
    """Tell whether a read, or a watch that it sets, touches the remains."""
    try:
        if opcode in _SHOW_A_ZNODE:
            return _is_shown(remains, _PATH.fields(frame, BODY_AT)[0] or ROOT)
        if opcode == OpCode.GET_ALL_CHILDREN_NUMBER:
            path = _PATH.fields(frame, BODY_AT)[0] or ROOT
            return remains.include(path) or remains.are_below(path)
        if opcode == OpCode.MULTI_READ:
            return any(
                place >= PARTS_MAX or _is_shown(remains, its[0] or ROOT)
                for place, (_, its) in enumerate(MULTI_READ_LAYOUT.parts(frame, BODY_AT))
            )
        if opcode == OpCode.CHANGES:
            request = decoded(ChangesRequest, frame)
            kinds = _RECURSIVE if request.is_recursive else 0
            return watches_touch(remains, [(request.path.encode(), kinds)])
        return opcode in _SET_WATCHES and watches_touch(remains, watches_in(opcode, frame))
    except MarshallingError:
        return False  # the request is refused anyway


def watches_touch(remains: Remains, watches: Iterable[tuple[bytes, int]]) -> bool:
    """Tell whether deleting the remains may trigger a watch: (path, bits of `WatchKind`)."""
    parents = remains.parents()
    count = 0
    for path, kinds in watches:
        if parents is None or kinds & _RECURSIVE or path in parents or _parent(path) in parents:
            count += LOOKED_UP
            if _is_triggered(remains, path, kinds):
                return True
        else:
            count += 1
        if count > WATCHES_MAX:
            return True
    return False


def _is_triggered(remains: Remains, path: bytes, kinds: int) -> bool:
    if remains.include(path) or (kinds & _RECURSIVE and remains.are_below(path)):
        return True
    return bool(kinds & _HEAR_OF_CHILDREN) and remains.are_children_of(path)


def _parent(path: bytes) -> bytes:
    """Return the parent of anything that a client sends as a path."""
    return path.rpartition(b"/")[0] or ROOT


def _is_shown(remains: Remains, path: bytes) -> bool:
    """Tell whether a znode's existence, Stat, children or data show the remains."""
    if remains.include(path) or remains.are_children_of(path):
        return True
    is_usage = path.startswith(QUOTA_PATH) and path.endswith(USED)
    return is_usage and _are_counted(remains, path[len(QUOTA_PATH) : -len(USED)])


def _share_a_quota(remains: Remains, path: bytes) -> bool:
    limited = remains.tree.nearest_quota(path)
    return limited is not None and _are_counted(remains, limited)


def _are_counted(remains: Remains, limited: bytes) -> bool:
    return remains.include(limited) or remains.are_below(limited)
