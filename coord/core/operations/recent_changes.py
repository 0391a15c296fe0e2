"""CHANGES reads the recent changes of a znode or a subtree, with their data.

Rules

1. The request names the place after which to begin, and the reply the place where it ends. The
   replica remembers nothing in between, so a slow reader costs no memory.
2. A reply ends after a few milliseconds of work, even within a transaction. The client joins the
   parts.
3. The caller must be allowed to read a znode at the time of its change, now, and at its delete.
   The last two also apply to each ancestor, from the requested path down to it.
4. A reply that reaches the present sets a *bell*: a watch on the path with `BELL` before it. A bell
   rings once, at the next change, whatever the ACL of that change. So a reader that has lost its
   right to read asks again, and gets NoAuth.
5. A reader that reaches a value erased by `coord history forget` is told that its place is too old,
   so it never misses a change unknowingly.
"""

from typing import Final

from coord.base import jute
from coord.base.wire.errors import BadArguments
from coord.base.wire.numbers import EventType
from coord.base.wire.requests import ALL_OF_ZXID, ChangesReply, ChangesRequest, ChangeTold, bell_of
from coord.core.operations.context import Caller, ReadView, require
from coord.core.operations.request_fields import decoded
from coord.core.operations.slices import SLICE_PATHS, work_of
from coord.core.state import record as znode
from coord.core.state.paths import child_of, is_path, parent_of
from coord.core.state.permissions import may_read
from coord.core.state.recent_changes import Place, changes_in
from coord.core.state.watches import WatchKind

REPLY_BYTES: Final = 256 << 10
"""A reply ends with the block that takes it over this size."""
BLOCK_WORK: Final = 8
"""Searching a block for the path counts as this many lookups."""


class _Forgotten(Exception):  # noqa: N818 - says what is wrong
    """The reader has reached an erased value. The argument is the zxid of the forget mark."""


class _ReadCheck:
    """Checks that a caller may read a changed znode and its ancestors up to the requested path.

    It uses the current ACLs and the final ACLs of deleted znodes. `_collect` checks the ACL that
    applied at the time of the change.
    """

    def __init__(self, view: ReadView, caller: Caller, top: bytes) -> None:
        self._view = view
        self._who = caller.identities
        self._top = top
        self._readable_now: dict[bytes, bool] = {}
        self.work = 0

    def permits(self, path: bytes, zxid: int) -> bool:
        view = self._view
        who = self._who
        while True:
            if path not in self._readable_now:
                now = view.store.get(path)
                self._readable_now[path] = not now or may_read(znode.acl_of(now), who)
                self.work += work_of(len(now or b""))
            last = view.recent.last_acls(path, zxid)
            self.work += len(last)
            if not self._readable_now[path] or not all(may_read(acl, who) for acl in last):
                return False
            if path == self._top:
                return True
            path = parent_of(path)


def changes(view: ReadView, caller: Caller, needs: int, frame: bytes) -> bytes:
    """Answer with the next changes. There are none if the place is too old, or not reached yet."""
    request = decoded(ChangesRequest, frame)
    path = request.path.encode()
    after = (request.zxid, request.number)
    if not is_path(path):
        raise BadArguments
    if (record := view.tree.node(path)) is not None:
        require(needs, znode.acl_of(record), caller)
    lost_zxid = view.recent.lost_zxid
    present = (view.tree.zxid, ALL_OF_ZXID)
    if not (lost_zxid, ALL_OF_ZXID) <= after <= present:
        return jute.encode(
            ChangesReply(lost_zxid, *min(after, present), is_bell_set=False, changes=())
        )
    try:
        told, end = _collect(view, caller, request)
    except _Forgotten as mark:
        return jute.encode(ChangesReply(mark.args[0], *after, is_bell_set=False, changes=()))
    is_bell_set = end is None and request.watch
    if is_bell_set:
        kind = WatchKind.RECURSIVE if request.is_recursive else WatchKind.PERSISTENT
        bell = bell_of(request.path, is_recursive=request.is_recursive)
        view.watches.add(caller.watcher, bell.encode(), kind)
        view.recent.has_readers = True
    return jute.encode(ChangesReply(lost_zxid, *(end or present), is_bell_set, tuple(told)))


def _collect(
    view: ReadView, caller: Caller, request: ChangesRequest
) -> tuple[list[ChangeTold], Place | None]:
    """Return the changes of one reply, and where it ends; None: at the present."""
    top = request.path.encode()
    after = (request.zxid, request.number)
    below = (child_of(top, b""),) if request.is_recursive else ()
    told: list[ChangeTold] = []
    check = _ReadCheck(view, caller, top)
    size = 0
    marks = [each for each in view.forget_marks.all if each.zxid >= request.zxid]
    reached = after
    for block, end in view.recent.blocks_after(after):
        if check.work >= SLICE_PATHS or size >= REPLY_BYTES:
            return told, reached
        reached = end
        check.work += BLOCK_WORK
        for zxid, event, path, content in changes_in(block, after, top):
            check.work += 1 + len(marks)
            if path != top and not path.startswith(below):
                continue
            is_gone = event == EventType.NODE_DELETED
            acl = content if is_gone else znode.acl_of(content)
            if check.permits(path, zxid) and may_read(acl, caller.identities):
                for mark in () if is_gone else reversed(marks):
                    if mark.covers(zxid, path, content):
                        raise _Forgotten(mark.zxid)
                body = b"" if is_gone else znode.body_of(content)
                told.append(ChangeTold(zxid, event, path.decode(), body))
                size += len(path) + len(body)
    return told, None
