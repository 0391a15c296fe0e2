"""Makes sure that `apply --wait` can hear every reader.

A reader that may not create its report only logs a warning, and the wait would miss it. So all who
may read the configuration's root must be allowed to create znodes in the folder of its reports.
A missing folder is created so. The ACL of an existing one is somebody's decision, and stays.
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
    """Whether all readers can report."""

    was_opened: bool = False
    """Whether this command has just created the folder for them."""
    doubt: str = ""
    """Why some cannot."""
    hears_writers: bool = False
    """Whether at least those can who may write the root: a team with one login loses no reader."""


async def let_readers_report(zk: Client, root: str) -> Hearing:
    """Create the folder of the reports if some readers could not; say whether all can report."""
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
    """Whether the first reader may create the folder, and will leave it open to the others."""
    if not is_public(own, Permission.CREATE):
        return False  # such a team's programs have a default ACL too
    if await access_mode(zk) != OPEN:
        return True  # the parent is outside the team's grant
    parent = await _acl_of(zk, parent_of(root))
    return parent is not None and not _shut_out(readers, parent)


def _shut_out(readers: Iterable[Acl], acl: Sequence[Acl]) -> list[Acl]:
    """Return the readers to whom an ACL does not give the permission CREATE."""
    if is_public(acl, Permission.CREATE):
        return []
    let_in = {(e.id.scheme, user_name(e.id)) for e in acl if e.perms & Permission.CREATE}
    return [each for each in readers if (each.id.scheme, user_name(each.id)) not in let_in]
