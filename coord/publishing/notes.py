"""What the history keeps about a release besides its changes: its message, and its parts.

A transaction carries a *note* as a child of the root that it creates and deletes again. So no state
of the tree has the note, and it needs no right outside the subtree. Its name is that of a mark of
`update`, which watches hide.
"""

import json
from collections.abc import Sequence
from contextlib import suppress
from typing import Final

import attrs

from coord.client import Acl, Client, Id, NoAuth, NoNode, Permission, QuotaExceeded
from coord.client.znodes import MARK, child_of, new_marker
from coord.frozen import frozen
from coord.publishing.edits import PublishError, ZnodeEdit, commit, fitting
from coord.publishing.permissions import is_masked, is_public

MESSAGE_BYTES_MAX: Final = 2000
ROOM: Final = 2048
"""For the path and the ACL of a note."""


@frozen
class Note:
    """What one transaction says of its release."""

    message: str = ""
    part: int = 1
    """The number of this transaction within the release."""

    @property
    def encoded(self) -> bytes:
        """The data of its znode."""
        return json.dumps({"release": attrs.asdict(self)}).encode()

    @classmethod
    def read(cls, data: bytes) -> "Note | None":
        """Return the note in the data of a mark; None if they are something else."""
        with suppress(ValueError, LookupError, TypeError, OverflowError, RecursionError):
            told = json.loads(data)["release"]
            return cls(str(told["message"]), int(told["part"]))
        return None


def room_for(message: str) -> int:
    """Return the bytes that each transaction leaves for its note."""
    return ROOM + len(Note(message).encoded)


async def commit_with(
    zk: Client, edits: Sequence[ZnodeEdit], root: str, note: Note, spare: int
) -> None:
    """Commit edits with their note. Without a message, the note is left out if it is in the way."""
    if note != Note():
        try:
            path = child_of(root, MARK + new_marker())
            acl = await _acl_for(zk, root, edits)
            passing = ZnodeEdit(path, None, note.encoded, acl, is_passing=True)
            if fitting([passing], edits, spare):
                await commit(zk, [*edits, passing])
                return
            if note.message and note.part == 1:
                raise PublishError(
                    "the first transaction has no room for the message: leave out --message"
                )
        except (NoAuth, NoNode, QuotaExceeded) as error:
            if note.message:
                error.add_note(f"--message needs the rights to create and delete a child of {root}")
                raise
    await commit(zk, edits)


async def _acl_for(zk: Client, root: str, edits: Sequence[ZnodeEdit]) -> Sequence[Acl]:
    """Return an ACL by which the root's readers may read the note in the history."""
    acl = next((each.acl for each in edits if each.path == root and each.acl), None)
    acl = acl or (await zk.get_acls(root))[0]
    known = [each for each in acl if not is_masked(each)]
    if len(known) == len(acl) or is_public(known):
        return known
    return [*known, Acl(Permission.READ, Id("auth", ""))]
