"""Release notes: they record a release's message, its parts, and whether it is a revert.

A note is a child of the subtree's root that one transaction both creates and deletes. So it appears
in the history but never in the tree, and needs no permission outside the subtree. It is named like
the marker znodes of `update`, so the client's watches hide it.
"""

import json
from collections.abc import Sequence
from contextlib import suppress
from typing import Final

import attrs

from coord.base.frozen import frozen
from coord.base.wire.records import is_masked
from coord.client import Acl, Client, Id, Permission
from coord.client._base.znodes import MARK, child_of, new_marker
from coord.programs.publishing.edits import ZnodeEdit
from coord.programs.publishing.permissions import is_public

MESSAGE_BYTES_MAX: Final = 2000
ROOM: Final = 2048
"""The bytes that a transaction reserves for the path and the ACL of its release note."""


@frozen
class Note:
    """The release metadata that one transaction records in the history."""

    message: str = ""
    part: int = 1
    """The number of this transaction within the release."""
    has_more: bool = False
    """Whether another transaction was to follow. If none did, the release was interrupted."""
    reverts_to: int | None = None
    """For a revert, the zxid of the state that it restores."""

    @property
    def encoded(self) -> bytes:
        """The note as JSON, to be stored as a znode's data."""
        return json.dumps({"release": attrs.asdict(self)}).encode()

    @classmethod
    def read(cls, data: bytes) -> Note | None:
        """Parse the data of a marker znode. Return None if it is not a release note."""
        with suppress(
            ValueError, LookupError, TypeError, AttributeError, OverflowError, RecursionError
        ):
            fields = json.loads(data)["release"]
            zxid = None if fields.get("reverts_to") is None else int(fields["reverts_to"])
            return cls(
                str(fields["message"]), int(fields["part"]), bool(fields.get("has_more")), zxid
            )
        return None


def room_for(message: str) -> int:
    """Return how many bytes each transaction must reserve for a release note with this message."""
    return ROOM + len(Note(message).encoded)


async def edit_for(zk: Client, note: Note, root: str, edits: Sequence[ZnodeEdit]) -> ZnodeEdit:
    """Return the edit that records a note in the transaction of `edits`."""
    acl = await _acl_for(zk, root, edits)
    return ZnodeEdit(
        child_of(root, MARK + new_marker()), None, note.encoded, acl, is_history_only=True
    )


async def _acl_for(zk: Client, root: str, edits: Sequence[ZnodeEdit]) -> Sequence[Acl]:
    """Return an ACL for the release note that lets the readers of `root` read it in the history."""
    acl = next((each.acl for each in edits if each.path == root and each.acl), None)
    acl = acl or (await zk.get_acls(root))[0]
    known = [each for each in acl if not is_masked(each)]
    if len(known) == len(acl) or is_public(known):
        return known
    return [*known, Acl(Permission.READ, Id("auth", ""))]
