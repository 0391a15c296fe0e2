"""Makes sure that every reader of a configuration can report to `apply --wait`.

A reader that may not create its report znode only logs a warning, and the wait would miss it. So
every client that may read the configuration needs the CREATE permission on the report folder. A
missing folder is created with such an ACL. The ACL of an existing folder is never changed.
"""

from collections.abc import Iterable, Sequence
from contextlib import suppress
from typing import Final, NamedTuple

from coord.base.wire.records import is_masked
from coord.client import Acl, Client, NoAuth, NodeExists, NoNode, Permission
from coord.client._base.znodes import parent_of
from coord.client._settings.releases import REPORTS
from coord.core.state.genesis import OPEN
from coord.core.state.permissions import user_name
from coord.programs.publishing.permissions import access_mode, is_public

_TO_REPORT: Final = Permission.CREATE | Permission.DELETE | Permission.READ


class ReportAccess(NamedTuple):
    """Whether the ACLs let all readers of a configuration create their report znodes."""

    was_created: bool = False
    """Whether this command has just created the report folder."""
    why_incomplete: str = ""
    """Why some readers cannot report; empty if all can."""
    writers_can_report: bool = False
    """Whether at least the logins that may write the configuration can report."""


async def let_readers_report(zk: Client, root: str) -> ReportAccess:
    """Create the report folder if the readers cannot, and return whether all of them can report."""
    folder = root + REPORTS
    own = None if root == "/" else await _acl_of(zk, root)
    if own is None:
        return ReportAccess()
    readers = [Acl(e.perms | _TO_REPORT, e.id) for e in own if e.perms & Permission.READ]
    writers_can_report = False
    with suppress(NoAuth):
        if await zk.exists(folder) is None:
            if await _can_create_folder(zk, root, own, readers):
                return ReportAccess()
            with suppress(NodeExists):
                if known := [each for each in readers if not is_masked(each)]:
                    await zk.create(folder, acl=known, idempotent=True)
                    if not _lacking_create(readers, known):
                        return ReportAccess(was_created=True)
        with suppress(NoNode):
            if not (unheard := _lacking_create(readers, (await zk.get_acls(folder))[0])):
                return ReportAccess()
            writers_can_report = not any(each.perms & Permission.WRITE for each in unheard)
    why_incomplete = f"not all who may read {root} may create a report below {folder}"
    return ReportAccess(why_incomplete=why_incomplete, writers_can_report=writers_can_report)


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
    return parent is not None and not _lacking_create(readers, parent)


def _lacking_create(readers: Iterable[Acl], acl: Sequence[Acl]) -> list[Acl]:
    """Return the readers to whom an ACL does not give the permission CREATE."""
    if is_public(acl, Permission.CREATE):
        return []
    let_in = {(e.id.scheme, user_name(e.id)) for e in acl if e.perms & Permission.CREATE}
    return [each for each in readers if (each.id.scheme, user_name(each.id)) not in let_in]
