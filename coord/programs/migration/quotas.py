"""Moves what the copy leaves out below /zookeeper: the quotas, and the ACLs that protect them."""

from contextlib import suppress
from functools import partial

from coord.base.parallel import for_each
from coord.base.wire.records import is_masked
from coord.client import Client, InvalidAcl, NoAuth, NodeExists, NoNode
from coord.programs.migration.completeness import QUOTAS, RESERVED, unreadable
from coord.programs.migration.refusals import NotYet


async def move_quotas(source: Client, target: Client) -> None:
    """Copy the quota znodes with their ACLs. coord counts the usage itself. Raises NotYet."""
    paths = [QUOTAS]
    for path in paths:
        for name in await source.get_children(path):
            child = f"{path}/{name}"
            with suppress(NodeExists):
                await target.create(child, (await source.get(child)).data)
            paths.append(child)
    await for_each(partial(_move_acl, source, target), [RESERVED, *paths])


async def remove_quotas(source: Client, target: Client) -> None:
    """Delete the quotas that `move_quotas` has copied, so that they do not limit the copy."""
    for name in await source.get_children(QUOTAS):
        with suppress(NoNode):
            await target.delete(f"{QUOTAS}/{name}", recursive=True)


async def _move_acl(source: Client, target: Client, path: str) -> None:
    try:
        acl, _stat = await source.get_acls(path)
    except NoAuth:
        raise unreadable(path) from None
    if any(map(is_masked, acl)):
        raise unreadable(path)
    try:
        await target.set_acls(path, acl)
    except InvalidAcl:
        raise NotYet(
            f"coord does not accept the ACL of {path}: change that ACL in the old ensemble and try"
            " again, or move the data with `coord import`"
        ) from None
