"""multiRead: several getData and getChildren, answered from one state.

1. Each part has its own result, which may be an error. No part sets a watch.
2. A short reply is made at once, from the store. A longer one goes on in slices, from a snapshot
   that is taken in the same step. The request is decoded only as far as it is answered.
3. Beyond REPLY_BYTES_MAX the whole request fails with BadArguments, as in ZooKeeper 3.9.7. Pulsar
   then halves its batch.
"""

from collections.abc import Generator, Iterator
from itertools import chain
from typing import Final

from coord.base.wire.errors import BadArguments, NoAuth, NoNode
from coord.base.wire.numbers import OpCode
from coord.base.wire.requests import GetDataRequest
from coord.core.operations.context import Caller, ReadView, require
from coord.core.operations.grant_checks import require_grant
from coord.core.operations.multi import PART_ERROR, PART_HEADER, PARTS_END
from coord.core.operations.queries import in_one_slice, next_slice, packed_texts
from coord.core.operations.request_fields import BODY_AT, Fields, MultiLayout, RequestLayout
from coord.core.operations.slices import (
    FEW_NAMES,
    REPLY_BYTES_MAX,
    SLICE_BYTES,
    SLICE_NAMES,
    SLICE_PATHS,
    Slices,
    work_of,
)
from coord.core.state import record as znode
from coord.core.state.access import TO_READ
from coord.core.state.paths import ROOT
from coord.core.state.store import Store, TreeMoment

_GET_DATA: Final = int(OpCode.GET_DATA)
_GET_CHILDREN: Final = int(OpCode.GET_CHILDREN)
MULTI_READ_LAYOUT: Final = MultiLayout(
    dict.fromkeys((_GET_DATA, _GET_CHILDREN), RequestLayout(GetDataRequest))
)
"""Each part is a path and a watch flag."""
_DATA: Final = PART_HEADER.pack(_GET_DATA, 0, 0)
_CHILDREN: Final = PART_HEADER.pack(_GET_CHILDREN, 0, 0)
_NO_NODE: Final = PART_ERROR.pack(OpCode.ERROR, 0, NoNode.code, NoNode.code)
_NO_AUTH: Final = PART_ERROR.pack(OpCode.ERROR, 0, NoAuth.code, NoAuth.code)
_LOOKUP_NAMES: Final = SLICE_NAMES // SLICE_PATHS
"""In a slice, a lookup counts as this many names."""

_Parts = Iterator[tuple[int, Fields]]


def multi_read(view: ReadView, caller: Caller, needs: int, frame: bytes) -> bytes | Slices:
    """Answer with the results of all parts."""
    store = view.store
    parts = MULTI_READ_LAYOUT.parts(frame, BODY_AT)
    results: list[bytes] = []
    size = work = 0
    for part in parts:
        path: bytes = part[1][0] or ROOT
        record, result = _result_or_head(view, caller, needs, part, store)
        work += work_of(len(record or b""))
        is_whole = True
        if record is not None and result.startswith(_CHILDREN):
            count = znode.children_of(record)
            work += count
            names = _few_names(store, path, count) if work <= SLICE_NAMES else None
            is_whole = names is not None
            result += packed_texts(names or [])
        size += len(result)
        if not is_whole or work > SLICE_NAMES or size > SLICE_BYTES:
            return _sliced(view, caller, needs, chain([part], parts), b"".join(results))
        results.append(result)
    results.append(PARTS_END)
    return b"".join(results)


def _result_or_head(
    view: ReadView, caller: Caller, needs: int, part: tuple[int, Fields], tree: Store | TreeMoment
) -> tuple[bytes | None, bytes]:
    """Return the znode record and the encoded result for one operation of a multiRead.

    For getChildren, the result ends after the number of children: the caller appends the names.
    """
    path: bytes = part[1][0] or ROOT
    record = None
    try:
        require_grant(view, caller, path, TO_READ)
        record = tree.get(path) if path.startswith(ROOT) else None
        if record is None:
            return None, _NO_NODE
        require(needs, znode.acl_of(record), caller)
    except NoAuth:
        return record, _NO_AUTH
    if part[0] == _GET_DATA:
        return record, _DATA + znode.body_of(record)
    return record, _CHILDREN + znode.children_of(record).to_bytes(4, "big")


def _few_names(store: Store, path: bytes, count: int) -> list[bytes] | None:
    return store.children(path) if count <= FEW_NAMES else in_one_slice(store.listing(path))


def _sliced(view: ReadView, caller: Caller, needs: int, parts: _Parts, begun: bytes) -> Slices:
    """Answer the remaining parts; `begun` holds the results of the earlier ones."""
    moment = view.store.moment()
    pieces = _pieces(view, moment, caller, needs, parts)
    reply = [begun]
    size = len(begun)
    try:
        yield size
        while taken := _next_pieces(pieces):
            size += len(taken)
            if size > REPLY_BYTES_MAX:
                raise BadArguments(
                    f"the reply would have more than {REPLY_BYTES_MAX} bytes: read fewer znodes at"
                    " once"
                )
            reply.append(taken)
            yield size
    finally:
        pieces.close()
        moment.close()
    reply.append(PARTS_END)
    return reply


def _next_pieces(pieces: Iterator[tuple[bytes, int]]) -> bytes:
    """Return one slice of the reply; nothing at its end."""
    taken: list[bytes] = []
    size = work = 0
    for piece, its_work in pieces:
        taken.append(piece)
        size += len(piece)
        work += its_work
        if size >= SLICE_BYTES or work >= SLICE_NAMES:
            break
    return b"".join(taken)


def _pieces(
    view: ReadView, moment: TreeMoment, caller: Caller, needs: int, parts: _Parts
) -> Generator[tuple[bytes, int]]:
    """Yield the results piece by piece, each with the work that it took, counted in names."""
    for part in parts:
        path: bytes = part[1][0] or ROOT
        record, result = _result_or_head(view, caller, needs, part, moment)
        yield result, _LOOKUP_NAMES * work_of(len(path) + len(record or b""))
        if record is not None and result.startswith(_CHILDREN) and znode.children_of(record):
            listing = moment.listing(path)
            try:
                while names := next_slice(listing, SLICE_NAMES // 5):
                    yield packed_texts(names), len(names) + _LOOKUP_NAMES
            finally:
                listing.close()
