"""Setting, checking and removing watches."""

from collections.abc import Iterable, Iterator
from enum import IntEnum
from typing import Final

from coord.base import jute
from coord.base.frozen import frozen
from coord.base.wire.errors import MarshallingError, NoWatcher
from coord.base.wire.numbers import AddWatchMode, EventType, OpCode, WatcherType
from coord.base.wire.requests import AddWatchRequest, ErrorReply
from coord.core.operations.context import Caller, ReadView
from coord.core.operations.grant_checks import require_grant, right_to_watch
from coord.core.operations.request_fields import BODY_AT, PairLayout
from coord.core.operations.slices import SLICE_PATHS, Slices
from coord.core.state import record as znode
from coord.core.state.paths import ROOT
from coord.core.state.permissions import may_read
from coord.core.state.watches import WatchKind

_PATH_AND_NUMBER: Final = PairLayout(AddWatchRequest)
"""Also fits checkWatches and removeWatches."""
_MODES: Final = {
    AddWatchMode.PERSISTENT: WatchKind.PERSISTENT,
    AddWatchMode.PERSISTENT_RECURSIVE: WatchKind.RECURSIVE,
}
_TYPES: Final = frozenset(WatcherType)
_DONE: Final = jute.encode(ErrorReply(0))
_CAUGHT_UP: Final = -1
"""The zxid of a missed event that setWatches delivers."""
_AT_ONCE_BYTES: Final = 8 * SLICE_PATHS
"""A setWatches of up to this size is validated in full and answered at once."""


class _List(IntEnum):
    """The lists of paths in a setWatches2, in their order; a setWatches has the first three."""

    DATA, EXIST, CHILD, PERSISTENT, RECURSIVE = range(5)


_ONE_SHOTS: Final = (_List.DATA, _List.EXIST, _List.CHILD)
_KINDS: Final = {
    _List.DATA: WatchKind.DATA,
    _List.EXIST: WatchKind.DATA,
    _List.CHILD: WatchKind.CHILDREN,
    _List.PERSISTENT: WatchKind.PERSISTENT,
    _List.RECURSIVE: WatchKind.RECURSIVE,
}


@frozen
class _ListedPath:
    path: jute.Name


def add_watch(view: ReadView, caller: Caller, _needs: int, frame: bytes) -> bytes:
    """Set a persistent watch. The path is not validated."""
    path, mode = _PATH_AND_NUMBER.pair(frame, BODY_AT)
    if mode not in _MODES:
        raise MarshallingError(
            f"the mode of addWatch must be 0 (persistent) or 1 (recursive), not {mode}"
        )
    view.watches.add(caller.watcher, path, _MODES[AddWatchMode(mode)])
    return _DONE


def check_watches(view: ReadView, caller: Caller, _needs: int, frame: bytes) -> bytes:
    """Raise NoWatcher unless the caller has such a watch."""
    path, which = _path_and_type(frame)
    if not view.watches.contains(caller.watcher, path, which):
        raise NoWatcher
    return b""


def remove_watches(view: ReadView, caller: Caller, _needs: int, frame: bytes) -> bytes:
    """Remove such watches of the caller."""
    path, which = _path_and_type(frame)
    if caller.end_lost_watches is not None:
        caller.end_lost_watches(path, which)
    if not view.watches.remove(caller.watcher, path, which):
        raise NoWatcher
    return b""


def set_watches(view: ReadView, caller: Caller, _needs: int, frame: bytes) -> bytes | Slices:
    """Restore a lost connection's one-shot watches, and deliver the events that they missed."""
    return _set_again(view, caller, frame, _ONE_SHOTS)


def set_watches2(view: ReadView, caller: Caller, _needs: int, frame: bytes) -> bytes | Slices:
    """Like setWatches. It also restores persistent watches, without their missed events."""
    return _set_again(view, caller, frame, tuple(_List))


def watches_in(opcode: int, frame: bytes) -> Iterator[tuple[bytes, int]]:
    """Yield the path and the `WatchKind` of each watch that an addWatch or a setWatches names."""
    if opcode == OpCode.ADD_WATCH:
        path, mode = _PATH_AND_NUMBER.pair(frame, BODY_AT)
        if mode in _MODES:
            yield path, _MODES[AddWatchMode(mode)]
        return
    lists = _ONE_SHOTS if opcode == OpCode.SET_WATCHES else tuple(_List)
    for named_in, path in _paths_in(frame, lists):
        yield path, _KINDS[named_in]


def _set_again(
    view: ReadView, caller: Caller, frame: bytes, lists: tuple[_List, ...]
) -> bytes | Slices:
    since = _number_at(frame, BODY_AT, 8)
    if len(frame) > _AT_ONCE_BYTES:
        return _setting(view, caller, since, _paths_in(frame, lists))
    for _ in _setting(view, caller, since, list(_paths_in(frame, lists))):
        pass
    return b""


def _paths_in(frame: bytes, lists: tuple[_List, ...]) -> Iterator[tuple[_List, bytes]]:
    at = BODY_AT + 8
    for each in lists:
        count = _number_at(frame, at, 4)
        at += 4
        if count < 0:
            raise MarshallingError(
                "a list of paths in the setWatches request is null; send an empty list"
            )
        for _ in range(count):
            try:
                watched, at = jute.decode(_ListedPath, frame, at)
            except jute.DecodeError as error:
                raise MarshallingError(str(error)) from error
            yield each, watched.path.encode()


def _number_at(frame: bytes, at: int, size: int) -> int:
    if at + size > len(frame):
        raise MarshallingError(
            "the setWatches request ends within a list of paths; check the client library that sent"
            " it"
        )
    return int.from_bytes(frame[at : at + size], signed=True)


def _setting(
    view: ReadView, caller: Caller, since: int, paths: Iterable[tuple[_List, bytes]]
) -> Slices:
    """For each path, deliver the missed event or else set the watch.

    A long list takes several steps, and each path is looked up when its step comes. The client gets
    all missed events before any reply that shows a later state.
    """
    for place, (named_in, path) in enumerate(paths, 1):
        require_grant(view, caller, *right_to_watch(path, _KINDS[named_in]))
        record = event = None
        if named_in in _ONE_SHOTS:
            record = view.tree.node(path or ROOT)
            event = _missed(named_in, record, since)
        if event is None:
            view.watches.add(caller.watcher, path, _KINDS[named_in])
        # An event about a znode that the caller may not read is dropped, as at any delivery.
        elif record is None or may_read(znode.acl_of(record), caller.identities):
            caller.deliver(event, path, _CAUGHT_UP)
        elif caller.lose_watch is not None:
            caller.lose_watch(path or ROOT, event, _KINDS[named_in])
        if place % SLICE_PATHS == 0:
            yield
    return []


def _missed(named_in: _List, record: bytes | None, since: int) -> EventType | None:
    if named_in is _List.EXIST:
        return None if record is None else EventType.NODE_CREATED
    if record is None:
        return EventType.NODE_DELETED
    if named_in is _List.DATA:
        return EventType.NODE_DATA_CHANGED if znode.mzxid_of(record) > since else None
    return EventType.NODE_CHILDREN_CHANGED if znode.pzxid_of(record) > since else None


def _path_and_type(frame: bytes) -> tuple[bytes, WatcherType]:
    path, which = _PATH_AND_NUMBER.pair(frame, BODY_AT)
    if which not in _TYPES:
        raise MarshallingError(
            f"the watcher type must be from {min(_TYPES):d} to {max(_TYPES):d}, not {which}"
        )
    return path, WatcherType(which)
