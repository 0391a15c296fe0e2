"""Limits the space that each user's status reports take, separately from quotas.

A client that may only read a configuration can still create reports beside it. If a quota counted
them, that client could make the owner's writes fail. So the record of each such znode names an
*account*, which pays for the znode until it is deleted. Each grantee has its own account, so one
reader cannot use up the space of another. The limits are part of the format level's rules.
"""

from hashlib import blake2b
from struct import Struct
from typing import Final

from coord.base.wire.errors import QuotaExceeded
from coord.core.state.store import Table
from coord.core.state.tree import DataTree

ZNODES_MAX: Final = 10_000
BYTES_MAX: Final = 16 << 20
"""The limit on the total size of the paths, ACLs and data of one account's znodes."""

_USAGE: Final = Struct(">qq")


def account_for(grantee: str) -> int:
    """Return the number of a grantee's account, which is positive."""
    return 1 + int.from_bytes(blake2b(grantee.encode(), digest_size=7).digest())


def charge(tree: DataTree, account: int, nodes: int, size: int) -> None:
    """Add znodes and bytes to an account, or raise QuotaExceeded. Negative numbers free space."""
    key = b"reports:%x" % account
    used_nodes, used_bytes = _USAGE.unpack(tree.row(Table.META, key) or bytes(_USAGE.size))
    used_nodes += nodes
    used_bytes += size
    if used_nodes > ZNODES_MAX or used_bytes > BYTES_MAX:
        raise QuotaExceeded
    if used_nodes or used_bytes:
        tree.put_row(Table.META, key, _USAGE.pack(used_nodes, used_bytes))
    else:
        tree.delete_row(Table.META, key)
