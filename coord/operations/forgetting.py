"""FORGET sets a mark, by which every replica removes the past values of a znode or a subtree."""

from typing import Final

from coord import jute
from coord.operations.context import Context
from coord.operations.request_fields import Fields
from coord.state import record as znode
from coord.state.forget_marks import MARKS_MAX, ForgetMark
from coord.state.paths import is_path, parent_of
from coord.state.permissions import SUPER, identities_of
from coord.wire.errors import BadArguments
from coord.wire.requests import ForgetReply

PATH_BYTES_MAX: Final = 4096
KEPT_MS: Final = 86_400_000
"""Only a super user may push out a younger mark: a history that has missed it loses all values."""


def forget(context: Context, needs: int, fields: Fields) -> bytes:
    """Set a mark. The ACL of the znode, or of its nearest ancestor that exists, must permit it."""
    path, is_recursive = fields
    if len(path) > PATH_BYTES_MAX or not is_path(path):
        raise BadArguments
    tree, marks, nearest = context.tree, context.forget_marks, path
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
