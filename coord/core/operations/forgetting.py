"""The FORGET operation, which makes every replica erase the past values of a znode or subtree."""

from typing import Final

from coord.base import jute
from coord.base.wire.errors import BadArguments
from coord.base.wire.requests import ForgetReply
from coord.core.operations.context import Context
from coord.core.operations.request_fields import Fields
from coord.core.state import record as znode
from coord.core.state.forget_marks import MARKS_MAX, ForgetMark
from coord.core.state.paths import is_path, parent_of
from coord.core.state.permissions import SUPER, identities_of

PATH_BYTES_MAX: Final = 4096
KEPT_MS: Final = 86_400_000
"""When the table of forget marks is full, only a super user may evict a mark younger than this. A
replica that has not yet applied an evicted mark must erase all older values from its history."""


def forget(context: Context, needs: int, fields: Fields) -> bytes:
    """Store a forget mark, if the ACL of the znode or its nearest existing ancestor permits it."""
    path, is_recursive = fields
    if len(path) > PATH_BYTES_MAX or not is_path(path):
        raise BadArguments
    tree = context.tree
    marks = context.forget_marks
    nearest = path
    while (record := tree.node(nearest)) is None:
        nearest = parent_of(nearest)
    context.require(needs, znode.acl_of(record))
    is_full = len(marks.all) == MARKS_MAX and tree.time_ms - marks.all[1].time_ms < KEPT_MS
    if is_full and SUPER not in identities_of(context.identities):
        refusal = (
            f"the ensemble was told to forget {MARKS_MAX} times within a day: try again tomorrow,"
            " or log in as the super user"
        )
        return jute.encode(ForgetReply(-1, refusal))
    czxid = znode.czxid_of(record) if nearest == path else -1
    identities = bytes(context.identities)
    marks.add(ForgetMark(tree.zxid, tree.time_ms, path, bool(is_recursive), czxid, identities))
    return jute.encode(ForgetReply(tree.zxid, ""))
