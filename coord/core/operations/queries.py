"""Reading znodes: exists, getData, the children, the counts, the ephemerals.

Reads do not validate paths: an illegal path is simply not found. The empty path means the root. A
long reply is built in *slices*, by a generator, so that other clients are served in between.
"""

from contextlib import closing
from typing import Final

from librt.strings import BytesWriter, read_i32_be, write_i32_be

from coord.base import jute
from coord.base.wire import reservations
from coord.base.wire.errors import BadArguments, MarshallingError, NoNode
from coord.base.wire.numbers import (
    ABILITIES,
    ABILITIES_PATH,
    ACCESS,
    NEWER_ABILITIES,
    PERMISSIONS_VERSION,
    REQUEST_LIMIT,
    OpCode,
)
from coord.base.wire.requests import (
    GetAllChildrenNumberRequest,
    GetDataRequest,
    GetEphemeralsRequest,
    WhereaboutsReply,
)
from coord.core.operations.context import Caller, ReadView, require
from coord.core.operations.request_fields import BODY_AT, PairLayout, RequestLayout
from coord.core.operations.slices import (
    FEW_NAMES,
    REPLY_BYTES_MAX,
    SLICE_BYTES,
    SLICE_NAMES,
    SLICE_PATHS,
    Slices,
    descend,
    tally,
    work_of,
)
from coord.core.state import record as znode
from coord.core.state.access_rows import Whereabouts
from coord.core.state.genesis import ACCESS_LEVEL, RESERVATIONS_LEVEL
from coord.core.state.paths import ROOT
from coord.core.state.record import ACL_LENGTH_AT, OPEN_ACL_PREFIXED, OPEN_BODY_AT, STAT_SIZE
from coord.core.state.sessions import path_in
from coord.core.state.store import Listing, Store
from coord.core.state.watches import WatchKind

_DATA: Final = int(WatchKind.DATA)
_CHILDREN: Final = int(WatchKind.CHILDREN)

SURPRISING_BYTES: Final = 256 << 10
"""The estimate for a reply whose size cannot be foreseen, and the least for one that is built in
slices. Back pressure then queues no more than `SLICED_MAX` of them between a client's writes."""
NAME_BYTES: Final = 32
_GET_DATA: Final = int(OpCode.GET_DATA)
_EXISTS: Final = int(OpCode.EXISTS)
_LISTS: Final = frozenset({int(OpCode.GET_CHILDREN), int(OpCode.GET_CHILDREN2)})
_ABILITIES_PATH: Final = ABILITIES_PATH.encode()

_PATH_AND_WATCH: Final = PairLayout(GetDataRequest)
"""Fits exists, getData and getChildren."""
_PATH: Final = RequestLayout(GetAllChildrenNumberRequest)
_PREFIX: Final = RequestLayout(GetEphemeralsRequest)


def foresee(view: ReadView, frame: bytes, written: int) -> int:
    """Estimate the size of the reply to a read; for getData, at least `written`."""
    opcode = read_i32_be(frame, BODY_AT - 4)
    if opcode == _EXISTS:
        return STAT_SIZE
    if opcode != _GET_DATA and opcode not in _LISTS:
        return SURPRISING_BYTES
    try:
        record = view.tree.node(_PATH_AND_WATCH.pair(frame, BODY_AT)[0] or ROOT)
    except MarshallingError:
        return 0
    if opcode == _GET_DATA:
        return written if record is None else max(len(record), written)
    count = 0 if record is None else znode.children_of(record)
    return max(count * NAME_BYTES, SURPRISING_BYTES if count > SLICE_NAMES else 0)


def exists(view: ReadView, caller: Caller, needs: int, frame: bytes) -> bytes:
    """Answer with the Stat. A watch is set even if the znode does not exist."""
    path, watch = _PATH_AND_WATCH.pair(frame, BODY_AT)
    record = view.tree.node(path or ROOT)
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
    record = view.store.get(path) if path[:1] == ROOT else view.tree.node(path or ROOT)
    if record is None:
        if path == _ABILITIES_PATH:
            return _abilities(view, caller)
        raise NoNode
    if record[ACL_LENGTH_AT:OPEN_BODY_AT] == OPEN_ACL_PREFIXED:
        body = record[OPEN_BODY_AT:]
    else:
        require(needs, znode.acl_of(record), caller)
        body = znode.body_of(record)
    if watch:
        view.watches.add(caller.watcher, path, _DATA)
    return body


def _abilities(view: ReadView, caller: Caller) -> bytes:
    words = [*ABILITIES]
    if view.settings.format_level >= ACCESS_LEVEL:
        words += [*NEWER_ABILITIES, ACCESS + view.access_table.mode]
        words.append(_permissions_version(view, caller))
    if view.settings.format_level >= RESERVATIONS_LEVEL:
        words.append(reservations.ABILITY)
    if caller.raised_request_bytes:
        words.append(f"{REQUEST_LIMIT}{caller.raised_request_bytes}")
    text = " ".join(words).encode()
    return len(text).to_bytes(4, "big") + text + bytes(STAT_SIZE)


def _permissions_version(view: ReadView, caller: Caller) -> str:
    """Return a version that changes when permissions may have changed what a client can read.

    Such changes trigger no watch, so clients compare this version to detect them.
    """
    hidden = 0 if caller.count_hidden is None else caller.count_hidden()
    # Unmatched passwords count too: they are verified again only shortly after a user changes.
    counts = [view.tree.acl_changes, view.access_table.version, len(caller.unproven), hidden]
    return PERMISSIONS_VERSION + ".".join(map(str, counts))


def whereabouts(view: ReadView, caller: Caller, needs: int, frame: bytes) -> bytes:
    """Reply with the address, host name and pid of the client that owns an ephemeral znode."""
    record = readable(view, caller, needs, _PATH.fields(frame, BODY_AT)[0])
    known = view.sessions.whereabouts(znode.owner_of(record)) or Whereabouts()
    return jute.encode(WhereaboutsReply(known.address, known.host, known.pid))


def get_children(view: ReadView, caller: Caller, needs: int, frame: bytes) -> bytes | Slices:
    """Answer with the names of the children."""
    return _children(view, caller, needs, frame, with_stat=False)


def get_children2(view: ReadView, caller: Caller, needs: int, frame: bytes) -> bytes | Slices:
    """Answer with the names of the children and the parent's Stat."""
    return _children(view, caller, needs, frame, with_stat=True)


def get_all_children_number(
    view: ReadView, caller: Caller, needs: int, frame: bytes
) -> bytes | Slices:
    """Answer with the number of descendants."""
    path: bytes = _PATH.fields(frame, BODY_AT)[0]
    record = readable(view, caller, needs, path)
    count = view.tree.descendants(path or ROOT, record)
    if count is None:
        count = _few_descendants(view, path)
    return _sliced_descendants(view, path) if count is None else count.to_bytes(4, "big")


def get_ephemerals(view: ReadView, caller: Caller, _needs: int, frame: bytes) -> bytes | Slices:
    """Answer with the caller's ephemeral znodes. The prefix may end inside a name."""
    prefix: bytes = _PREFIX.fields(frame, BODY_AT)[0][4:]
    if prefix.strip() in (b"", ROOT):
        prefix = b""
    paths = in_one_slice(view.sessions.ephemeral_listing(caller.session_id))
    if paths is None:
        return _sliced_ephemerals(view, caller, prefix)
    paths = sorted(_paths_in(paths, prefix))
    return len(paths).to_bytes(4, "big") + packed_texts(paths)


def _children(
    view: ReadView, caller: Caller, needs: int, frame: bytes, *, with_stat: bool
) -> bytes | Slices:
    path, watch = _PATH_AND_WATCH.pair(frame, BODY_AT)
    record = readable(view, caller, needs, path)
    count = znode.children_of(record)
    stat = record[-STAT_SIZE:] if with_stat else b""
    names = _names_at_once(view.store, path or ROOT, count) if count <= SLICE_NAMES else None
    if names is None:
        return _sliced_children(view, caller, path, watch, stat)
    if watch:
        view.watches.add(caller.watcher, path, _CHILDREN)
    return len(names).to_bytes(4, "big") + packed_texts(names) + stat


def _names_at_once(store: Store, path: bytes, count: int) -> list[bytes] | None:
    """Return the `count` names of a znode's children, or None if they exceed one slice."""
    names = store.cached_children(path, count)
    if names is not None and sum(len(name) for name in names) <= SLICE_BYTES:
        return names
    return store.children(path) if count <= FEW_NAMES else in_one_slice(store.listing(path))


def next_slice(listing: Listing, count: int = SLICE_NAMES) -> list[bytes]:
    """Return the next slice of a listing; nothing at its end."""
    values: list[bytes] = []
    size = 0
    while size < SLICE_BYTES and (few := listing.take(min(FEW_NAMES, count - len(values)))):
        values += few
        size += sum(map(len, few))
    return values


def in_one_slice(listing: Listing) -> list[bytes] | None:
    """Return all values, or None if they exceed one slice. Close the listing."""
    try:
        values = next_slice(listing)
        return None if listing.take(1) else values
    finally:
        listing.close()


def _sliced_children(
    view: ReadView, caller: Caller, path: bytes, watch: int, stat: bytes
) -> Slices:
    if watch:
        view.watches.add(caller.watcher, path, _CHILDREN)
    return (yield from _sliced(view.store.listing(path or ROOT), stat))


def _few_descendants(view: ReadView, path: bytes) -> int | None:
    """Count a znode's descendants at once; None if they are too many."""
    count = work = 0
    with closing(descend(view.store, path)) as found:
        for each, record in found:
            count += 1
            work += work_of(len(each) + len(record))
            if work + znode.children_of(record) > SLICE_PATHS:
                return None
    return count - 1


def _sliced_descendants(view: ReadView, path: bytes) -> Slices:
    with closing(tally(view.store, path)) as slices:
        while (total := next(slices)) is None:
            yield
    return [(total[0] - 1).to_bytes(4, "big")]


def _sliced_ephemerals(view: ReadView, caller: Caller, prefix: bytes) -> Slices:
    listing = view.sessions.ephemeral_listing(caller.session_id)
    return (yield from _sliced(listing, b"", prefix))


def _sliced(listing: Listing, end: bytes, prefix: bytes | None = None) -> Slices:
    """Encode a long listing in slices, followed by `end`.

    With a prefix, the listing holds rows of EPHEMERALS, and only matching paths are kept.
    """
    parts = [b""]
    count = 0
    size = 0
    try:
        while rows := next_slice(listing):
            names = rows if prefix is None else _paths_in(rows, prefix)
            parts.append(packed_texts(names))
            count += len(names)
            size += len(parts[-1])
            if size > REPLY_BYTES_MAX:
                raise MarshallingError(
                    f"the list would have more than {REPLY_BYTES_MAX} bytes: spread the znodes"
                    " over several parents"
                )
            yield size
    finally:
        listing.close()
    parts[0] = count.to_bytes(4, "big")
    parts.append(end)
    return parts


def _paths_in(rows: list[bytes], prefix: bytes) -> list[bytes]:
    return [path for path in map(path_in, rows) if path.startswith(prefix)]


def packed_texts(texts: list[bytes]) -> bytes:
    """Encode the items of a list of texts, without their count."""
    packed = BytesWriter()
    for text in texts:
        write_i32_be(packed, len(text))
        packed.write(text)
    return packed.getvalue()


def readable(view: ReadView, caller: Caller, needs: int, path: bytes) -> bytes:
    """Return a znode's record; raises NoNode and NoAuth."""
    record = view.tree.node(path or ROOT)
    if record is None:
        raise NoNode
    require(needs, znode.acl_of(record), caller)
    return record
