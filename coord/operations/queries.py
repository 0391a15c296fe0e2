"""Reading znodes: exists, getData, the children, the counts, the ephemerals.

Every function here takes the view, who calls, the permission its row demands and the whole frame
(xid, op code, body from offset 8); it returns the body of the reply or raises its error.

What a read answers lies in the record as it goes out, so a read is a few cuts. Reads look a path
up as it comes: what is no legal path is just not there, but for the empty one, which is the root.
"""

from contextlib import closing
from typing import Final

from librt.strings import BytesWriter, read_i32_be, write_i32_be

from coord.operations.context import Caller, ReadView, require
from coord.operations.layout import BODY_AT, PairLayout, RequestLayout
from coord.operations.slices import (
    FEW_NAMES,
    SLICE_BYTES,
    SLICE_NAMES,
    SLICE_PATHS,
    Slices,
    check_size,
    descend,
    tally,
    work_of,
)
from coord.state import record as znode
from coord.state.paths import ROOT
from coord.state.record import ACL_LENGTH_AT, OPEN_ACL_PREFIXED, OPEN_BODY_AT, STAT_SIZE
from coord.state.sessions import path_in
from coord.state.store import Listing
from coord.state.watches import WatchKind
from coord.wire.errors import BadArguments, MarshallingError, NoNode
from coord.wire.numbers import OpCode
from coord.wire.requests import (
    GetAllChildrenNumberRequest,
    GetDataRequest,
    GetEphemeralsRequest,
)

_DATA: Final = int(WatchKind.DATA)
_CHILDREN: Final = int(WatchKind.CHILDREN)

SURPRISING_BYTES: Final = 256 << 10
"""What an answer counts for that cannot be foreseen."""
NAME_BYTES: Final = 32
"""What the name of a child counts for."""
_GET_DATA: Final = int(OpCode.GET_DATA)
_EXISTS: Final = int(OpCode.EXISTS)
_LISTS: Final = frozenset({int(OpCode.GET_CHILDREN), int(OpCode.GET_CHILDREN2)})

_PATH_AND_WATCH: Final = PairLayout(GetDataRequest)
"""Of exists, getData and getChildren alike."""
_PATH: Final = RequestLayout(GetAllChildrenNumberRequest)
_PREFIX: Final = RequestLayout(GetEphemeralsRequest)


def foresee(view: ReadView, frame: bytes, written: int) -> int:
    """Return about how long the answer to a read would be; at least `written` where that fits."""
    opcode = read_i32_be(frame, BODY_AT - 4)
    if opcode == _EXISTS:
        return STAT_SIZE
    if opcode != _GET_DATA and opcode not in _LISTS:
        return SURPRISING_BYTES
    try:
        record = _node(view, _PATH_AND_WATCH.pair(frame, BODY_AT)[0])
    except MarshallingError:
        return 0
    if opcode == _GET_DATA:
        return written if record is None else max(len(record), written)
    return 0 if record is None else znode.children_of(record) * NAME_BYTES


def exists(view: ReadView, caller: Caller, needs: int, frame: bytes) -> bytes:
    """Answer with the Stat; a watch stays even where there is no node yet."""
    path, watch = _PATH_AND_WATCH.pair(frame, BODY_AT)
    record = _node(view, path)
    if record is None:
        if 0 in path:
            raise BadArguments
        if watch:
            view.watches.add(caller.watcher, path, _DATA)
        raise NoNode
    if record[ACL_LENGTH_AT:OPEN_BODY_AT] != OPEN_ACL_PREFIXED:
        require(needs, znode.acl_of(record), caller)
    if watch:
        view.watches.add(caller.watcher, path, _DATA)
    return record[-STAT_SIZE:]


def get_data(view: ReadView, caller: Caller, needs: int, frame: bytes) -> bytes:
    """Answer with data and Stat; the hottest of all reads."""
    path, watch = _PATH_AND_WATCH.pair(frame, BODY_AT)
    record = view.store.get(path) if path[:1] == ROOT else _node(view, path)
    if record is None:
        raise NoNode
    if record[ACL_LENGTH_AT:OPEN_BODY_AT] == OPEN_ACL_PREFIXED:
        body = record[OPEN_BODY_AT:]
    else:
        require(needs, znode.acl_of(record), caller)
        body = znode.body_of(record)
    if watch:
        view.watches.add(caller.watcher, path, _DATA)
    return body


def get_children(view: ReadView, caller: Caller, needs: int, frame: bytes) -> bytes | Slices:
    """Answer with the names of the children."""
    path, watch = _PATH_AND_WATCH.pair(frame, BODY_AT)
    record = _readable(view, caller, needs, path)
    return _children(view, caller, path, watch, znode.children_of(record), b"")


def get_children2(view: ReadView, caller: Caller, needs: int, frame: bytes) -> bytes | Slices:
    """Answer with the names of the children and the parent's Stat."""
    path, watch = _PATH_AND_WATCH.pair(frame, BODY_AT)
    record = _readable(view, caller, needs, path)
    return _children(view, caller, path, watch, znode.children_of(record), record[-STAT_SIZE:])


def get_all_children_number(
    view: ReadView, caller: Caller, needs: int, frame: bytes
) -> bytes | Slices:
    """Answer with the number of descendants."""
    path: bytes = _PATH.fields(frame, BODY_AT)[0]
    record = _readable(view, caller, needs, path)
    count = view.tree.descendants(path or ROOT, record)
    if count is None:
        count = _few_descendants(view, path)
    return _sliced_descendants(view, path) if count is None else count.to_bytes(4, "big")


def get_ephemerals(view: ReadView, caller: Caller, _needs: int, frame: bytes) -> bytes | Slices:
    """Answer with the caller's own ephemeral nodes; the prefix is one of text, not of parts."""
    prefix: bytes = _PREFIX.fields(frame, BODY_AT)[0][4:]
    if prefix.strip() in (b"", ROOT):
        prefix = b""
    paths = _in_one_slice(view.sessions.ephemeral_listing(caller.session_id))
    if paths is None:
        return _sliced_ephemerals(view, caller, prefix)
    paths = sorted(_paths_in(paths, prefix))
    return len(paths).to_bytes(4, "big") + _packed(paths)


def _children(
    view: ReadView, caller: Caller, path: bytes, watch: int, count: int, stat: bytes
) -> bytes | Slices:
    """Return the names of so many children as they go out, and what follows them."""
    names: list[bytes] | None = None
    if count <= FEW_NAMES:
        names = view.store.children(path or ROOT)
    elif count <= SLICE_NAMES:
        names = _in_one_slice(view.store.listing(path or ROOT))
    if names is None:
        return _sliced_children(view, caller, path, watch, stat)
    if watch:
        view.watches.add(caller.watcher, path, _CHILDREN)
    return len(names).to_bytes(4, "big") + _packed(names) + stat


def next_slice(listing: Listing, count: int = SLICE_NAMES) -> list[bytes]:
    """Return as many values as one slice may have; none when there are no more."""
    values: list[bytes] = []
    size = 0
    while size < SLICE_BYTES and (few := listing.take(min(FEW_NAMES, count - len(values)))):
        values += few
        size += sum(map(len, few))
    return values


def _in_one_slice(listing: Listing) -> list[bytes] | None:
    """Return all values, and close the listing; None: they are more than a slice."""
    try:
        values = next_slice(listing)
        return None if listing.take(1) else values
    finally:
        listing.close()


def _sliced_children(
    view: ReadView, caller: Caller, path: bytes, watch: int, stat: bytes
) -> Slices:
    """Return the names of very many children, and what follows them."""
    if watch:
        view.watches.add(caller.watcher, path, _CHILDREN)
    listing = view.store.listing(path or ROOT)
    return (yield from _sliced(listing, stat))


def _few_descendants(view: ReadView, path: bytes) -> int | None:
    """Look at all descendants of a node and return their number; None: they are too many."""
    count = work = 0
    with closing(descend(view.store, path)) as found:
        for each, record in found:
            count += 1
            work += work_of(len(each) + len(record))
            if work + znode.children_of(record) > SLICE_PATHS:
                return None
    return count - 1


def _sliced_descendants(view: ReadView, path: bytes) -> Slices:
    """Return the number of very many descendants."""
    with closing(tally(view.store, path)) as slices:
        while (total := next(slices)) is None:
            yield
    return [(total[0] - 1).to_bytes(4, "big")]


def _sliced_ephemerals(view: ReadView, caller: Caller, prefix: bytes) -> Slices:
    """Return the paths of very many ephemeral nodes, in any order."""
    listing = view.sessions.ephemeral_listing(caller.session_id)
    return (yield from _sliced(listing, b"", prefix))


def _sliced(listing: Listing, end: bytes, prefix: bytes | None = None) -> Slices:
    """Return a very long listing, slice by slice, and the end of the body.

    With a prefix the listing is one of ephemeral nodes: return the paths that begin so.
    """
    parts, count, size = [b""], 0, 0
    try:
        while rows := next_slice(listing):
            names = rows if prefix is None else _paths_in(rows, prefix)
            parts.append(_packed(names))
            count += len(names)
            size += len(parts[-1])
            check_size(size)
            yield size
    finally:
        listing.close()
    parts[0] = count.to_bytes(4, "big")
    parts.append(end)
    return parts


def _paths_in(rows: list[bytes], prefix: bytes) -> list[bytes]:
    return [path for path in map(path_in, rows) if path.startswith(prefix)]


def _packed(texts: list[bytes]) -> bytes:
    """Return texts as they go out, each behind its length."""
    packed = BytesWriter()
    for text in texts:
        write_i32_be(packed, len(text))
        packed.write(text)
    return packed.getvalue()


def _readable(view: ReadView, caller: Caller, needs: int, path: bytes) -> bytes:
    """Return the record of a node that the caller may read, or raise."""
    record = _node(view, path)
    if record is None:
        raise NoNode
    require(needs, znode.acl_of(record), caller)
    return record


def _node(view: ReadView, path: bytes) -> bytes | None:
    """Return the record of a node, or None; the path may be anything a client sends."""
    if path[:1] == ROOT:
        return view.store.get(path)
    return None if path else view.store.get(ROOT)
