"""Makes sure that every reader of a configuration can report to `apply --wait`.

A reader that may not create its report znode only logs a warning, and the wait would miss it. So
every client that may read the configuration needs the CREATE permission on the report folder. A
missing folder is created with such an ACL. The ACL of an existing folder is never changed.
"""

from collections.abc import Iterable, Sequence
from contextlib import suppress
from typing import Final, NamedTuple

from coord.client import Acl, Client, NoAuth, NodeExists, NoNode, Permission
from coord.client.releases import REPORTS
from coord.client.znodes import parent_of
from coord.publishing.permissions import access_mode, is_masked, is_public
from coord.state.genesis import OPEN
from coord.state.permissions import user_name

_TO_REPORT: Final = Permission.CREATE | Permission.DELETE | Permission.READ


class Hearing(NamedTuple):
    """Whether the ACLs let all readers of a configuration create their report znodes."""

    was_opened: bool = False
    """Whether this command has just created the report folder."""
    doubt: str = ""
    """Why some readers cannot report; empty if all can."""
    hears_writers: bool = False
    """Whether at least the logins that may write the configuration can report."""


async def let_readers_report(zk: Client, root: str) -> Hearing:
    """Create the report folder if the readers cannot, and return whether all of them can report."""
    folder = root + REPORTS
    own = None if root == "/" else await _acl_of(zk, root)
    if own is None:
        return Hearing()
    readers = [Acl(e.perms | _TO_REPORT, e.id) for e in own if e.perms & Permission.READ]
    hears_writers = False
    with suppress(NoAuth):
        if await zk.exists(folder) is None:
            if await _can_create_folder(zk, root, own, readers):
                return Hearing()
            with suppress(NodeExists):
                if known := [each for each in readers if not is_masked(each)]:
                    await zk.create(folder, acl=known, idempotent=True)
                    if not _shut_out(readers, known):
                        return Hearing(was_opened=True)
        with suppress(NoNode):
            if not (unheard := _shut_out(readers, (await zk.get_acls(folder))[0])):
                return Hearing()
            hears_writers = not any(each.perms & Permission.WRITE for each in unheard)
    doubt = f"not all who may read {root} may create a report below {folder}"
    return Hearing(doubt=doubt, hears_writers=hears_writers)


async def _acl_of(zk: Client, path: str) -> Sequence[Acl] | None:
    with suppress(NoNode, NoAuth):
        return (await zk.get_acls(path))[0]
    return None


async def _can_create_folder(
    zk: Client, root: str, own: Sequence[Acl], readers: Sequence[Acl]
) -> bool:
    """Whether a reader can create the report folder itself, with an ACL that admits the others."""
    if not is_public(own, Permission.CREATE):
        # The root has a restrictive ACL. Its readers probably use such an ACL by default too, so a
        # folder created by one reader would lock out the others.
        return False
    if await access_mode(zk) != OPEN:
        # Do not check the parent's ACL: the user's grant usually does not cover the parent.
        return True
    parent = await _acl_of(zk, parent_of(root))
    return parent is not None and not _shut_out(readers, parent)


def _shut_out(readers: Iterable[Acl], acl: Sequence[Acl]) -> list[Acl]:
    """Return the readers to whom an ACL does not give the permission CREATE."""
    if is_public(acl, Permission.CREATE):
        return []
    let_in = {(e.id.scheme, user_name(e.id)) for e in acl if e.perms & Permission.CREATE}
    return [each for each in readers if (each.id.scheme, user_name(each.id)) not in let_in]
